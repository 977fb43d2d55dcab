//! `compose`: runs an unmodified Compose project, with a group of nodes for each service.
//!
//! The project becomes options of the target `command`: its services are groups whose nodes run in
//! containers.
//!
//! | module | what it does |
//! |---|---|
//! | `translate` | reads a Compose file, and translates it to options |
//! | `project` | the settings that services share, and errors that cite a line of the Compose file |
//! | `service` | converts a service to a group |
//! | `variables` | substitutes `${NAME}` |

mod project;
mod service;
mod translate;
mod variables;

use super::translated::TranslatedTarget;

pub use translate::{FILES, as_options};

/// The target `compose`.
pub static TARGET: TranslatedTarget = TranslatedTarget {
    name: "compose",
    about: "a Docker Compose project, with each service run from its container image",
    as_options,
};
