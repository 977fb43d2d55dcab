//! Every checker judges some run, or the manual says why it does not.

use std::collections::BTreeSet;

use tribunal::judge::checkers_of;
use tribunal::suite::{Catalogue, Overrides, SuiteSource, load};

use crate::common::{Run, exit};

const PAGE: &str = include_str!("../../docs/reference/checkers.md");

/// The checkers in the table of manual checkers.
fn manual_checkers() -> BTreeSet<&'static str> {
    let mut sections = PAGE.split("\n## ");
    let section = sections
        .find(|section| section.starts_with("Manual checkers"))
        .unwrap();
    let mut names = BTreeSet::new();
    for row in section.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = row.split('|').collect();
        assert!(!cells[2].trim().is_empty(), "no reason: {row}");
        names.extend(cells[1].split('`').skip(1).step_by(2));
    }
    names
}

#[test]
fn every_checker_is_run_or_listed_as_manual() {
    let workloads = tribunal_workloads::ALL.iter();
    let mut used: BTreeSet<&str> = workloads
        .flat_map(|workload| workload.checkers())
        .copied()
        .collect();
    let suite = "suite: s\nruns: [{target: causal-kv, workload: {type: causal, errors: violation}, messages: true}]";
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    std::fs::write(&file, suite).unwrap();
    let source = SuiteSource::File(file.path().to_owned());
    let plans = load(&source, &Catalogue::built_in(), &Overrides::default()).unwrap();
    used.extend(plans.iter().flat_map(checkers_of));
    // The nodes select these, by writing assertions, speaking Maelstrom's protocol or reporting positions.
    used.extend([
        "assertions",
        "protocol",
        "replica-hashes",
        "replica-progress",
    ]);
    let all = tribunal_checkers::ALL.iter().map(|checker| checker.name());
    let unused: BTreeSet<&str> = all.filter(|name| !used.contains(name)).collect();
    assert_eq!(unused, manual_checkers(), "see docs/reference/checkers.md");
}

#[test]
#[ignore = "slow"]
fn a_lock_run_claims_leases_and_reentrancy_only_if_it_used_them() {
    for (share, claim) in [(1, "fifo, reentrancy, leases"), (0, "fifo")] {
        let suite = format!(
            "runs:
  - target: {{ type: lock-manager, options: {{ lease_ms: 30000 }} }}
    workload: {{ type: lock, locks: 1, renew_share: {share}, reenter_share: {share},
      long_share: 0, abandon_share: 0, try_share: 0 }}
    nemesis: none
    time: 2s"
        );
        let output = Run::new().assert_yaml(&suite, exit(0, &[]));
        let text = crate::common::text_of(&output);
        let checked = text.lines().find(|line| line.starts_with("  checked "));
        assert!(checked.unwrap().ends_with(claim), "{text}");
    }
}

#[test]
fn causal_order_alone_needs_no_order_of_concurrent_writes() {
    let suite =
        "suite: s\nruns: [{target: causal-kv, workload: {type: causal, convergence: false}}]";
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    std::fs::write(&file, suite).unwrap();
    let source = SuiteSource::File(file.path().to_owned());
    let plans = load(&source, &Catalogue::built_in(), &Overrides::default()).unwrap();
    let workload = tribunal_workloads::find("causal").unwrap().checkers();
    let mut checkers = checkers_of(&plans[0]);
    checkers.retain(|checker| workload.contains(checker));
    assert_eq!(checkers, ["causal"]);
}
