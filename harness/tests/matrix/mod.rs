//! Every pair of a system's traits and a suite's options. `run.py` lists them.

use std::process::Command;

use crate::common::{PATH, Run, assert_output};

fn run_matrix(options: &[&str]) {
    let (run, mut python) = (Run::new(), Command::new("python3"));
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/matrix/run.py"));
    python
        .args([env!("CARGO_BIN_EXE_tribunal"), &run.out()])
        .args(options);
    assert_output(&python.env("PATH", &*PATH).output().unwrap(), 0, &["right"]);
}

#[test]
#[ignore = "slow"]
fn a_sample_of_systems_and_suites_is_judged_correctly() {
    run_matrix(&["--sample", "--jobs", "2"]);
}

#[test]
#[ignore = "long: runs and searches 46 systems"]
fn every_pair_of_traits_and_options_is_judged_correctly() {
    run_matrix(&[]);
}
