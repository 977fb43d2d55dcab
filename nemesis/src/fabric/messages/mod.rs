//! Observes the messages between nodes without knowing their protocol, and lets faults hold them.
//!
//! A *message* is what one read of a connection returns, in either direction. It is only ever delayed,
//! together with all that follows it on its connection.
//!
//! | module | what it does |
//! |---|---|
//! | `kinds` | learns the kinds of messages, and which of them are rare |
//! | `observer` | passes messages to the faults that wait for them |
//! | `overtaking` | provokes rare messages, and lets others overtake them |

mod kinds;
mod observer;
mod overtaking;

pub(crate) use self::observer::TrapAction;
pub(crate) use kinds::Message;
pub(crate) use overtaking::{MessagePair, Overtaker};
