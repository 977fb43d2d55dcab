//! Runs plans against the model, in paused time.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tribunal_nemesis::{Pending, Processes as _};
use tribunal_results::run::RunDir;

use super::case::Case;
use super::oracle::SimulatedRun;
use super::target::ModelTarget;
use super::world::World;
use crate::cluster::Nodes as _;
use crate::judge::Judgement;
use crate::judge::child::judge_in_place;
use crate::program::lock;
use crate::record;
use crate::run::context::environment::{
    ActiveRun, Deployed, Deployment, DeploymentFindings, Environment, Startup, Teardown,
};
use crate::run::context::status::StatusDisplay;
use crate::run::{Measuring, RunContext, RunOutcome, execute_with, profile_file};
use crate::suite::catalogue::PlanParts;
use crate::suite::plan::Plan;
use crate::suite::{self, Catalogue, LoadSettings, Overrides, SuiteSource};

/// The bound on a run, in virtual time.
const RUN_TIME_MAX: Duration = Duration::from_secs(30 * 60);
/// A loop without a wait stops virtual time, so a run also has a limit in real time.
const WATCHDOG_TIME: Duration = Duration::from_secs(300);

#[derive(Clone)]
pub(crate) struct Simulation {
    target: &'static ModelTarget,
    /// The nodes of the last recording.
    last_world: Arc<Mutex<Option<Arc<World>>>>,
    /// When the user stops each run.
    stop_time: Option<Duration>,
}

impl Simulation {
    pub(crate) fn new(case: Case) -> Self {
        Self {
            target: Box::leak(Box::new(ModelTarget {
                operations: case.operations().leak(),
                case,
                world: Arc::default(),
            })),
            last_world: Arc::default(),
            stop_time: None,
        }
    }

    pub(crate) fn stopping_at(self, time: Duration) -> Self {
        Self {
            stop_time: Some(time),
            ..self
        }
    }

    pub(crate) fn load_suite(&self) -> Plan {
        let source = SuiteSource::Text {
            name: "simulation".into(),
            yaml: self.target.case.to_suite().to_string(),
        };
        let catalogue = Catalogue::with(PlanParts {
            targets: vec![self.target],
            ..PlanParts::default()
        });
        let settings = LoadSettings {
            overrides: &Overrides::default(),
            is_deterministic: false,
            find_program: &|| anyhow::bail!("the simulation starts no program"),
        };
        let plans = suite::load_with(&source, &catalogue, settings);
        plans
            .unwrap_or_else(|error| panic!("{}", error.render(false)))
            .remove(0)
    }

    /// Does what `tribunal run` does.
    pub(super) fn run_suite(&self) -> SimulatedRun {
        self.run(self.load_suite(), Measuring::OpenSettings)
    }

    /// Measures the system, and completes the suite's plan, as a search does first.
    pub(crate) fn measure(&self) -> Plan {
        let mut plan = self.load_suite();
        let (_, outcome, _folder) =
            self.execute(plan.baseline_plan().unwrap(), Measuring::OnlyBaseline);
        plan.origin.profile = Some(record::read_json(&profile_file(&outcome.dir)).unwrap());
        plan.derive_settings();
        plan
    }

    pub(crate) fn run(&self, plan: Plan, measuring: Measuring) -> SimulatedRun {
        let (plan, outcome, folder) = self.execute(plan, measuring);
        let world = lock(&self.last_world).take().unwrap();
        let sightings = world.lock().sightings.clone();
        let requests = std::mem::take(&mut world.lock().requests);
        let history = record::history(&outcome.dir.history()).unwrap().history;
        let facts = world.lock().facts.clone();
        SimulatedRun {
            case: world.case.clone(),
            plan,
            dir: outcome.dir,
            verdict: outcome.verdict,
            history,
            sightings,
            facts,
            requests,
            folder,
        }
    }

