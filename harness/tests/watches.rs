//! The workload `watch` on real servers.

use crate::common::{Run, text_of};

const FEED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/watches/feed.yaml");

#[test]
fn server_sent_events_are_tested_without_an_adapter() {
    let right = Run::new().until_evidence(FEED, &["--only", "right", "--time", "3s"]);
    assert_eq!(right.status.code(), Some(0), "{}", text_of(&right));
    let options = [
        "--only",
        "bug",
        "--time",
        "3s",
        "--repeat",
        "30",
        "--until-fail",
    ];
    let text = text_of(&Run::new().until_evidence(FEED, &options));
    assert!(
        text.contains("/missing-event/") && !text.contains("unconfirmed"),
        "{text}"
    );
}
