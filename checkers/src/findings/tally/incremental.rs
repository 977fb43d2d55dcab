//! Incremental checking of a growing history, with separate state per object.

use rustc_hash::FxHashMap;
use tribunal_results::{Assumptions, Call, History, OperationKind, Scalar, Verdict};

use crate::history::stream::{CallEvent, HistoryFold};

/// The incremental state of a checker for one object.
pub(crate) trait ObjectFold: Default + Send {
    /// The kinds of operations that are passed to this incremental check. Calls of all other kinds
    /// are skipped.
    const KINDS: &[OperationKind];

    /// Records the invocation of the call at this index of the history.
    fn called(&mut self, index: usize, call: &Call) {
        let _ = (index, call);
    }

    /// Records the completion of the call at this index. Returns `true` if it reveals a violation.
    fn returned(&mut self, index: usize, history: &History, assume: &Assumptions) -> bool;
}

type HistoryCheck = fn(&History, &Assumptions) -> Verdict;

/// Checks a growing history by running one [`ObjectFold`] per key. These folds only detect that a
/// violation has occurred, which no later event can change. The verdict itself is computed by
/// checking the whole history.
pub(crate) struct PerObjectFold<W> {
    objects: FxHashMap<Scalar, W>,
    contradicted: bool,
    judge: HistoryCheck,
    assume: Assumptions,
}

impl<W: ObjectFold> PerObjectFold<W> {
    pub(crate) fn new(judge: HistoryCheck, assume: &Assumptions) -> Self {
        Self {
            objects: FxHashMap::default(),
            contradicted: false,
            judge,
            assume: assume.clone(),
        }
    }
}

/// The state of the call's object; `None` if the fold ignores the operation.
fn object_state<'w, W: ObjectFold>(
    objects: &'w mut FxHashMap<Scalar, W>,
    call: &Call,
) -> Option<&'w mut W> {
    let key = call.operation.key()?;
    if !W::KINDS.contains(&call.operation.kind()) {
        return None;
    }
    if !objects.contains_key(key) {
        objects.insert(key.clone(), W::default());
    }
    objects.get_mut(key)
}

impl<W: ObjectFold> HistoryFold for PerObjectFold<W> {
    fn step(&mut self, history: &History, event: CallEvent) {
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        let Some(call) = history.calls().get(index) else {
            return;
        };
        let Some(object) = object_state(&mut self.objects, call) else {
            return;
        };
        match event {
            CallEvent::Called(_) => object.called(index, call),
            CallEvent::Returned(_) => {
                self.contradicted |= object.returned(index, history, &self.assume);
            }
        }
    }

    fn contradicted(&self) -> bool {
        self.contradicted
    }

    fn verdict(&self, history: &History) -> Verdict {
        (self.judge)(history, &self.assume)
    }
}
