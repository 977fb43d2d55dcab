//! Turns a failure into a small file, and decides later whether its bug is fixed.
//!
//! | module | what it does |
//! |---|---|
//! | `failure` | the content of the file, and the plans of its trials |
//! | `conditions` | the settings and gaps under which a fix must be shown |
//! | `achievements` | the failovers and expired leases that a trial must have, too |
//! | `points` | the points to which a change may have moved the bug |
//! | `promise` | whether a trial has checked the promise that was broken |
//! | `store` | where files are kept, and how they refer to their suite |
//! | `repetitions` | the scenarios that repeat a recorded run |
//! | `measure` | what trials with the bug show |
//! | `save` | saves a failure at once, and improves it while time remains |
//! | `recorded` | chooses which problem of one run to save |
//! | `verify` | counts effective trials until there is a verdict |
//! | `fixed_runs` | notes a proved fix in the runs that showed the failure |

mod achievements;
mod conditions;
mod failure;
mod fixed_runs;
mod measure;
mod points;
mod promise;
mod recorded;
mod repetitions;
mod save;
mod store;
#[cfg(test)]
mod tests;
mod verify;

pub(crate) use self::failure::{Measurement, SavedFailure};
pub(crate) use self::fixed_runs::{TriedFailure, mark_fixed_runs};
pub(crate) use self::recorded::choose_problem;
pub(crate) use self::save::{FailureSaver, time_for_shrinking};
pub(crate) use self::store::{FailureStore, is_failure_file, read_source, write_source};
pub(crate) use self::verify::verify_fix;
