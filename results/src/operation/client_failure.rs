//! Failures that Tribunal's own clients cause. The format of histories has no field for them, so
//! they are marked in the text of a [`Reason`]. Only this module knows how.

use std::fmt::Display;

use super::Reason;

const INVALID_REQUEST: &str = "cannot build the request: ";
const REJECTED_LOGIN: &str = "the login failed: ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientFailure {
    /// The suite does not say how to send the call, whatever the system does.
    InvalidRequest,
    /// The call was not sent, because the system has rejected the login.
    RejectedLogin,
    /// The call timed out, and its adapter was killed.
    KilledAdapter,
}

impl ClientFailure {
    pub fn of(reason: &Reason) -> Option<Self> {
        if reason.text.starts_with(INVALID_REQUEST) {
            Some(Self::InvalidRequest)
        } else if reason.text.starts_with(REJECTED_LOGIN) {
            Some(Self::RejectedLogin)
        } else {
            reason
                .text
                .ends_with(Reason::ADAPTER_KILLED)
                .then_some(Self::KilledAdapter)
        }
    }

    /// The text of a reason for this failure.
    pub fn describe(self, detail: impl Display) -> String {
        match self {
            Self::InvalidRequest => format!("{INVALID_REQUEST}{detail}"),
            Self::RejectedLogin => format!("{REJECTED_LOGIN}{detail}"),
            Self::KilledAdapter => format!("{detail}; {}", Reason::ADAPTER_KILLED),
        }
    }
}
