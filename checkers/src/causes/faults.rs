//! Describes when faults began and ended relative to the calls of an anomaly. The descriptions only
//! state the timing, and do not claim that a fault caused the anomaly.

use std::collections::HashMap;

use tribunal_results::history::fault_type::FaultType;
use tribunal_results::{
    Call, FaultPhase, FaultSpan, History, Nanos, NodeId, Operation, OperationKind, Outcome,
};

use crate::findings::explain::{call_with_result, client_name, end_time, format_seconds};

/// The maximum length, in characters, of the text that names a call in a sentence. A call whose
/// text would be longer is identified by its time instead.
const CALL_NAME_CHARS_MAX: usize = 60;

pub(super) struct FaultInterval {
    pub(super) id: u64,
    /// The fault's name, as in suites.
    pub(super) name: String,
    pub(super) nodes: Vec<NodeId>,
    /// The description of the injection, or else the fault's name.
    description: String,
    /// Sentences about the data that power failures destroyed, each after a space.
    losses: String,
    /// The start and end time of the injection. The fault began at some point between them.
    injecting: (Nanos, Nanos),
    /// The start and end time of the heal; `None` if the record ends before the fault is healed.
    healing: Option<(Nanos, Nanos)>,
}

/// An `overtake` that misses its goal counts as no test of that fault, but its outages still cause elections.
fn has_only_held_messages(span: &FaultSpan) -> bool {
    let has_outages = span.proof.iter().any(|it| it["outages"].as_u64() > Some(0));
    span.fault_type() == FaultType::Overtake && span.bit == Some(false) && has_outages
}

impl FaultInterval {
    /// The faults of a history, except those that are known to have had no effect. A group that looks unused
    /// may matter through a file that nobody was seen to open.
    pub(super) fn from_history(history: &History) -> Vec<Self> {
        let mut moments: HashMap<(u64, FaultPhase), Nanos> = HashMap::new();
        for (time, event) in history.fault_events() {
            moments.entry((event.id, event.phase)).or_insert(time);
        }
        let spans = history.fault_spans().into_iter();
        let effective = spans.filter(|span| {
            let is_in_doubt = span.is_abandoned()
                || span.action.is_some()
                || span.has_unused_group()
                || has_only_held_messages(span);
            span.may_have_acted() && (span.bit != Some(false) || is_in_doubt)
        });
        let fault = |span: FaultSpan| {
            let heal = moments
                .get(&(span.id, FaultPhase::Heal))
                .copied()
                .or(span.to);
            let injected = moments.get(&(span.id, FaultPhase::Injected)).copied();
            Self {
                injecting: (span.from, injected.or(heal).unwrap_or(Nanos::MAX)),
                healing: heal.map(|heal| (heal, span.end())),
                description: match has_only_held_messages(&span) {
                    true => "messages between nodes are held, but none is overtaken".to_owned(),
                    false => span.description().to_owned(),
                },
                losses: span.describe_losses(),
                id: span.id,
                name: span.fault,
                nodes: span.nodes,
            }
        };
        effective.map(fault).collect()
    }

    /// The earliest time at which the fault may have begun.
    pub(super) const fn start_time(&self) -> Nanos {
        self.injecting.0
    }

    /// The time by which the fault had definitely ended.
    pub(super) fn end_time(&self) -> Nanos {
        self.healing.map_or(Nanos::MAX, |(_, to)| to)
    }

    /// The time between the fault and the call; 0 if they overlap.
    pub(super) fn distance_to(&self, call: &Call) -> Nanos {
        let after = self.injecting.0.saturating_sub(completion_time(call));
        after.max(call.invoked.time.saturating_sub(self.end_time()))
    }

    /// Whether the description or the losses contain `key` as a whole word.
    pub(super) fn has_key(&self, key: &str) -> bool {
        [&self.description, &self.losses].into_iter().any(|text| {
            text.match_indices(key).any(|(at, _)| {
                !text[..at].ends_with(char::is_alphanumeric)
                    && !text[at + key.len()..].starts_with(char::is_alphanumeric)
            })
        })
    }

    /// Returns a line with the fault's times, its description, its position among `calls` if there
    /// are any, and its losses.
    pub(super) fn describe(&self, calls: &[&Call]) -> String {
        let from = format_seconds(self.injecting.0);
        let to = match self.end_time() {
            Nanos::MAX => "the end".to_owned(),
            over => format_seconds(over),
        };
        let position = match calls {
            [] => String::new(),
            _ => format!("; {}", self.describe_position(calls)),
        };
        format!(
            "{from} to {to}: {}{position}.{}",
            self.description, self.losses
        )
    }

