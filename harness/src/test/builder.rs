//! Describes a run, and executes it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Map, Value as Json, json};
use tokio::sync::watch;
use tribunal_checkers::Checker;
use tribunal_nemesis::{Fault, OwnFault, RegisteredFault};
use tribunal_targets::target::program;
use tribunal_targets::{OwnTarget, RegisteredTarget, Target};
use tribunal_workloads::Workload;

use super::outcome::TestOutcome;
use crate::program::temporary::enable_sweeper;
use crate::run::status::StatusDisplay;
use crate::run::{ControllerRuntimes, RunContext, execute};
use crate::suite::catalogue::PlanParts;
use crate::suite::plan::Plan;
use crate::suite::{self, Catalogue, LoadSettings, Overrides, SuiteSource};

/// The environment variable that provides the seed for tests that do not set one.
const SEED_VARIABLE: &str = "TRIBUNAL_SEED";
/// The environment variable with the directory for runs.
const OUT_VARIABLE: &str = "TRIBUNAL_OUT";
/// The environment variable with the path of the program `tribunal`.
const PROGRAM_VARIABLE: &str = "TRIBUNAL_BIN";
const PROGRAM_NAME: &str = "tribunal";

/// A target or a workload of your own; see [`own`].
#[derive(Clone, Copy, Debug)]
pub struct OwnPart<T>(T);

/// Wraps a target or a workload of your own: `Test::new(own(MyStore), "register")`.
pub const fn own<T>(part: T) -> OwnPart<T> {
    OwnPart(part)
}

/// The target of a test: the name of a built-in one, or an [`own`] [`Target`].
pub trait TargetPart {
    /// Registers this target in `parts`, unless it is built in, and returns its name.
    #[doc(hidden)]
    fn register(self, parts: &mut PlanParts) -> String;
}

impl TargetPart for &str {
    fn register(self, _: &mut PlanParts) -> String {
        self.to_owned()
    }
}

impl<T: Target + 'static> TargetPart for OwnPart<T> {
    fn register(self, parts: &mut PlanParts) -> String {
        // Plans refer to their parts by static references, so a part lives until the process ends.
        let target: &'static dyn RegisteredTarget = Box::leak(Box::new(OwnTarget(self.0)));
        parts.targets.push(target);
        target.name().to_owned()
    }
}

/// The workload of a test: the name of a built-in one, or an [`own`] [`Workload`].
pub trait WorkloadPart {
    /// Registers this workload in `parts`, unless it is built in, and returns its name.
    #[doc(hidden)]
    fn register(self, parts: &mut PlanParts) -> String;
}

impl WorkloadPart for &str {
    fn register(self, _: &mut PlanParts) -> String {
        self.to_owned()
    }
}

impl<W: Workload + 'static> WorkloadPart for OwnPart<W> {
    fn register(self, parts: &mut PlanParts) -> String {
        let workload: &'static dyn Workload = Box::leak(Box::new(self.0));
        parts.workloads.push(workload);
        workload.name().to_owned()
    }
}

/// One run: a target under a workload, with faults, and judged by checkers. It can
/// set everything that a run in a suite can, and is checked in the same way before anything starts.
///
/// ```no_run
/// # fn main() -> anyhow::Result<()> {
/// use std::time::Duration;
///
/// tribunal::Test::new("paxos-kv", "register")
///     .nodes(3)
///     .nemesis(["kill", "partition"])
///     .time(Duration::from_secs(5))
///     .run()?
///     .assert_pass();
/// # Ok(())
/// # }
/// ```
///
/// Built-in parts are given by name. A [`Target`] or a
/// [`Workload`] of your own is given as an [`own`] value; a
/// [`Checker`] or a [`Fault`] is added to the
/// test. They live until the process ends. Two tests may have different parts of the same name.
#[derive(Clone, Debug)]
#[must_use = "a test does nothing until it is run"]
pub struct Test {
    name: Option<String>,
    target: Map<String, Json>,
    workload: Map<String, Json>,
    faults: Vec<Json>,
    nemesis: Map<String, Json>,
    fields: Map<String, Json>,
    parts: PlanParts,
    out: Option<PathBuf>,
}

