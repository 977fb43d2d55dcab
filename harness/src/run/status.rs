//! Shows the state of a run on standard error: live lines on a terminal, plain lines elsewhere.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use tribunal_results::report::text::{count, duration, some_of};
use tribunal_results::{Nanos, NodeState};

use super::recorder::Recorder;
pub use super::recorder::{ActiveFault, ClusterState};
use crate::program::{clock, lock, terminal};
use crate::suite::plan::Plan;

const LIVE_INTERVAL: Duration = Duration::from_millis(200);
const PLAIN_INTERVAL: Duration = Duration::from_secs(5);
/// How often, inside the deterministic machine, whose host shows the lines.
const RELAYED_INTERVAL: Duration = Duration::from_secs(1);
/// The rate of operations is measured over this many updates.
const RATE_SAMPLES: usize = 6;

/// Shows what a run is doing, on standard error.
pub struct StatusDisplay {
    shared: Arc<SharedDisplayState>,
}

struct SharedDisplayState {
    mode: DisplayMode,
    now: Mutex<RunProgress>,
}

#[derive(Default)]
struct RunProgress {
    name: String,
    goals: RunGoals,
    phase: String,
    /// When the workload began, on the recorder's clock.
    begun: Option<Nanos>,
    checked: Option<Arc<AtomicU64>>,
}

enum DisplayMode {
    Live(Box<StatusLines>),
    /// A line at each interval.
    Plain(Duration),
    Quiet,
}

/// The lines on a terminal: phase and operations; then nodes, faults and evidence.
struct StatusLines {
    head: ProgressBar,
    more: [ProgressBar; 3],
}

impl StatusLines {
    fn new() -> Self {
        let all = MultiProgress::new();
        let line = |template: &str| {
            let bar = all.add(ProgressBar::new_spinner());
            if let Ok(style) = ProgressStyle::with_template(template) {
                bar.set_style(style);
            }
            bar
        };
        let lines = Self {
            head: line("{spinner} {wide_msg}"),
            more: [line("{wide_msg}"), line("{wide_msg}"), line("{wide_msg}")],
        };
        lines.head.enable_steady_tick(LIVE_INTERVAL);
        lines
    }

    fn clear(&self) {
        self.more.iter().for_each(ProgressBar::finish_and_clear);
        self.head.finish_and_clear();
    }
}

impl StatusDisplay {
    /// Shows the run called `name`; nothing if `quiet`.
    pub fn new(name: &str, quiet: bool) -> Self {
        let mode = match (quiet, terminal::remarks_are_seen()) {
            (true, _) => DisplayMode::Quiet,
            (false, true) => DisplayMode::Live(Box::new(StatusLines::new())),
            (false, false) => DisplayMode::Plain(PLAIN_INTERVAL),
        };
        Self::with(mode, name)
    }

    /// For a run inside the deterministic machine, whose host shows the lines.
    pub(crate) fn relayed(name: &str) -> Self {
        Self::with(DisplayMode::Plain(RELAYED_INTERVAL), name)
    }

    fn with(mode: DisplayMode, name: &str) -> Self {
        Self {
            shared: Arc::new(SharedDisplayState {
                mode,
                now: Mutex::new(RunProgress {
                    name: name.to_owned(),
                    ..RunProgress::default()
                }),
            }),
        }
    }

    /// Shows a line that the display of another process printed.
    pub(crate) fn relay(&self, line: &str) {
        match &self.shared.mode {
            DisplayMode::Live(lines) => lines.head.set_message(line.to_owned()),
            DisplayMode::Plain(_) => note!("{line}"),
            DisplayMode::Quiet => {}
        }
    }

    pub fn phase(&self, phase: &str) {
        let name = {
            let mut now = lock(&self.shared.now);
            phase.clone_into(&mut now.phase);
            now.name.clone()
        };
        match &self.shared.mode {
            DisplayMode::Live(lines) if phase == "done" => lines.clear(),
            DisplayMode::Live(lines) => lines.head.set_message(format!("{name}  {phase}")),
            DisplayMode::Plain(_) if phase != "done" => note!("{name}: {phase}"),
            DisplayMode::Plain(_) | DisplayMode::Quiet => {}
        }
    }

    /// The workload begins: from now on, the rest of its time is shown.
    pub fn begin(&self, recorder: &Recorder) {
        lock(&self.shared.now).begun = Some(recorder.clock().now());
    }

    /// Shows how many operations the live check has seen.
    pub fn follow(&self, checked: Arc<AtomicU64>) {
        lock(&self.shared.now).checked = Some(checked);
    }

