//! An operation that worked before a fault must not be throttled for ever afterwards.
//!
//! A correct server may throttle for any time, and an ambiguous answer may be a success. So such *rejections* are
//! no outage. But the run waits for their end, and does not pass without it.

use std::collections::BTreeMap;

use tribunal_results::history::timeline::is_served;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Nanos, Reason};

use super::attempt::{is_throttled, kind_name};
use super::obligation::{CompletedCall, Obligations, Wait};
use super::outage::{Outage, describe_last_error};
use super::periods::QuietPeriod;
use super::streak::Streak;
use crate::findings::explain::{format_seconds, pluralize};

#[derive(Debug)]
pub(super) struct Rejections {
    limit: Nanos,
    /// The kinds of operations that have been served.
    kinds: BTreeMap<String, KindState>,
    /// One kind may need the result of another, as a compare-and-set does.
    last_rejection: Nanos,
    pub(super) gap: Option<Gap>,
}

#[derive(Debug, Default)]
struct KindState {
    /// Whether it has been served in this quiet period.
    is_served: bool,
    /// The rejections of this period since then.
    streak: Option<Streak>,
}

impl Rejections {
    pub(super) const fn new(limit: Nanos) -> Self {
        Self {
            limit,
            kinds: BTreeMap::new(),
            last_rejection: 0,
            gap: None,
        }
    }

    /// The kinds that are still rejected, with the time of their last attempt.
    pub(super) fn list_awaited(&self, wait: &Wait<'_>) -> impl Iterator<Item = (&String, Nanos)> {
        self.kinds.iter().filter_map(move |(name, kind)| {
            let (first, last) = kind.streak.as_ref()?.span;
            let is_open =
                !kind.is_served && self.gap.is_none() && wait.is_before_deadline(first, self.limit);
            (is_open && wait.expects_attempt(self.last_rejection)).then_some((name, last))
        })
    }
}

impl Obligations for Rejections {
    fn end_call(&mut self, call: &CompletedCall<'_>) -> Vec<Outage> {
        let name = kind_name(call.operation);
        let is_rejection = |it: &Reason| is_throttled(it) || it.code == Reason::AMBIGUOUS_ANSWER;
        let served = KindState {
            is_served: call.period.is_some(),
            streak: None,
        };
        match (self.kinds.get_mut(name), call.period) {
            (None, _) if is_served(call.outcome) => {
                drop(self.kinds.insert(name.to_owned(), served))
            }
            (Some(kind), Some(_)) if is_served(call.outcome) => *kind = served,
            (Some(kind), Some(period))
                if period.follows_fault() && call.outcome.reason().is_some_and(is_rejection) =>
            {
                Streak::record(&mut kind.streak, call, call.completed);
                self.last_rejection = call.completed;
            }
            _ => {}
        }
        Vec::new()
    }

    fn end_period(&mut self, period: &QuietPeriod) -> Vec<Outage> {
        for (name, kind) in &mut self.kinds {
            let KindState { is_served, streak } = std::mem::take(kind);
            let is_final = period.end.is_none() && !is_served;
            if let Some(streak) = streak.filter(|it| is_final || it.duration() >= self.limit) {
                let text = format!(
                    "`{name}` worked before a fault, but not in {} from {} to {}{}",
                    pluralize(streak.failures as usize, "attempt"),
                    format_seconds(streak.span.0),
                    format_seconds(streak.span.1),
                    describe_last_error(Some(&streak.last_error)),
                );
                let gap = Gap::new(GapKind::Hazard, text).with_subject("lasting rejections");
                self.gap.get_or_insert(
                    gap.with_remedy("if that is a rate limit, lower `rate` or raise `recovery`")
                        .required(),
                );
            }
        }
        Vec::new()
    }

    fn is_awaited(&self, wait: &Wait<'_>) -> bool {
        self.list_awaited(wait).next().is_some()
    }
}
