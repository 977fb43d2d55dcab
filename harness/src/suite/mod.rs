//! Turns a YAML suite into plans, with errors that point at the line.
//!
//! A suite is a name and a list of runs:
//!
//! ```yaml
//! suite: locks                    # default: the file's name
//! about: what it shows, in one line
//! defaults: { nodes: 5, time: 6s }  # any field of a run
//! runs:
//!   - target: lock-manager        # or {type: lock-manager, bug: lifo-queue, options: {…}}
//!     workload: lock              # or {type: lock, locks: 3}
//!     nemesis: [kill, pause]      # or {faults: […], quiet: 200ms..600ms, hold: 1s} or none
//!   - workload: lock
//!     matrix: { target: [lock-manager], seed: [1, 2, 3], nemesis: [[kill], [pause]] }
//! ```
//!
//! `plan::WrittenPlan` declares the fields of a run. Besides them a run may have a `matrix`, which lists
//! several values for any of them and stands for all combinations. A field of a run replaces the
//! default as a whole.
//!
//! | module | what it does |
//! |---|---|
//! | `load` | reads a suite from a file, or a built-in one |
//! | `document`, `locate` | text → JSON, and the place of each value |
//! | `environment` | `{{env.NAME}}`, and the secrets of stored plans |
//! | `vary` | the spelling and the labels of varied settings |
//! | `expand` | defaults and matrices → one draft per run |
//! | `resolve` | draft → plan, checked, with `auto` replaced by faults |
//! | `name`, `naming`, [`seed`] | names, selection and seeds |
//! | `cross_node` | the extra clients that ask other nodes |
//! | `operators` | changes of members, and the commands of a suite |
//! | `system_profile`, `derive` | what was measured of a system, and the open fields that follow from it |
//! | `reactions` | when a run may wait for the timers of a system |
//! | `fabric_choice` | whether a plan may move to the switch, and what that changes |
//! | `overrides` | options of the command line that replace those of the suite |
//! | [`plan`], [`topology`] | the fields of a run: as written, and resolved with their sources |
//! | `liveness` | what a plan demands after each fault |
//! | `client_uses` | how a run uses its clients |
//! | `own_code` | which nodes and faults test the user's code, and which only a ready-made server |
//! | `ignored_options` | warns of options and uses that have no effect in a run |
//! | `fields` | the keys that a struct parses |
//! | [`catalogue`] | the names that suites may use |
//! | `compose` | the Compose project of a plan, without its secrets |
//! | `versions` | two versions of the system |
//! | `size` | amounts of memory and disk space |
//! | `write` | plan → YAML |
//! | `schema` | the JSON schema for editors |
//! | `suggest` | the file or name that a mistyped one may have meant |
//! | `error` | renders problems with their source lines |
//! | [`profiles`], [`known`] | other files: options of `tribunal run`, and known issues |

pub mod catalogue;
pub(crate) mod client_uses;
pub(crate) mod compose;
pub(crate) mod cross_node;
mod derive;
mod document;
mod environment;
mod error;
mod expand;
mod fabric_choice;
mod fields;
mod ignored_options;
pub mod known;
mod liveness;
mod load;
mod locate;
mod name;
mod naming;
pub(crate) mod operators;
mod overrides;
mod own_code;
pub mod plan;
pub mod profiles;
pub(crate) mod reactions;
mod resolve;
mod schema;
pub mod seed;
pub(crate) mod size;
mod suggest;
pub(crate) mod system_profile;
pub mod topology;
pub(crate) mod vary;
mod versions;
mod write;

pub use self::catalogue::Catalogue;
pub(crate) use self::derive::HEADROOM;
pub(crate) use self::document::read_versioned_file;
pub use self::error::SuiteError;
pub(crate) use self::error::closest_name;
pub use self::load::{BuiltInSuite, SuiteSource, built_in, load, load_recorded};
pub(crate) use self::load::{check_plan, load_recorded_to_run, load_with, substitute_suite_dir};
pub(crate) use self::naming::match_run_names;
pub(crate) use self::overrides::LoadSettings;
pub use self::overrides::Overrides;
pub use self::schema::schema;
pub use self::write::plan_to_yaml;
pub(crate) use self::write::plan_to_yaml_with;
pub(crate) use self::write::{conceal_secrets, render_inline};
pub(crate) use resolve::faults::{AIMED_HOLD, AIMED_QUIET};