    /// The run continues with another plan.
    pub(crate) fn turn_to(&self, plan: &Plan) {
        let mut now = lock(&self.shared.now);
        plan.name.clone_into(&mut now.name);
        now.goals = RunGoals::of(plan);
    }

    /// Shows the totals of a recorder until it is dropped. Must be called in a tokio runtime.
    pub fn watch(&self, recorder: &Arc<Recorder>, plan: &Plan) {
        lock(&self.shared.now).goals = RunGoals::of(plan);
        let interval = match self.shared.mode {
            DisplayMode::Live(_) => LIVE_INTERVAL,
            DisplayMode::Plain(interval) => interval,
            DisplayMode::Quiet => return,
        };
        let shared = Arc::clone(&self.shared);
        let recorder = Arc::downgrade(recorder);
        tokio::spawn(async move {
            let mut samples = VecDeque::with_capacity(RATE_SAMPLES);
            loop {
                tokio::time::sleep(interval).await;
                let Some(recorder) = recorder.upgrade() else {
                    return;
                };
                shared.show(&recorder, measure(&recorder, &mut samples));
            }
        });
    }
}

impl SharedDisplayState {
    fn show(&self, recorder: &Recorder, progress: OperationProgress) {
        let time = recorder.clock().now();
        let (head, goals) = {
            let now = lock(&self.now);
            let (phase, left) = (&now.phase, time_line(time, now.begun, &now.goals));
            let checked = now.checked.as_ref();
            let checked = checked.map(|count| count.load(Ordering::Relaxed));
            let ended = operations_line(progress, checked);
            let head = format!("{}  {phase}  {left}  {ended}", now.name);
            (head, now.goals.clone())
        };
        let state = recorder.scene();
        match &self.mode {
            DisplayMode::Live(lines) => {
                let [nodes, faults, evidence] = &lines.more;
                lines.head.set_message(head);
                nodes.set_message(format!("  nodes     {}", nodes_line(&state)));
                faults.set_message(format!("  faults    {}", faults_line(&state, time)));
                let so_far = evidence_line(&state, progress, &goals);
                evidence.set_message(format!("  evidence  {so_far}"));
            }
            DisplayMode::Plain(_) => note!("{head}  {}", faults_line(&state, time)),
            DisplayMode::Quiet => {}
        }
    }
}

impl Drop for StatusDisplay {
    fn drop(&mut self) {
        if let DisplayMode::Live(lines) = &self.shared.mode {
            lines.clear();
        }
    }
}

/// Returns the totals now, and the rate since the oldest of the samples.
fn measure(recorder: &Recorder, samples: &mut VecDeque<(Nanos, u64)>) -> OperationProgress {
    let totals = recorder.totals();
    let [ok, fail, info] =
        [&totals.ok, &totals.fail, &totals.info].map(|total| total.load(Ordering::Relaxed));
    let (now, all) = (recorder.clock().now(), ok + fail + info);
    let (then, before) = samples.front().copied().unwrap_or((0, 0));
    if samples.len() == RATE_SAMPLES {
        samples.pop_front();
    }
    samples.push_back((now, all));
    let passed = u128::from(now.saturating_sub(then).max(1));
    let rate = u128::from(all.saturating_sub(before)) * 1_000_000_000 / passed;
    OperationProgress {
        ok,
        fail,
        info,
        rate: u64::try_from(rate).unwrap_or(u64::MAX),
    }
}

/// How many faults are named; the others are counted.
const ACTIVE_NAMED_MAX: usize = 4;

#[derive(Clone, Debug, Default)]
struct RunGoals {
    time: Nanos,
    /// How many operations must succeed.
    ok: u64,
    /// How many faults of each kind must have an effect.
    faults: BTreeMap<String, u64>,
}

