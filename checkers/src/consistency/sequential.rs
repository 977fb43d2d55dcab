//! `sequential`: one order of all operations, which keeps each session's, explains every read.

use crate::checker::define_checker;
use crate::consistency::order;

earlier_names!(consistency::sequential);

define_checker! {
    SequentialChecker, "sequential";
    about: "one order of all operations keeps each session's own (Lamport 1979; Gibbons & Korach 1997)",
    anomalies: &["phantom-read", "aborted-read", "not-sequential"],
    blind_to: "real time; operations on anything but registers",
    check: |record, budget| order::sequential(record, budget),
}
