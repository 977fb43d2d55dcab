//! Shows the state of a run on standard error: live lines on a terminal, plain lines elsewhere.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use tribunal_results::report::text::{count, describe_failures, duration, some_of};
use tribunal_results::{Nanos, NodeState};

use crate::program::{clock, lock, terminal};
pub use crate::run::recorder::ClusterState;
use crate::run::recorder::Recorder;
use crate::suite::plan::Plan;

const LIVE_INTERVAL: Duration = Duration::from_millis(200);
const PLAIN_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between status lines inside the deterministic machine, whose host relays the lines
/// to the user.
const RELAYED_INTERVAL: Duration = Duration::from_secs(1);
/// The rate of operations is measured over this many updates.
const RATE_SAMPLES: usize = 6;

fn show_line(bar: &ProgressBar, text: &str) {
    bar.set_message(terminal::mask_and_escape(text));
}

/// Shows what a run is doing, on standard error.
pub struct StatusDisplay {
    /// Gets a copy of the warning, for a search that runs this process quietly.
    pub(crate) warning_file: Option<PathBuf>,
    shared: Arc<SharedDisplayState>,
}

struct SharedDisplayState {
    mode: DisplayMode,
    progress: Mutex<RunProgress>,
}

#[derive(Default)]
struct RunProgress {
    name: String,
    goals: RunGoals,
    phase: String,
    warning: String,
    /// When the workload began, on the recorder's clock.
    workload_start: Option<Nanos>,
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
    all: MultiProgress,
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
            all,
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
        let mode = match (quiet, terminal::is_stderr_terminal()) {
            (true, _) => DisplayMode::Quiet,
            (false, true) => DisplayMode::Live(Box::new(StatusLines::new())),
            (false, false) => DisplayMode::Plain(PLAIN_INTERVAL),
        };
        Self::with_mode(mode, name)
    }

    /// Creates the display for a run inside the deterministic machine. The host relays its lines to
    /// the user.
    pub(crate) fn for_guest(name: &str) -> Self {
        Self::with_mode(DisplayMode::Plain(RELAYED_INTERVAL), name)
    }

    fn with_mode(mode: DisplayMode, name: &str) -> Self {
        Self {
            warning_file: None,
            shared: Arc::new(SharedDisplayState {
                mode,
                progress: Mutex::new(RunProgress {
                    name: name.to_owned(),
                    ..RunProgress::default()
                }),
            }),
        }
    }

    /// Shows a line that the display of another process printed.
    pub(crate) fn relay_line(&self, line: &str) {
        match &self.shared.mode {
            DisplayMode::Live(lines) => show_line(&lines.head, line),
            DisplayMode::Plain(_) => note!("{line}"),
            DisplayMode::Quiet => {}
        }
    }

    pub(in crate::run) fn is_quiet(&self) -> bool {
        matches!(self.shared.mode, DisplayMode::Quiet)
    }

    /// Leaves the terminal to `work`, which shows the run from another process.
    pub(in crate::run) async fn hide_during<T>(&self, work: impl Future<Output = T>) -> T {
        let DisplayMode::Live(lines) = &self.shared.mode else {
            return work.await;
        };
        // Lines that cannot be cleared only stay on the screen.
        let _ignored = lines.all.clear();
        lines.all.set_draw_target(ProgressDrawTarget::hidden());
        let output = work.await;
        lines.all.set_draw_target(ProgressDrawTarget::stderr());
        output
    }

    pub(in crate::run) fn warn(&self, line: &str) {
        self.remark(line);
        self.update_warning(line);
    }

    /// Replaces the warning among the live lines; an empty one ends it.
    pub(in crate::run) fn update_warning(&self, line: &str) {
        line.clone_into(&mut lock(&self.shared.progress).warning);
        if let Some(file) = &self.warning_file
            && let Err(error) = std::fs::write(file, line)
        {
            tracing::warn!("cannot write {}: {error}", file.display());
        }
    }

    /// Prints a line that stays on the screen.
    pub(in crate::run) fn remark(&self, line: &str) {
        match &self.shared.mode {
            DisplayMode::Live(lines) => lines.head.println(line),
            _ => self.relay_line(line),
        }
    }

    pub fn phase(&self, phase: &str) {
        let name = {
            let mut current = lock(&self.shared.progress);
            phase.clone_into(&mut current.phase);
            current.name.clone()
        };
        match &self.shared.mode {
            DisplayMode::Live(lines) if phase == "done" => lines.clear(),
            DisplayMode::Live(lines) => show_line(&lines.head, &format!("{name}  {phase}")),
            DisplayMode::Plain(_) if phase != "done" => note!("{name}: {phase}"),
            DisplayMode::Plain(_) | DisplayMode::Quiet => {}
        }
    }

    /// Marks the start of the workload. From now on, its remaining time is shown.
    pub fn begin(&self, recorder: &Recorder) {
        lock(&self.shared.progress).workload_start = Some(recorder.clock().now());
    }

    /// Shows how many operations the live check has seen.
    pub fn follow(&self, checked: Arc<AtomicU64>) {
        lock(&self.shared.progress).checked = Some(checked);
    }

    /// Shows the name and goals of the plan that the run continues with.
    pub(crate) fn switch_plan(&self, plan: &Plan) {
        let mut current = lock(&self.shared.progress);
        plan.name.clone_into(&mut current.name);
        current.goals = RunGoals::from_plan(plan);
    }

    /// Shows the totals of a recorder until it is dropped. Must be called in a tokio runtime.
    pub fn watch(&self, recorder: &Arc<Recorder>, plan: &Plan) {
        lock(&self.shared.progress).goals = RunGoals::from_plan(plan);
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
                shared.show_progress(&recorder, measure_progress(&recorder, &mut samples));
            }
        });
    }
}