    fn describe_position(&self, calls: &[&Call]) -> String {
        let began = IntervalPosition::locate_among_calls(self.injecting, calls);
        // If the fault outlasts all calls, the sentence cannot place its end before or during any
        // of them.
        let ended = self
            .healing
            .map(|healing| IntervalPosition::locate_among_calls(healing, calls));
        let ended = ended.filter(|place| !matches!(place, IntervalPosition::Between(_, None)));
        let last = calls
            .iter()
            .copied()
            .max_by_key(|call| completion_time(call));
        let name = |call: &Call| shortest_name(call, calls);
        // Avoid naming a call twice: if the fault's start and end are described relative to the
        // same call, the second mention becomes "it".
        let name_again = |call: &Call| match began.reference_call() {
            Some(named) if named.invoked == call.invoked => "it".to_owned(),
            _ => name(call),
        };
        match (&began, &ended, last) {
            (_, Some(IntervalPosition::Between(None, Some(first))), _) => {
                match first.invoked.time.saturating_sub(self.end_time()) / 1_000_000 {
                    0 => format!("ended less than 1 ms before {}", name(first)),
                    ms => format!("ended {ms} ms before {}", name(first)),
                }
            }
            (IntervalPosition::During(call), Some(IntervalPosition::During(same)), _)
                if call.invoked == same.invoked =>
            {
                format!("began and ended during {}", name(call))
            }
            (IntervalPosition::Between(None, Some(first)), None, Some(last))
                if last.returned().is_some() =>
            {
                let (first, last) = (name(first), name_again(last));
                format!("lasted from before {first} until after {last}")
            }
            // All calls ended before the injection finished, so the end of the fault is irrelevant.
            _ if calls
                .iter()
                .all(|call| completion_time(call) <= self.injecting.1) =>
            {
                began.describe_start(name)
            }
            _ => format!(
                "{} and {}",
                began.describe_start(name),
                IntervalPosition::describe_end(ended, last, name_again)
            ),
        }
    }
}

/// Where a time interval, such as the injection of a fault, lies relative to the calls of an anomaly.
enum IntervalPosition<'a> {
    /// This call began or ended within the interval. The string is the verb that says which, such
    /// as `began`.
    When(&'a Call, &'static str),
    During(&'a Call),
    /// The interval lies after the end of the first call and before the start of the second. `None`
    /// means that there is no call on that side.
    Between(Option<&'a Call>, Option<&'a Call>),
}

impl<'a> IntervalPosition<'a> {
    fn locate_among_calls((from, to): (Nanos, Nanos), calls: &[&'a Call]) -> Self {
        let is_within = |time: Nanos| (from..=to).contains(&time);
        for call in calls {
            if is_within(call.invoked.time) {
                return Self::When(call, "began");
            }
            if call.completed.is_some_and(|stamp| is_within(stamp.time)) {
                return Self::When(call, completion_verb(call));
            }
        }
        let calls = || calls.iter().copied();
        let around = calls().filter(|call| call.invoked.time < from && completion_time(call) > to);
        if let Some(call) = around.max_by_key(|call| call.invoked) {
            return Self::During(call);
        }
        let before = calls().filter(|call| completion_time(call) < from);
        let after = calls().filter(|call| call.invoked.time > to);
        Self::Between(
            before.max_by_key(|call| completion_time(call)),
            after.min_by_key(|call| call.invoked),
        )
    }

    /// The call that [`Self::describe_start`] refers to.
    const fn reference_call(&self) -> Option<&'a Call> {
        match self {
            Self::When(call, _) | Self::During(call) | Self::Between(Some(call), _) => Some(call),
            Self::Between(None, call) => *call,
        }
    }

    /// Returns a phrase that says when a fault began, given that its injection lies at this
    /// position. `name` formats a call.
    fn describe_start(&self, name: impl Fn(&Call) -> String) -> String {
        match self {
            Self::When(call, verb) => format!("was being injected when {} {verb}", name(call)),
            Self::During(call) => format!("began during {}", name(call)),
            Self::Between(Some(call), _) => {
                format!("began after {} {}", name(call), completion_verb(call))
            }
            Self::Between(None, Some(call)) => format!("began before {}", name(call)),
            Self::Between(None, None) => "began".to_owned(),
        }
    }

    /// Returns a phrase that says when a fault ended, given the position of its healing in `place`.
    /// If that is `None`, the phrase says that the fault outlasted the `last` call or the record.
    fn describe_end(
        place: Option<Self>,
        last: Option<&Call>,
        name: impl Fn(&Call) -> String,
    ) -> String {
        match (place, last) {
            (Some(Self::When(call, verb)), _) => format!("was ending when {} {verb}", name(call)),
            (Some(Self::During(call)), _) => format!("ended during {}", name(call)),
            (Some(Self::Between(_, Some(call))), _) => format!("ended before {}", name(call)),
            (_, Some(last)) if last.completed.is_some() => {
                format!(
                    "was still active when {} {}",
                    name(last),
                    completion_verb(last)
                )
            }
            _ => "was still active at the end of the record".to_owned(),
        }
    }
}

