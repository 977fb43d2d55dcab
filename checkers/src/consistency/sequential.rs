//! `sequential`: a total order of all operations respects each session's order and explains every
//! read.

use crate::checker::define_checker;
use crate::consistency::order;

define_checker! {
    SequentialChecker, "sequential";
    about: "a single order of all operations respects session order and explains every read (Lamport 1979)",
    anomalies: &["phantom-read", "aborted-read", "not-sequential"],
    blind_to: "real time; operations on anything but registers",
    check: |record, budget| order::check_sequential(record, budget),
}
