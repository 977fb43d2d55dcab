//! `at-least-once`: `total-queue` for a queue that may hide an element for a while, for example
//! while a crashed worker's lease lasts.

use tribunal_results::{RunRecord, Verdict};

use super::total_queue::{ANOMALIES, judge_queues};
use crate::checker::{Budget, define_checker};

define_checker! {
    AtLeastOnceChecker, "at-least-once";
    about: "each enqueued element has been dequeued when its queue is finally empty",
    anomalies: &ANOMALIES,
    blind_to: "the order of elements; elements that are dequeued twice; how long an element was hidden",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    judge_queues(record, NAME, false)
}
