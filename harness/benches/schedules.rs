//! How soon the planted bugs of `raft-kv` show in virtual time: in random schedules, and in a search.
//!
//! `cargo bench -p tribunal --bench schedules` looks for each bug in 20 campaigns both ways, each for 30
//! seconds of processor time at most; `… -- SECONDS BUG…` for so long, and only for these bugs. Prints how many
//! campaigns found the bug and after how long (median), and how many times as fast the search is, with its 95 %
//! interval. What was not found counts as the longest time, so the ratio is too low for the rarest bugs. Expect
//! neither way to find `early-change` or `forget-vote`.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::expect_used, reason = "a benchmark that cannot go on says why")]

use nix::time::{ClockId, clock_gettime};
use tribunal::explore::Case;
use tribunal_results::RunRecord;
use tribunal_results::statistics;

/// A way to choose the schedule of a seed.
type Way = fn(&Case, u64) -> anyhow::Result<RunRecord>;

/// The target with hard bugs.
const TARGET: &str = "raft-kv";
/// How often each bug is looked for.
const CAMPAIGNS: u64 = 20;
/// More schedules than a campaign has.
const SCHEDULES_MAX: u64 = 1 << 32;

/// The processor time that this thread has taken, in seconds.
fn now() -> f64 {
    let time = clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("a clock");
    time.tv_sec() as f64 + time.tv_nsec() as f64 / 1e9
}

/// After how many seconds each campaign found the bug.
fn campaigns(case: &Case, schedule: Way, longest: f64) -> Vec<f64> {
    let once = |campaign: u64| {
        let start = now();
        let mut seeds = campaign * SCHEDULES_MAX..;
        let shows = |seed| case.shown(&case.judge(&schedule(case, seed).expect("a schedule")));
        let _first = seeds.find(|seed| now() - start >= longest || shows(*seed));
        (now() - start).min(longest)
    };
    (0..CAMPAIGNS).map(once).collect()
}

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let longest = words.iter().find_map(|word| word.parse().ok());
    let longest = longest.unwrap_or(30.0);
    let target = tribunal_targets::find(TARGET).expect("a target");
    let is_named = |name: &str| words.iter().any(|word| word == name);
    let names_any = target.facts().bugs.iter().any(|bug| is_named(bug.name));
    println!(
        "{:<18} {:>14} {:>14}   times as fast",
        "bug", "random", "search"
    );
    let mut shifts = Vec::new();
    for bug in target.facts().bugs {
        if names_any && !is_named(bug.name) {
            continue;
        }
        let case = Case::of_bug(target, bug).expect("a workload");
        let ways: [Way; 2] = [Case::explore, Case::search];
        let [random, search] = ways.map(|way| campaigns(&case, way, longest));
        let told = |times: &[f64]| {
            let found = times.iter().filter(|time| **time < longest);
            let median = statistics::median(times).unwrap_or_default();
            format!("{} in {median:.2} s", found.count())
        };
        let logarithms = |times: &[f64]| times.iter().map(|time| time.ln()).collect::<Vec<_>>();
        let (slow, quick) = (logarithms(&random), logarithms(&search));
        let medians = [&slow, &quick].map(|times| statistics::median(times).unwrap_or_default());
        let times = medians[0] - medians[1];
        shifts.push(times);
        let (low, high) = statistics::interval(&quick, &slow).unwrap_or_default();
        println!(
            "{:<18} {:>14} {:>14}   {:.1} ({:.1} to {:.1})",
            bug.name,
            told(&random),
            told(&search),
            times.exp(),
            low.exp(),
            high.exp()
        );
    }
    let overall = shifts.iter().sum::<f64>() / shifts.len().max(1) as f64;
    println!(
        "overall (geometric mean): {:.1} times as fast",
        overall.exp()
    );
}
