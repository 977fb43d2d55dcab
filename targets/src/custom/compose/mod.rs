//! `compose`: a Compose project as it is, with a group of nodes for each service.
//!
//! The project becomes options of the target `command`: its services are groups whose nodes run in
//! containers.
//!
//! | module | what it does |
//! |---|---|
//! | `project` | reads a Compose file |
//! | `service` | makes a group of a service |
//! | `variables` | fills in `${NAME}` |

mod project;
mod service;
mod variables;

use super::translated::TranslatedTarget;

pub use project::{FILES, as_options};

/// The target.
pub static TARGET: TranslatedTarget = TranslatedTarget {
    name: "compose",
    about: "a Compose project: each service runs from its image",
    as_options,
};
