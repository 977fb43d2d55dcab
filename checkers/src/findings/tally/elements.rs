//! Indexes the calls on a set: the adds and removals of each element, and the reads of the whole set.

use tribunal_results::{Answer, Call, Operation, OperationKind, Outcome, Scalar};

use super::effect_deadline;
use crate::history::intern::ScalarInterner;

#[derive(Clone)]
pub(crate) struct ElementCalls<'a> {
    pub(crate) element: &'a Scalar,
    /// The earliest invoked add of this element, among those that succeeded or are indeterminate.
    pub(crate) attempt: Option<&'a Call>,
    /// The event index of the invocation of `attempt`; `u64::MAX` if there is no attempt.
    invoked: u64,
    /// The add that was acknowledged first.
    pub(crate) acknowledged: Option<&'a Call>,
    pub(crate) refused: Option<&'a Call>,
    /// Whether a client may have removed the element.
    pub(crate) removed: bool,
}

pub(crate) struct SetCalls<'a> {
    pub(crate) key: &'a Scalar,
    /// The calls on each element, in order of the elements' first appearance.
    pub(crate) elements: Vec<ElementCalls<'a>>,
    /// The successful reads, in order of invocation.
    pub(crate) reads: Vec<(&'a Call, &'a [Scalar])>,
    numbers: ScalarInterner,
}

impl<'a> SetCalls<'a> {
    pub(crate) const KINDS: [OperationKind; 3] = [
        OperationKind::Add,
        OperationKind::Remove,
        OperationKind::Members,
    ];

    /// Indexes the calls of one set, which must be in order of invocation.
    pub(crate) fn from_calls(key: &'a Scalar, calls: &[&'a Call]) -> Self {
        let mut set = Self {
            key,
            elements: Vec::with_capacity(calls.len()),
            reads: Vec::new(),
            numbers: ScalarInterner::with_expected_len(calls.len()),
        };
        for call in calls {
            match (&call.operation, &call.outcome) {
                (Operation::Add { value, .. }, _) => {
                    set.get_or_insert_element(value).record_add(call)
                }
                (Operation::Remove { .. }, Outcome::Fail(_)) => {}
                (Operation::Remove { value, .. }, _) => {
                    set.get_or_insert_element(value).removed = true
                }
                (Operation::Members { .. }, Outcome::Ok(Answer::Values(seen))) => {
                    set.reads.push((call, seen));
                }
                _ => {}
            }
        }
        set
    }

    pub(crate) fn element_index(&self, element: &Scalar) -> Option<usize> {
        self.numbers.get(element).map(|number| number as usize)
    }

    fn get_or_insert_element(&mut self, element: &'a Scalar) -> &mut ElementCalls<'a> {
        let next = self.elements.len();
        let number = self.numbers.intern(element) as usize;
        if number == next {
            self.elements.push(ElementCalls {
                element,
                attempt: None,
                invoked: u64::MAX,
                acknowledged: None,
                refused: None,
                removed: false,
            });
        }
        &mut self.elements[number]
    }
}

impl<'a> ElementCalls<'a> {
    fn record_add(&mut self, call: &'a Call) {
        if call.is_fail() {
            self.refused = Some(call);
            return;
        }
        if self.attempt.is_none() {
            self.attempt = Some(call);
            self.invoked = call.invoked.index;
        }
        if call.is_ok()
            && self
                .acknowledged
                .is_none_or(|known| effect_deadline(call) < effect_deadline(known))
        {
            self.acknowledged = Some(call);
        }
    }

    /// Whether an add may have taken effect before the event at `event_index`.
    pub(crate) fn may_exist_before(&self, event_index: u64) -> bool {
        self.invoked < event_index
    }
}