impl SharedDisplayState {
    fn show_progress(&self, recorder: &Recorder, progress: OperationProgress) {
        let time = recorder.clock().now();
        let (head, goals) = {
            let current = lock(&self.progress);
            let (phase, left) = (
                &current.phase,
                format_time(time, current.workload_start, &current.goals),
            );
            let checked = current.checked.as_ref();
            let checked = checked.map(|count| count.load(Ordering::Relaxed));
            let operations = format_operations(progress, checked);
            let head = format!("{}  {phase}  {left}  {operations}", current.name);
            (head, current.goals.clone())
        };
        let warning = lock(&self.progress).warning.clone();
        let state = recorder.cluster_state();
        let active = format!("{}  {warning}", format_faults(&state, time));
        let active = active.trim_end();
        match &self.mode {
            DisplayMode::Live(lines) => {
                let [nodes, faults, evidence] = &lines.more;
                show_line(&lines.head, &head);
                show_line(nodes, &format!("  nodes     {}", format_nodes(&state)));
                show_line(faults, &format!("  faults    {active}"));
                let so_far = format_evidence(&state, progress, &goals);
                show_line(evidence, &format!("  evidence  {so_far}"));
            }
            DisplayMode::Plain(_) => note!("{head}  {active}"),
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
fn measure_progress(
    recorder: &Recorder,
    samples: &mut VecDeque<(Nanos, u64)>,
) -> OperationProgress {
    let totals = recorder.totals();
    let [ok, fail, info] =
        [&totals.ok, &totals.fail, &totals.info].map(|total| total.load(Ordering::Relaxed));
    let (now, all) = (recorder.clock().now(), ok + fail + info);
    let (then, before) = samples.front().copied().unwrap_or((0, 0));
    if samples.len() == RATE_SAMPLES {
        samples.pop_front();
    }
    samples.push_back((now, all));
    let elapsed = u128::from(now.saturating_sub(then).max(1));
    let rate = u128::from(all.saturating_sub(before)) * 1_000_000_000 / elapsed;
    OperationProgress {
        ok,
        fail,
        refusals: recorder.refusal_count(),
        info,
        rate: u64::try_from(rate).unwrap_or(u64::MAX),
    }
}

/// The maximum number of active faults that are listed by name.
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
    fn from_plan(plan: &Plan) -> Self {
        let minimum = plan.evidence.faults_of_each;
        Self {
            time: clock::nanos(plan.time.0),
            ok: plan.evidence.ok_operations,
            faults: plan
                .nemesis
                .kinds()
                .map(|kind| (kind.to_owned(), minimum))
                .collect(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct OperationProgress {
    ok: u64,
    fail: u64,
    /// These are also counted in `fail`.
    refusals: u64,
    info: u64,
    /// Completions per second, measured over the last updates.
    rate: u64,
}

/// Formats the elapsed time before the workload (`3 s`), its remaining time (`5 s left`), or the time
/// since its planned end (`+2 s`). How long settling takes is not known in advance.
fn format_time(now: Nanos, workload_start: Option<Nanos>, goals: &RunGoals) -> String {
    let Some(workload_start) = workload_start else {
        return format!("{} s", now / 1_000_000_000);
    };
    let end = workload_start + goals.time;
    match now.checked_sub(end) {
        Some(overtime) => format!("+{} s", overtime / 1_000_000_000),
        None => format!("{} s left", (end - now).div_ceil(1_000_000_000)),
    }
}

/// Formats the operation counts: `1,204 ok · 3 fail · 1 info · 412/s · 1,190 checked`. The last
/// part appears only with a live check.
fn format_operations(progress: OperationProgress, checked: Option<u64>) -> String {
    let checked = checked.map(|n| format!(" · {} checked", count(n)));
    format!(
        "{} ok · {} · {} info · {}/s{}",
        count(progress.ok),
        describe_failures(progress.fail, progress.refusals),
        count(progress.info),
        count(progress.rate),
        checked.unwrap_or_default()
    )
}

/// Formats the state of each node: `n1 ● ready  n2 ‖ paused`.
fn format_nodes(state: &ClusterState) -> String {
    let entries = state.nodes.iter().map(|(node, node_state)| {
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
    entries.collect::<Vec<_>>().join("  ")
}

/// Formats the active faults with their ages: `pause n2 (500 ms), and 2 more`.
fn format_faults(state: &ClusterState, now: Nanos) -> String {
    let named = state.active.values().map(|active| {
        let since = duration(now.saturating_sub(active.since) / 1_000_000 * 1_000_000);
        format!("{} ({since})", active.what)
    });
    match state.active.is_empty() {
        true => "no active faults".into(),
        false => some_of(named, ACTIVE_NAMED_MAX).join(", "),
    }
}

/// Formats the progress towards the minimum evidence: `✓ ok 60 (min 50)  – kill 0 (min 1)`.
fn format_evidence(state: &ClusterState, progress: OperationProgress, goals: &RunGoals) -> String {
    let item = |name: &str, have: u64, least: u64| {
        let sign = if have >= least { '✓' } else { '–' };
        format!("{sign} {name} {} (min {})", count(have), count(least))
    };
    let mut parts = vec![item("ok", progress.ok, goals.ok)];
    parts.extend(goals.faults.iter().map(|(kind, least)| {
        let effective = state.bitten.get(kind).copied().unwrap_or(0);
        item(kind, effective, *least)
    }));
    parts.join("  ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::recorder::ActiveFault;
    use std::collections::BTreeSet;

    fn cluster_state() -> ClusterState {
        let active = |description: &str, since| ActiveFault {
            what: description.into(),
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
        assert_eq!(
            format_nodes(&cluster_state()),
            "n1 ● ready ★ leader  n2 ‖ paused"
        );
    }

    #[test]
    fn the_checked_count_is_shown_only_with_a_live_check() {
        let progress = OperationProgress {
            ok: 1_204,
            fail: 3,
            refusals: 0,
            info: 1,
            rate: 412,
        };
        let expected = "1,204 ok · 3 fail · 1 info · 412/s";
        assert_eq!(format_operations(progress, None), expected);
        assert_eq!(
            format_operations(progress, Some(1_190)),
            format!("{expected} · 1,190 checked")
        );
    }

    #[test]
    fn the_faults_line_handles_many_faults_and_none() {
        let text = format_faults(&cluster_state(), 1_500_000_000);
        assert!(text.starts_with("pause n2 (500 ms), "), "{text}");
        assert!(text.ends_with("and 2 more"), "{text}");
        assert_eq!(
            format_faults(&ClusterState::default(), 0),
            "no active faults"
        );
    }

    #[test]
    fn evidence_is_ticked_when_it_reaches_the_floor() {
        let goals = RunGoals {
            time: 6_000_000_000,
            ok: 50,
            faults: BTreeMap::from([("kill".into(), 1), ("pause".into(), 1)]),
        };
        let progress = OperationProgress {
            ok: 49,
            ..OperationProgress::default()
        };
        let text = format_evidence(&cluster_state(), progress, &goals);
        assert_eq!(
            text,
            "– ok 49 (min 50)  – kill 0 (min 1)  ✓ pause 2 (min 1)"
        );
        assert_eq!(
            format_time(2_500_000_000, Some(1_000_000_000), &goals),
            "5 s left"
        );
        assert_eq!(format_time(99_000_000_000, Some(0), &goals), "+93 s");
    }
}
