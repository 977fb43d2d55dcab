//! The workload `watch` on real servers.

use crate::common::{Run, exit, text_of};

const FEED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/watches/feed.yaml");

#[test]
#[ignore = "slow"]
fn server_sent_events_are_tested_without_an_adapter() {
    Run::new().assert_run(FEED, &["--only", "right", "--time", "3s"], exit(0, &[]));
    let options = ["--only", "bug", "--time", "8s"];
    let text = text_of(&Run::new().assert_run(FEED, &options, exit(1, &[])));
    assert!(
        text.contains("/missing-event/") && !text.contains("unconfirmed"),
        "{text}"
    );
}
