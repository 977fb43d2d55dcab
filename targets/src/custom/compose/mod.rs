//! `compose`: runs an unmodified Compose project, with a group of nodes for each service.
//!
//! Compose itself resolves the project, if it is installed. The *resolved project* has the format of
//! `docker compose config --format json`. It becomes options of the target `command`: its services
//! are groups whose nodes run in containers.
//!
//! | module | what it does |
//! |---|---|
//! | `translate` | translates a resolved project to options, and describes it |
//! | `project` | finds the files of a project, and resolves it once per process |
//! | `installed` | has an installed Compose resolve the project |
//! | `fallback` | resolves the project where no Compose is installed |
//! | `variables` | reads environment files, and substitutes `${NAME}` |
//! | `keys` | the table of all keys: supported, ignored or refused |
//! | `locate` | finds the file and line of a key |
//! | `client` | ranks the services that clients could access |

mod client;
mod fallback;
mod installed;
mod keys;
mod locate;
mod project;
mod translate;
mod variables;

use super::translated::TranslatedTarget;
use crate::target::shape::Hosting;

pub use client::client_candidates;
pub use project::FILES;
pub use translate::{as_options, describe, resolved_project};

/// The target `compose`.
pub static TARGET: TranslatedTarget = TranslatedTarget {
    name: "compose",
    about: "a Docker Compose project, with each service run from its container image",
    hosting: Hosting::Compose,
    options_schema: translate::options_schema,
    as_options,
};