impl Test {
    /// A run of a workload against a target, each a built-in name or an [`own`] value.
    pub fn new(target: impl TargetPart, workload: impl WorkloadPart) -> Self {
        let mut parts = PlanParts::default();
        let with_type = |name: String| Map::from_iter([("type".to_owned(), Json::String(name))]);
        let target = target.register(&mut parts);
        let workload = workload.register(&mut parts);
        Self {
            name: None,
            target: with_type(target),
            workload: with_type(workload),
            faults: Vec::new(),
            nemesis: Map::new(),
            fields: Map::new(),
            parts,
            out: None,
        }
    }

    /// Sets the name of the run. By default it is that of the test function.
    pub fn name(mut self, name: &str) -> Self {
        self.name = Some(name.to_owned());
        self
    }

    /// Enables a planted bug of the target.
    pub fn bug(mut self, bug: &str) -> Self {
        self.target.insert("bug".into(), bug.into());
        self
    }

    /// Sets the options of the target, an object.
    pub fn target_options(mut self, options: Json) -> Self {
        self.target.insert("options".into(), options);
        self
    }

    /// Adds options of the workload, an object.
    pub fn workload_options(mut self, options: Json) -> Self {
        self.workload
            .extend(options.as_object().cloned().unwrap_or_default());
        self
    }

    /// Sets the number of nodes.
    pub fn nodes(self, nodes: usize) -> Self {
        self.set("nodes", json!(nodes))
    }

    /// Sets the number of concurrent clients.
    pub fn clients(self, clients: usize) -> Self {
        self.set("clients", json!(clients))
    }

    /// Sets how many operations all clients together invoke in a second.
    pub fn rate(self, rate: f64) -> Self {
        self.set("rate", json!(rate))
    }

    /// Sets how long clients invoke operations.
    pub fn time(self, time: Duration) -> Self {
        self.set("time", format!("{}ms", time.as_millis()).into())
    }

    /// Sets the seed of all random choices. The default is `TRIBUNAL_SEED`, or derived from the name.
    pub fn seed(self, seed: u64) -> Self {
        self.set("seed", json!(seed))
    }

    /// Adds faults that the nemesis may inject: names, or objects with a `type` and options. `"auto"`
    /// stands for all that apply, and that a correct system should survive.
    pub fn nemesis<F: Into<Json>>(mut self, faults: impl IntoIterator<Item = F>) -> Self {
        self.faults.extend(faults.into_iter().map(Into::into));
        self
    }

    /// Adds a fault of your own that the nemesis may inject.
    pub fn fault(mut self, fault: impl Fault + 'static) -> Self {
        let fault: &'static dyn RegisteredFault = Box::leak(Box::new(OwnFault(fault)));
        self.faults.push(fault.name().into());
        self.parts.faults.push(fault);
        self
    }

    /// Sets the pause before each fault, as in a suite: `200ms..600ms`.
    pub fn quiet(mut self, range: &str) -> Self {
        self.nemesis.insert("quiet".into(), range.into());
        self
    }

    /// Sets how long each fault lasts, as in a suite: `300ms..900ms`.
    pub fn hold(mut self, range: &str) -> Self {
        self.nemesis.insert("hold".into(), range.into());
        self
    }

    /// Adds a checker of your own, which your own workload can name.
    pub fn checker(mut self, checker: impl Checker + 'static) -> Self {
        self.parts.checkers.push(Box::leak(Box::new(checker)));
        self
    }

    /// Expects anomalies: the run passes only if at least one of them is found.
    pub fn expect<A: Into<String>>(self, anomalies: impl IntoIterator<Item = A>) -> Self {
        let anomalies: Vec<String> = anomalies.into_iter().map(Into::into).collect();
        self.set("expect", json!(anomalies))
    }

