//! Turns a failure into a small file, and decides later whether its bug is fixed.
//!
//! | module | what it does |
//! |---|---|
//! | `failure` | the content of the file, and the plans of its trials |
//! | `points` | the points to which a change may have moved the bug |
//! | `promise` | whether a trial has checked the promise that was broken |
//! | `store` | where files are kept, and how they refer to their suite |
//! | `trials` | runs trials, and measures the failure rate |
//! | `verify` | counts effective trials until there is a verdict |

mod failure;
mod points;
mod promise;
mod store;
mod trials;
mod verify;

pub(crate) use self::failure::{SavedFailure, TRIALS_MAX};
pub(crate) use self::store::{FailureStore, is_failure_file, read_source, write_source};
pub(crate) use self::trials::TrialPool;
pub(crate) use self::verify::verify_fix;
