//! The data types of objects.

use tribunal_results::OperationKind;

/// The data type of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ObjectKind {
    /// Supports read, write and compare-and-set.
    Register,
    /// Supports appending, and reading the whole list.
    List,
    /// Supports adding, removing and testing for an element, and reading the whole set.
    Set,
    /// Supports incrementing and reading.
    Counter,
    /// First in, first out.
    Queue,
    /// Last in, first out.
    Stack,
    /// Supports acquiring and releasing permits. A mutex is a semaphore with one permit.
    Semaphore,
}

impl ObjectKind {
    /// The data type that has operations of this kind.
    pub const fn of(kind: OperationKind) -> Option<Self> {
        Some(match kind {
            OperationKind::Read | OperationKind::Write | OperationKind::Cas => Self::Register,
            OperationKind::Append | OperationKind::Elements => Self::List,
            OperationKind::Add
            | OperationKind::Remove
            | OperationKind::Contains
            | OperationKind::Members => Self::Set,
            OperationKind::Increment | OperationKind::Count => Self::Counter,
            OperationKind::Enqueue | OperationKind::Dequeue | OperationKind::Drain => Self::Queue,
            OperationKind::Push | OperationKind::Pop => Self::Stack,
            OperationKind::AcquirePermits | OperationKind::ReleasePermits => Self::Semaphore,
            _ => return None,
        })
    }

    /// Whether operations on this type of object carry values, which are interned, rather than
    /// numeric amounts, as those on counters and semaphores do.
    pub(super) const fn has_values(self) -> bool {
        !matches!(self, Self::Counter | Self::Semaphore)
    }
}
