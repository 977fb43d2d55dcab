//! Exit codes. Documented in `--help` and the README, and never reused.
//!
//! | code | meaning |
//! |--:|---|
//! | 0 | pass |
//! | 1 | violation; for `adapter test`: a check failed |
//! | 2 | inconclusive: a checker could not decide |
//! | 3 | insufficient evidence, or nothing selected |
//! | 4 | regression: no violation, but a metric fails a gate or is worse than the saved metrics |
//! | 64 | usage or suite error |
//! | 70 | harness error |
//! | 130 | interrupted |

/// Everything passed.
pub const PASS: u8 = 0;
/// A violation was found, or a check of an adapter failed.
pub const VIOLATION: u8 = 1;
/// No run was selected, or the evidence is insufficient.
pub const INSUFFICIENT: u8 = 3;
/// The command line, a suite or another input is wrong.
pub const USAGE: u8 = 64;
/// The harness itself failed.
pub const HARNESS_ERROR: u8 = 70;
/// The user interrupted the command.
pub const INTERRUPTED: u8 = 130;
