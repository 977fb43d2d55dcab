//! Targets that a suite describes: your own programs.
//!
//! | module | what it does |
//! |---|---|
//! | [`command`] | starts any program, as the suite says |
//! | [`compose`] | runs a Compose project |
//! | [`embedded`] | hosts a script that opens a store without a server |
//! | [`running`] | attaches to a system that is running already |
//! | [`translated`] | shared by `compose` and `running`, which translate their options to those of `command` |
//! | [`maelstrom`] | hosts nodes that speak Maelstrom's protocol on standard input and output |
//! | [`adapter`] | clients that are programs of your own and speak JSON lines |
//! | [`http`] | clients made of HTTP requests that the suite describes |

pub mod adapter;
pub mod command;
pub mod compose;
pub mod embedded;
pub mod http;
pub mod maelstrom;
pub mod running;
pub mod translated;

use crate::target::RegisteredTarget;

/// Every target that a suite describes.
pub static ALL: &[&dyn RegisteredTarget] = &[
    &command::TARGET,
    &compose::TARGET,
    &embedded::TARGET,
    &running::TARGET,
    &maelstrom::TARGET,
];