/// Returns the completion time of a call, or `Nanos::MAX` if the record ends before the call
/// completes.
pub(super) fn completion_time(call: &Call) -> Nanos {
    call.completed.map_or(Nanos::MAX, |stamp| stamp.time)
}

/// The verb that says how a call ended. It distinguishes calls that got an answer from calls that
/// did not, since the latter may still take effect later.
fn completion_verb(call: &Call) -> &'static str {
    match (&call.outcome, call.operation.kind()) {
        (Outcome::Ok(_), OperationKind::Write) => "was acknowledged",
        (Outcome::Ok(_), _) => "returned",
        (Outcome::Fail(_), _) => "failed",
        (Outcome::Info(_), _) => "was abandoned",
    }
}

/// A one-word noun for the call.
fn call_noun(call: &Call) -> &str {
    if let Operation::Custom { name, .. } = &call.operation {
        return name;
    }
    match call.operation.kind() {
        OperationKind::Txn | OperationKind::TableTxn => "transaction",
        kind if !kind.mutates() => "read",
        kind => kind.name(),
    }
}

/// Returns the shortest name that distinguishes the call from the others in `calls`. In order of
/// increasing detail, the forms are `the read`, `p4's read`, `p4's read k7 → 3` and `p4's read
/// (12.402 s)`. One of several updates of a register is named in full, since a reader may call each of them a write.
fn shortest_name(call: &Call, calls: &[&Call]) -> String {
    let noun = call_noun(call);
    let mut alike: Vec<&&Call> = calls.iter().filter(|it| call_noun(it) == noun).collect();
    // A user's name for an operation need not be a singular noun.
    let noun = match call.operation.kind() {
        OperationKind::Custom => format!("`{noun}` call"),
        _ => noun.to_owned(),
    };
    let full_name = call_with_result(call);
    let is_short = full_name.chars().count() <= CALL_NAME_CHARS_MAX;
    let is_update = |other: &Call| {
        matches!(
            other.operation.kind(),
            OperationKind::Write | OperationKind::Cas
        )
    };
    if is_update(call) && is_short && calls.iter().filter(|other| is_update(other)).count() > 1 {
        return format!("{}'s {}", client_name(call), call.operation);
    }
    if alike.len() <= 1 {
        return format!("the {noun}");
    }
    alike.retain(|it| it.process == call.process);
    if alike.len() <= 1 {
        return format!("{}'s {noun}", client_name(call));
    }
    if is_short
        && alike
            .iter()
            .filter(|it| call_with_result(it) == full_name)
            .count()
            <= 1
    {
        return full_name;
    }
    format!(
        "{}'s {noun} ({})",
        client_name(call),
        format_seconds(end_time(call))
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write as _;
    use tribunal_results::history::journal;

    /// Describes faults, each given as inject, injected, heal and healed times in ms (0 if absent).
    fn describe_faults(calls: &str, faults: &[[u64; 4]]) -> Vec<String> {
        let mut events: Vec<(u64, String)> = Vec::new();
        for line in calls.lines() {
            let (time, rest) = line.trim().split_once(' ').unwrap();
            events.push((time.parse().unwrap(), rest.to_owned()));
        }
        for (id, moments) in faults.iter().enumerate() {
            for (time, phase) in moments.iter().zip(["inject", "injected", "heal", "healed"]) {
                let kind = match phase {
                    "inject" | "heal" => "invoke",
                    _ => "info",
                };
                let event = format!(
                    r#""process":"nemesis","type":"{kind}","f":"kill","value":{{"id":{id},"phase":"{phase}","what":"kill n{id}"}}"#
                );
                events.extend((*time > 0).then_some((*time, event)));
            }
        }
        events.sort();
        let mut text = r#"{"format":"tribunal-history","version":2,"nodes":["n0"]}"#.to_owned();
        for (index, (time, event)) in events.iter().enumerate() {
            write!(
                text,
                "\n{{\"index\":{index},\"time\":{time}000000,{event}}}"
            )
            .unwrap();
        }
        let history = journal::read(text.as_bytes()).unwrap().history;
        let calls: Vec<&Call> = history.calls().iter().collect();
        let faults = FaultInterval::from_history(&history);
        faults.iter().map(|fault| fault.describe(&calls)).collect()
    }

    /// A write from 2.0 s to 2.1 s, and a read from 3.0 s to 3.2 s.
    const CALLS: &str = r#"2000 "process":1,"type":"invoke","f":"write","key":"k","value":5
        2100 "process":1,"type":"ok","f":"write","key":"k","value":5
        3000 "process":2,"type":"invoke","f":"read","key":"k"
        3200 "process":2,"type":"ok","f":"read","key":"k","value":null"#;

    /// The description of one fault, without its name and times.
    fn position_text(moments: [u64; 4]) -> Option<String> {
        let sentences = describe_faults(CALLS, &[moments]).pop()?;
        Some(sentences.split_once("; ").unwrap().1.to_owned())
    }

    #[test]
    fn a_fault_is_placed_among_the_calls() {
        let sentences = describe_faults(CALLS, &[[2200, 2210, 2600, 2611]]);
        let between = "2.200 s to 2.611 s: kill n0; began after the write was \
                       acknowledged and ended before the read.";
        assert_eq!(sentences, [between]);
        for (moments, expected) in [
            ([1000, 1001, 1980, 1988], "ended 12 ms before the write."),
            (
                [1500, 1501, 3500, 3501],
                "lasted from before the write until after the read.",
            ),
            (
                [1500, 1501, 0, 0],
                "lasted from before the write until after the read.",
            ),
            (
                [2050, 2051, 3100, 3101],
                "began during the write and ended during the read.",
            ),
            ([3050, 3051, 3100, 3101], "began and ended during the read."),
        ] {
            assert_eq!(
                position_text(moments).as_deref(),
                Some(expected),
                "{moments:?}"
            );
        }
    }

    #[test]
    fn overlapping_events_are_not_described_as_ordered() {
        let expected = "was being injected when the write began and was ending when the read \
                     returned.";
        assert_eq!(
            position_text([1900, 2050, 3150, 3300]).as_deref(),
            Some(expected)
        );
        // It is unknown whether the fault was already in effect.
        for moments in [[3100, 3300, 3400, 3401], [3100, 0, 0, 0]] {
            let expected = "was being injected when the read returned.";
            assert_eq!(position_text(moments).as_deref(), Some(expected));
        }
    }

    #[test]
    fn calls_get_the_shortest_unambiguous_name() {
        let calls = r#"1000 "process":1,"type":"invoke","f":"read","key":"k"
            1100 "process":1,"type":"ok","f":"read","key":"k","value":7
            1200 "process":1,"type":"invoke","f":"read","key":"k"
            1300 "process":1,"type":"ok","f":"read","key":"k","value":8
            1400 "process":2,"type":"invoke","f":"read","key":"k"
            1500 "process":2,"type":"info","f":"read","key":"k""#;
        let sentences = |moments| describe_faults(calls, &[moments]).remove(0);
        assert!(
            sentences([1050, 1051, 1150, 1151])
                .ends_with("began during p1's read k → 7 and ended before p1's read k → 8.")
        );
        assert!(sentences([1350, 1351, 1600, 1601]).ends_with(
            "began after p1's read k → 8 returned and was still active when p2's read was abandoned."
        ));
        let same = calls.replace("\"value\":8", "\"value\":7");
        let sentences = describe_faults(&same, &[[1050, 1051, 1150, 1151]]).remove(0);
        let times = "began during p1's read (1.100 s) and ended before p1's read (1.300 s).";
        assert!(sentences.ends_with(times), "{sentences}");
    }

    #[test]
    fn an_acknowledged_write_is_told_from_an_update_that_never_was() {
        let calls = r#"1000 "process":1,"type":"invoke","f":"write","key":"k","value":5
            1100 "process":1,"type":"ok","f":"write","key":"k","value":5
            1400 "process":2,"type":"invoke","f":"cas","key":"k","value":[5,6]
            1500 "process":2,"type":"info","f":"cas","key":"k","value":[5,6]"#;
        let sentence = describe_faults(calls, &[[1200, 1201, 1450, 1451]]).remove(0);
        let expected = "began after p1's write k = 5 was acknowledged and ended during p2's cas k from 5 to 6.";
        assert!(sentence.ends_with(expected), "{sentence}");
    }

    #[test]
    fn a_fault_without_effect_is_not_named() {
        let text = r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}
{"index":0,"time":1,"process":"nemesis","type":"invoke","f":"kill","value":{"id":0,"phase":"inject"}}
{"index":1,"time":2,"process":"nemesis","type":"info","f":"kill","value":{"id":0,"phase":"healed","bit":false}}
"#;
        let history = journal::read(text.as_bytes()).unwrap().history;
        assert!(FaultInterval::from_history(&history).is_empty());
    }
}