    /// Sets the minimum evidence, by the names of a suite's `evidence`. With less, the run is
    /// insufficient. Tribunal cannot know which [`custom`](tribunal_results::Operation::Custom)
    /// operations are reads, so a workload that has only these must not require `final_reads`.
    pub fn evidence<'a>(self, minimums: impl IntoIterator<Item = (&'a str, u64)>) -> Self {
        let minimums = minimums
            .into_iter()
            .map(|(name, minimum)| (name.to_owned(), minimum.into()));
        self.set("evidence", Json::Object(minimums.collect()))
    }

    /// Sets any other field of a run, with the value that it would have in a suite.
    pub fn set(mut self, field: &str, value: Json) -> Self {
        self.fields.insert(field.into(), value);
        self
    }

    /// Sets the directory for runs. The default is `TRIBUNAL_OUT`, or else `results/runs`.
    pub fn out(mut self, directory: impl Into<PathBuf>) -> Self {
        self.out = Some(directory.into());
        self
    }

    /// Sets the path of the `tribunal` executable. It runs the nodes of built-in targets, and the
    /// guard process that kills nodes if the test dies.
    pub fn program(mut self, program: impl Into<PathBuf>) -> Self {
        self.parts.program = Some(program.into());
        self
    }

    /// The plan of the run, with all defaults filled in.
    ///
    /// # Errors
    /// If the test is wrong, with the errors that a suite would give.
    #[doc(hidden)]
    pub fn plan(&self) -> anyhow::Result<Plan> {
        let cannot_run = |reason| anyhow::anyhow!("the test cannot be run\n{reason}");
        let name = self.name.clone().unwrap_or_else(thread_name);
        let mut run = self.fields.clone();
        run.insert("name".into(), sanitize_name(&name).into());
        run.insert("target".into(), self.target.clone().into());
        run.insert("workload".into(), self.workload.clone().into());
        if !self.faults.is_empty() || !self.nemesis.is_empty() {
            let mut nemesis = self.nemesis.clone();
            nemesis.insert("faults".into(), self.faults.clone().into());
            // A nemesis that was given by `set` takes precedence.
            run.entry("nemesis").or_insert(nemesis.into());
        }
        let package = std::env::var("CARGO_PKG_NAME").unwrap_or_else(|_| "tests".into());
        // Go through the suite loader, so that a test gets the same validation as a suite.
        let suite = json!({ "suite": sanitize_name(&package), "runs": [run] });
        let source = SuiteSource::Text {
            name: format!("{name} (a test in Rust)"),
            yaml: serde_json::to_string_pretty(&suite)?,
        };
        let overrides = Overrides {
            seed: self.environment_seed()?,
            ..Overrides::default()
        };
        let catalogue = Catalogue::with(self.parts.clone());
        let settings = LoadSettings {
            overrides: &overrides,
            is_deterministic: false,
            find_program: &|| find_program(self.parts.program.as_deref()),
        };
        let mut plans = suite::load_with(&source, &catalogue, settings)
            .map_err(|e| cannot_run(e.render(false)))?;
        let plan = plans
            .pop()
            .ok_or_else(|| cannot_run("the generated suite contains no run".into()))?;
        for warning in &plan.origin.warnings {
            note!("warning: {warning}");
        }
        Ok(plan)
    }

    fn environment_seed(&self) -> anyhow::Result<Option<u64>> {
        let Some(given) = std::env::var(SEED_VARIABLE)
            .ok()
            .filter(|_| !self.fields.contains_key("seed"))
        else {
            return Ok(None);
        };
        let seed = given.trim().parse();
        seed.map(Some)
            .map_err(|_| anyhow::anyhow!("{SEED_VARIABLE} is {given:?}; it must be a whole number"))
    }

    /// Executes the run on threads of its own. In a task, use [`run_async`](Self::run_async).
    ///
    /// # Errors
    /// If the test is invalid, `tribunal` is not found, or the run directory cannot be written. A
    /// violation is not an error, but part of the outcome.
    pub fn run(mut self) -> anyhow::Result<TestOutcome> {
        // The default test name and the command that reproduces the test are both derived from the
        // current thread's name, so compute them before spawning another thread.
        let repeat_command = self.reproduce_command();
        self.name = Some(self.name.take().unwrap_or_else(thread_name));
        // The run blocks on its own runtime, which must not be nested in the caller's.
        std::thread::scope(|scope| {
            let run = scope.spawn(|| self.execute_blocking(repeat_command));
            let ended = run.join();
            ended.unwrap_or_else(|_| {
                Err(anyhow::anyhow!(
                    "the run panicked; this is a bug in Tribunal"
                ))
            })
        })
    }

    /// Executes the run on threads of its own.
    pub async fn run_async(mut self) -> anyhow::Result<TestOutcome> {
        let repeat_command = self.reproduce_command();
        self.name = Some(self.name.take().unwrap_or_else(thread_name));
        let (sender, outcome) = tokio::sync::oneshot::channel();
        std::thread::Builder::new()
            .name("tribunal".into())
            .spawn(move || {
                // Sending fails only if the caller dropped the future, and then nobody needs the
                // result.
                let _dropped = sender.send(self.execute_blocking(repeat_command));
            })?;
        outcome.await?
    }

    fn execute_blocking(&self, repeat_command: String) -> anyhow::Result<TestOutcome> {
        let mut plan = self.plan()?;
        let program = find_program(plan.parts.program.as_deref())?;
        enable_sweeper(program.clone());
        plan.parts.program = Some(program);
        let ControllerRuntimes { fabric, scheduler } = ControllerRuntimes::start()?;
        let from_environment = || std::env::var_os(OUT_VARIABLE).map(PathBuf::from);
        let out = self.out.clone().or_else(from_environment);
        // A test never requests a stop. If the test process exits, the guard process kills the nodes.
        let (_sender, stop) = watch::channel(false);
        let context = RunContext {
            out: out.unwrap_or_else(|| "results/runs".into()),
            command: std::env::args().collect(),
            reproduce: format!("{SEED_VARIABLE}={} {repeat_command}", plan.seed),
            profile: None,
            stop,
            fail_fast: false,
            fabric: fabric.handle().clone(),
            private: Err(
                "a Rust test has no network of its own, which `fabric: switch` needs; run it as a suite with `tribunal run`".into(),
            ),
        };
        let status = StatusDisplay::new(&plan.name, true);
        let finished = scheduler.block_on(execute(&plan, &context, &status))?;
        Ok(TestOutcome {
            info: finished.info,
            verdict: finished.verdict,
            directory: finished.dir,
        })
    }

    fn reproduce_command(&self) -> String {
        match (
            std::env::var("CARGO_PKG_NAME"),
            std::thread::current().name(),
        ) {
            (Ok(package), Some(test)) if test != "main" => {
                format!("cargo test -p {package} {test} -- --exact")
            }
            _ => {
                let words = std::env::args().map(|word| tribunal_results::run::quoted(&word));
                words.collect::<Vec<_>>().join(" ")
            }
        }
    }
}

