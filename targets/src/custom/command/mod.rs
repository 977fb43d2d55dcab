//! `command`: your own system. The suite says how its nodes start, when they are ready, and how
//! clients talk to them.
//!
//! | module | what it does |
//! |---|---|
//! | [`options`], `checks` | the options in suites, and their checks |
//! | [`groups`], `node_name` | nodes of several kinds, and their names |
//! | `localhost`, `command_line`, [`procfile`] | nodes with their own commands and ports, in a project |
//! | `members` | the option `members` |
//! | [`template`] | texts with variables |
//! | [`image`] | container images |
//! | `settings` | the values among which a search chooses |
//! | `system` | the target: launches nodes, probes them, and opens clients |

mod checks;
mod command_line;
pub mod groups;
pub mod image;
mod localhost;
mod members;
mod node_name;
pub mod options;
pub mod procfile;
pub mod settings;
mod system;
pub mod template;

pub(crate) use localhost::PER_NODE_OPTIONS;
pub use localhost::anchor_paths;
pub use system::{CommandSystem, PID_FILE, TARGET};