    fn execute(&self, mut plan: Plan, measuring: Measuring) -> (Plan, RunOutcome, TempDir) {
        let (simulation, (sender, receiver)) = (self.clone(), channel());
        let run = async move {
            let (folder, (halt, stop)) = (tempfile::tempdir().unwrap(), watch::channel(false));
            if let Some(time) = simulation.stop_time {
                let halt = halt.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(time).await;
                    halt.send_replace(true);
                });
            }
            let context = RunContext {
                out: folder.path().into(),
                command: Vec::new(),
                reproduce: String::new(),
                profile: None,
                stop,
                fail_fast: false,
                fabric: tokio::runtime::Handle::current(),
                private: Err("the simulation has no switch".into()),
            };
            let status = StatusDisplay::new(&plan.name, true);
            let run = Box::pin(execute_with(
                &simulation,
                &mut plan,
                measuring,
                &context,
                &status,
            ));
            let Ok(outcome) = tokio::time::timeout(RUN_TIME_MAX, run).await else {
                panic!("the run does not end: {}", folder.keep().display());
            };
            (plan, outcome.unwrap(), folder)
        };
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build();
            sender.send(runtime.unwrap().block_on(run)).unwrap();
        });
        receiver
            .recv_timeout(WATCHDOG_TIME)
            .unwrap_or_else(|error| match error {
                RecvTimeoutError::Timeout => {
                    panic!("virtual time stands still in {:?}", self.target)
                }
                RecvTimeoutError::Disconnected => panic!("the run panicked in {:?}", self.target),
            })
    }
}

impl Environment for Simulation {
    fn new_deployment(&self) -> Box<dyn Deployment> {
        Box::new(ModelDeployment {
            simulation: self.clone(),
            world: None,
            tasks: JoinSet::new(),
        })
    }

    fn judge<'a>(&'a self, dir: &'a RunDir, plan: &'a Plan) -> Pending<'a, Judgement> {
        Box::pin(async { judge_in_place(dir, plan) })
    }
}

struct ModelDeployment {
    simulation: Simulation,
    world: Option<Arc<World>>,
    tasks: JoinSet<()>,
}

/// Stops the controller and the nodes again and again, while the clock goes on.
async fn stall_machine(interval: Duration, length: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        tokio::time::advance(length).await;
    }
}

impl Deployment for ModelDeployment {
    fn start<'a: 'b, 'b>(
        &'a mut self,
        run: ActiveRun<'b>,
        startup: Startup<'b>,
    ) -> Pending<'b, anyhow::Result<Option<Deployed<'a>>>> {
        let target = self.simulation.target;
        let world = Arc::new(World::new(
            target.case.clone(),
            startup.clock,
            startup.events,
        ));
        *lock(&target.world) = Arc::downgrade(&world);
        self.world = Some(Arc::clone(&world));
        // The try with one client only explains the run before it.
        if run.plan.clients > 1 {
            *lock(&self.simulation.last_world) = Some(Arc::clone(&world));
        }
        self.tasks.spawn(Arc::clone(&world).run_timers());
        if let Some((interval, length)) = target.case.stalls {
            self.tasks.spawn(stall_machine(
                Duration::from_millis(interval),
                Duration::from_millis(length),
            ));
        }
        Box::pin(async move {
            for node in &world.ids()[..world.case.nodes] {
                world.start(node).await.unwrap();
            }
            world.wait_all_ready(run.plan.ready.0).await?;
            Ok(Some(Deployed {
                fabric: Arc::clone(&world.fabric),
                nodes: world,
                adapters: Arc::new(target.clone()),
                bypass: None,
            }))
        })
    }

    fn inspect(&self) -> Pending<'_, DeploymentFindings> {
        let fabric = self.world.as_ref().map(|it| Arc::clone(&it.fabric));
        Box::pin(async {
            DeploymentFindings {
                fabric,
                ..DeploymentFindings::default()
            }
        })
    }

    fn stop(self: Box<Self>, _: &RunDir) -> Pending<'_, Teardown> {
        self.world.iter().for_each(|it| it.stop());
        Box::pin(async { Teardown::default() })
    }
}