impl RunGoals {
    fn of(plan: &Plan) -> Self {
        let floor = plan.evidence.faults_of_each;
        Self {
            time: clock::nanos(plan.time.0),
            ok: plan.evidence.ok_operations,
            faults: plan
                .nemesis
                .kinds()
                .map(|kind| (kind.to_owned(), floor))
                .collect(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct OperationProgress {
    ok: u64,
    fail: u64,
    info: u64,
    /// Operations that ended in a second, measured over the last updates.
    rate: u64,
}

/// `3 s` before the workload, `5 s left` while it runs.
fn time_line(now: Nanos, begun: Option<Nanos>, goals: &RunGoals) -> String {
    let Some(begun) = begun else {
        return format!("{} s", now / 1_000_000_000);
    };
    let left = (begun + goals.time).saturating_sub(now);
    format!("{} s left", left.div_ceil(1_000_000_000))
}

/// `1,204 ok · 3 fail · 1 info · 412/s · 1,190 checked`, the last only if there is a live check.
fn operations_line(progress: OperationProgress, checked: Option<u64>) -> String {
    let checked = checked.map(|n| format!(" · {} checked", count(n)));
    format!(
        "{} ok · {} fail · {} info · {}/s{}",
        count(progress.ok),
        count(progress.fail),
        count(progress.info),
        count(progress.rate),
        checked.unwrap_or_default()
    )
}

/// `n1 ● ready  n2 ‖ paused`
fn nodes_line(state: &ClusterState) -> String {
    let each = state.nodes.iter().map(|(node, node_state)| {
        let (sign, word) = match node_state {
            NodeState::Starting => ('○', "starting"),
            NodeState::Ready => ('●', "ready"),
            NodeState::Paused => ('‖', "paused"),
            NodeState::Killed => ('✗', "killed"),
            NodeState::Died => ('☠', "died"),
            NodeState::Unresponsive => ('?', "unresponsive"),
            NodeState::Stopped => ('■', "stopped"),
        };
        let leads = state.leaders.contains(node);
        let rank = if leads { " ★ leader" } else { "" };
        format!("{node} {sign} {word}{rank}")
    });
    each.collect::<Vec<_>>().join("  ")
}

/// `pause n2 (500 ms), and 2 more`
fn faults_line(state: &ClusterState, now: Nanos) -> String {
    let named = state.active.values().map(|active| {
        let since = duration(now.saturating_sub(active.since) / 1_000_000 * 1_000_000);
        format!("{} ({since})", active.what)
    });
    match state.active.is_empty() {
        true => "none now".into(),
        false => some_of(named, ACTIVE_NAMED_MAX).join(", "),
    }
}

/// `✓ ok 60 of 50  – kill 0 of 1`: how far the run has reached its goals.
fn evidence_line(state: &ClusterState, progress: OperationProgress, goals: &RunGoals) -> String {
    let item = |name: &str, have: u64, least: u64| {
        let sign = if have >= least { '✓' } else { '–' };
        format!("{sign} {name} {} of {}", count(have), count(least))
    };
    let mut parts = vec![item("ok", progress.ok, goals.ok)];
    parts.extend(goals.faults.iter().map(|(kind, least)| {
        let bitten = state.bitten.get(kind).copied().unwrap_or(0);
        item(kind, bitten, *least)
    }));
    parts.join("  ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn scene() -> ClusterState {
        let active = |what: &str, since| ActiveFault {
            what: what.into(),
            since,
        };
        ClusterState {
            nodes: BTreeMap::from([
                ("n1".into(), NodeState::Ready),
                ("n2".into(), NodeState::Paused),
            ]),
            leaders: BTreeSet::from(["n1".into()]),
            active: (0..6)
                .map(|id| (id, active("pause n2", 1_000_000_000)))
                .collect(),
            bitten: BTreeMap::from([("pause".into(), 2)]),
        }
    }

    #[test]
    fn states_have_a_sign_and_a_word() {
        assert_eq!(nodes_line(&scene()), "n1 ● ready ★ leader  n2 ‖ paused");
    }

    #[test]
    fn what_is_checked_is_said_only_where_it_is_while_the_run_goes_on() {
        let pace = OperationProgress {
            ok: 1_204,
            fail: 3,
            info: 1,
            rate: 412,
        };
        let words = "1,204 ok · 3 fail · 1 info · 412/s";
        assert_eq!(operations_line(pace, None), words);
        assert_eq!(
            operations_line(pace, Some(1_190)),
            format!("{words} · 1,190 checked")
        );
    }

    #[test]
    fn many_faults_are_counted_and_none_is_said_too() {
        let text = faults_line(&scene(), 1_500_000_000);
        assert!(text.starts_with("pause n2 (500 ms), "), "{text}");
        assert!(text.ends_with("and 2 more"), "{text}");
        assert_eq!(faults_line(&ClusterState::default(), 0), "none now");
    }

    #[test]
    fn evidence_is_ticked_when_it_reaches_the_floor() {
        let asked = RunGoals {
            time: 6_000_000_000,
            ok: 50,
            faults: BTreeMap::from([("kill".into(), 1), ("pause".into(), 1)]),
        };
        let pace = OperationProgress {
            ok: 49,
            ..OperationProgress::default()
        };
        let text = evidence_line(&scene(), pace, &asked);
        assert_eq!(text, "– ok 49 of 50  – kill 0 of 1  ✓ pause 2 of 1");
        assert_eq!(
            time_line(2_500_000_000, Some(1_000_000_000), &asked),
            "5 s left"
        );
        assert_eq!(time_line(99_000_000_000, Some(0), &asked), "0 s left");
    }
}
