//! Explains why no order of an anomaly's calls explains their answers.

use super::text::{clip, duration};
use crate::verdict::refuted::RefutedOrder;
use crate::{Call, History};

const ORDERS_MAX: usize = 24;
const CALLS_MAX: usize = 8;
/// The longest name of a call, and the longest reason, in characters.
const TEXT_MAX: usize = 240;
const NAME_MAX: usize = 80;

pub(super) struct OrdersDescription {
    /// The orders that real time fixes, in one sentence each.
    pub fixed: Vec<String>,
    /// The remaining orders.
    pub tried: Vec<RefutedOrderDescription>,
    /// The index of the call at which all orders fail, if it is the same one.
    pub culprit: Option<u64>,
}

pub(super) struct RefutedOrderDescription {
    /// The calls before the failing one.
    pub fitting: Vec<String>,
    pub failing: String,
    pub why: String,
}

/// Describes refuted orders; `None` if there are none, or if they do not belong to this history.
pub(super) fn of(history: &History, refuted: &[RefutedOrder]) -> Option<OrdersDescription> {
    let mut tried = Vec::new();
    let mut calls: Vec<&Call> = Vec::new();
    for order in refuted.iter().take(ORDERS_MAX) {
        let places = order.calls.iter().take(CALLS_MAX);
        let of_order: Vec<&Call> = places
            .map(|index| history.call_at(*index))
            .collect::<Option<_>>()?;
        let (failing, fitting) = of_order.split_last()?;
        tried.push(RefutedOrderDescription {
            fitting: fitting.iter().map(|call| name(call)).collect(),
            failing: name(failing),
            why: clip(&order.why, TEXT_MAX).into_owned(),
        });
        calls.extend(of_order);
    }
    let culprit = refuted.first()?.calls.last();
    let is_one = refuted.iter().all(|order| order.calls.last() == culprit);
    calls.sort_by_key(|call| call.invoked);
    calls.dedup_by_key(|call| call.invoked);
    Some(OrdersDescription {
        fixed: fixed(&calls),
        tried,
        culprit: culprit.copied().filter(|_| is_one),
    })
}

fn name(call: &Call) -> String {
    clip(&format!("p{} {call}", call.process), NAME_MAX).into_owned()
}

/// The real-time order of calls: each pair without another call between them.
fn fixed(calls: &[&Call]) -> Vec<String> {
    let before = |a: &Call, b: &Call| a.returned().is_some_and(|r| r < b.invoked.index);
    let mut sentences = Vec::new();
    for a in calls {
        for b in calls.iter().filter(|b| before(a, b)) {
            let between = |c: &&&Call| before(a, c) && before(c, b);
            let Some(returned) = a.completed.filter(|_| !calls.iter().any(|c| between(&c))) else {
                continue;
            };
            let gap = duration(b.invoked.time.saturating_sub(returned.time));
            sentences.push(format!(
                "“{}” had returned {gap} before “{}” began.",
                name(a),
                name(b)
            ));
        }
    }
    sentences
}
