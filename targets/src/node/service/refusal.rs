//! Refusals of the keys of a service.

/// A key of a service whose value Tribunal cannot reproduce.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRefusal {
    /// The key in the service, such as `volumes`.
    pub key: &'static str,
    /// Why the value is refused, and what to do instead.
    pub reason: String,
}