/// The name of the current thread. In `cargo test`, this is the path of the test function.
fn thread_name() -> String {
    let thread = std::thread::current();
    thread.name().unwrap_or("test").to_owned()
}

/// Converts a text for file names: `my_tests::it_holds` becomes `my_tests-it_holds`.
fn sanitize_name(text: &str) -> String {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_+.".contains(c);
    let words = text
        .split(|c: char| !is_allowed(c))
        .filter(|word| !word.is_empty());
    let name = words.collect::<Vec<_>>().join("-");
    let name: String = name.chars().take(80).collect();
    match name.trim_start_matches(|c: char| !c.is_ascii_alphanumeric()) {
        "" => "test".into(),
        name => name.into(),
    }
}

/// Finds the program `tribunal`, and checks that it has this library's version. Tries `given`,
/// `TRIBUNAL_BIN`, the test's directory and `PATH`, in this order.
fn find_program(given: Option<&Path>) -> anyhow::Result<PathBuf> {
    let from_environment = || std::env::var_os(PROGRAM_VARIABLE).map(PathBuf::from);
    let named = given.map(Path::to_owned).or_else(from_environment);
    let program = named
        .or_else(find_beside_test)
        .or_else(|| program::find(PROGRAM_NAME).ok());
    let program = program.with_context(|| {
        format!(
            "a test needs the program `{PROGRAM_NAME}`, but it is neither next to the test executable \
             nor on PATH; install it from this library's repository \
             (`cargo install --locked --git URL {PROGRAM_NAME}`), or set its path with `Test::program` or \
             {PROGRAM_VARIABLE}"
        )
    })?;
    let shown = program.display();
    let output = Command::new(&program)
        .arg("--version")
        .output()
        .with_context(|| {
            format!("cannot run {shown}; see `Test::program` and {PROGRAM_VARIABLE}")
        })?;
    let version_line = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut words = version_line.split_whitespace();
    let (name, version) = (words.next(), words.next());
    let own = env!("CARGO_PKG_VERSION");
    ensure!(
        name == Some(PROGRAM_NAME) && version == Some(own),
        "{shown} reports version {:?}, but this test needs {PROGRAM_NAME} {own}; rebuild it, or choose \
         another with `Test::program` or {PROGRAM_VARIABLE}",
        version_line.trim()
    );
    Ok(program)
}

/// Looks for the `tribunal` executable in Cargo's output directory, such as `target/debug`. Cargo
/// keeps its lock there, and test executables at some depth below.
fn find_beside_test() -> Option<PathBuf> {
    let own = std::env::current_exe().ok()?;
    own.ancestors()
        .find(|folder| folder.join(".cargo-lock").exists())
        .map(|folder| folder.join(PROGRAM_NAME))
        .filter(|file| file.is_file())
}
