//! The steps of a transaction, with interned keys and values.

/// The value number that marks a write as a deletion of its register.
pub(crate) const GONE: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MicroOpKind {
    Wrote,
    Appended,
    Saw,
    SawNothing,
    SawList,
    /// A read whose result is unknown.
    UnknownRead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NumberedMicroOp {
    pub(crate) did: MicroOpKind,
    pub(crate) key: u32,
    /// The interned number of the value that the step read or wrote, or the number of the list that
    /// it read; 0 if the step has neither.
    pub(crate) value: u32,
}

impl NumberedMicroOp {
    /// The value that the step wrote or appended; [`GONE`] for a deletion.
    pub(crate) fn written_value(self) -> Option<u32> {
        matches!(self.did, MicroOpKind::Wrote | MicroOpKind::Appended).then_some(self.value)
    }

    /// Returns the register's content after this step: `Some(Some(value))` for a write,
    /// `Some(None)` for a deletion, and `None` if the step is a read.
    pub(crate) fn value_after_write(self) -> Option<Option<u32>> {
        let value = self.written_value()?;
        Some((value != GONE).then_some(value))
    }

    /// Returns what this step read from a register: `Some(Some(value))`, or `Some(None)` if the
    /// register was empty. Returns `None` if the step is not a register read.
    pub(crate) fn observed_value(self) -> Option<Option<u32>> {
        match self.did {
            MicroOpKind::Saw => Some(Some(self.value)),
            MicroOpKind::SawNothing => Some(None),
            _ => None,
        }
    }
}
