//! Follows the requests on TCP connections, for the proxies and the switch alike.
//!
//! Each request is logged, and is offered to aimed faults twice: before it is forwarded, and when
//! the first bytes of a reply arrive, by which time it has taken effect. If a fault wants it, the
//! fabric holds those bytes until the fault has decided.
//!
//! | module | what it does |
//! |---|---|
//! | `conversation` | pairs the requests of one connection with replies, and offers them as points |
//! | `parser` | finds and names the requests in a stream of bytes |
//! | `held` | what a fault can do with a held request or reply |
//! | `retries` | recognises the retries of a request whose reply was lost |
//! | `logins` | catches a reply within the login of a new connection |
//! | `last_request` | names the messages between nodes after their requests |
//! | `log` | keeps the latest requests, for reports |

mod conversation;
mod held;
mod last_request;
mod log;
mod logins;
mod parser;
mod retries;

pub(crate) use conversation::{Conversation, RequestObserver, Speaker};
pub(crate) use held::{HeldMessage, ReplyLoss};
pub(crate) use retries::RETRY_DELAY_MAX;
