//! Representations of a history for the checkers: interned values, columns, and a stream of events.

pub(crate) mod followers;
pub(crate) mod intern;
pub mod normal;
pub mod stream;

#[cfg(test)]
mod sequential_calls;
#[cfg(test)]
pub(crate) use sequential_calls::sequential_calls;
