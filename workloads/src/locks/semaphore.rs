//! Clients take permits of semaphores, hold them for a while, and give them back.
//!
//! Threads work in groups, each on one semaphore. Neighbouring threads are bound to different
//! nodes, so that a group spans nodes. A semaphore is retired after about a hundred operations, so
//! that an unknown outcome, which may lose permits, does not affect the rest of the run. Each
//! thread takes one or several permits, and gives them back at once or one by one; now and then it
//! never does, or gives back permits of another thread. At the end one thread takes the permits of
//! the last semaphores one by one until it is refused, and gives them back: their number shows
//! whether any were lost.
//!
//! The target says how many permits there are, unless the option `permits` does.

mod rounds;

use rounds::SemaphoreRounds;
use serde::Deserialize;
use tribunal_results::options::{DurationRange, OptionError};
use tribunal_results::{Answer, Assumptions, Nanos, Operation, OperationKind, Outcome, Scalar};

use crate::generator::{
    Completion, EachThread, Generator, GeneratorContext, LazyGenerator, Offer, PerKey, Proposal,
    RecentKeys, Seed, Sequence,
};
use crate::workload::{
    LoadSetting, ObjectNames, TypedWorkload, WorkloadContext, WorkloadGenerators, WorkloadOptions,
    check_range, check_share,
};

earlier_names!(locks::semaphore);

/// More permits than this are never taken at once.
const PERMITS_MAX: u32 = 1_000;

/// A semaphore with more operations takes too long to check.
const OPERATIONS_PER_KEY_MAX: u64 = 100_000;

/// The usual share of rounds in which a client gives back what another one holds.
const STRANGER_SHARE: f64 = 0.05;

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// How many permits each semaphore has, if the target does not say so.
    permits: Option<u32>,
    /// Whether requests that have to wait are granted in their order, which is checked then.
    queue: bool,
    /// How many threads share one semaphore.
    group: Option<usize>,
    /// About how many operations each semaphore gets.
    operations_per_key: u64,
    permits_at_once: u32,
    hold: DurationRange,
    /// The share of holds of several permits that are given back bit by bit.
    split_share: f64,
    /// The share of rounds in which a thread gives back what is another's.
    stranger_share: Option<f64>,
    /// The share of holds that are never given back: they lapse with their lease.
    abandon_share: f64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            permits: None,
            queue: true,
            group: None,
            operations_per_key: 120,
            permits_at_once: 2,
            hold: DurationRange::millis(5, 60),
            split_share: 0.3,
            stranger_share: None,
            abandon_share: 0.01,
        }
    }
}

impl WorkloadOptions for Options {
    fn assume(&self, assume: &mut Assumptions) {
        assume.permits = self.permits.unwrap_or(assume.permits);
    }

    fn check(&self, setting: &WorkloadContext) -> Result<(), OptionError> {
        let clients = setting.clients;
        if self.permits == Some(0) {
            return Err(OptionError::new("permits", "must be greater than zero"));
        }
        if self
            .group
            .is_some_and(|group| group == 0 || group > clients)
        {
            let text = format!("must be between 1 and the number of clients, which is {clients}");
            return Err(OptionError::new("group", text));
        }
        check_range(
            "operations_per_key",
            self.operations_per_key,
            1..=OPERATIONS_PER_KEY_MAX,
        )?;
        check_range("permits_at_once", self.permits_at_once, 1..=PERMITS_MAX)?;
        check_share("split_share", self.split_share)?;
        check_share("stranger_share", self.stranger_share.unwrap_or_default())?;
        check_share("abandon_share", self.abandon_share)
    }
}

impl Options {
    fn groups(&self, clients: usize) -> usize {
        (clients / self.group.unwrap_or_else(|| clients.clamp(1, 6))).max(1)
    }
}

/// The semaphore workload.
pub struct SemaphoreWorkload;

impl TypedWorkload for SemaphoreWorkload {
    type Options = Options;

    const NAME: &'static str = "semaphore";
    const ABOUT: &'static str =
        "permits of crowded semaphores, one or several at once, given back at once or bit by bit";
    const NEEDS: &'static [OperationKind] =
        &[OperationKind::AcquirePermits, OperationKind::ReleasePermits];
    const CHECKERS: &'static [&'static str] = &["semaphore", "wakeup"];

    fn judges(options: &Options) -> &'static [&'static str] {
        match options.queue {
            true => Self::CHECKERS,
            false => &["semaphore"],
        }
    }

    fn program(mut options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        if setting.knows_holders() {
            options.stranger_share.get_or_insert(STRANGER_SHARE);
        }
        let seed = Seed::new(setting.seed).named("semaphore");
        let names = setting.names().clone();
        let keys = PerKey::new(
            seed.named("groups"),
            setting.clients,
            options.groups(setting.clients),
            options.operations_per_key,
            move |turn| {
                let name = name_of(turn.key, &names);
                Box::new(SemaphoreRounds::new(
                    turn.seed,
                    turn.threads,
                    name,
                    options.clone(),
                ))
            },
        );
        let finale = take_all(keys.recent(), setting);
        setting.staggered(seed, keys, finale)
    }
}

fn name_of(key: u64, names: &ObjectNames) -> Scalar {
    names.name(format_args!("s{key}"))
}

/// Takes all permits of the latest semaphores; threads take turns.
fn take_all(recent: RecentKeys, setting: &LoadSetting<'_>) -> impl Generator + use<> {
    let (clients, names) = (setting.clients, setting.names().clone());
    LazyGenerator::new(move || {
        let keys = recent.keys();
        Box::new(EachThread::new(clients, |thread| {
            let mine = keys.iter().skip(thread).step_by(clients);
            let probes = mine.map(|key| Box::new(SemaphoreProbe::new(name_of(*key, &names))) as _);
            Box::new(Sequence::new(probes.collect()))
        }))
    })
}

const TAKEN_MAX: usize = 32;

/// How often something that failed is tried again, and how long after the failure.
const FAILURES_MAX: u32 = 10;
const PROBE_PAUSE: Nanos = 150_000_000;

/// Takes the permits of one semaphore one by one, and gives them back, on one thread.
pub(super) struct SemaphoreProbe {
    key: Scalar,
    /// The tokens of the permits taken and not given back.
    taken: Vec<Option<u64>>,
    /// Whether they are given back now.
    returning: bool,
    failures_left: u32,
    not_before: Nanos,
}

impl SemaphoreProbe {
    pub(super) const fn new(key: Scalar) -> Self {
        Self {
            key,
            taken: Vec::new(),
            returning: false,
            failures_left: FAILURES_MAX,
            not_before: 0,
        }
    }

    fn operation(&self) -> Option<Operation> {
        let key = self.key.clone();
        match (self.returning, self.taken.last()) {
            (false, _) => Some(Operation::AcquirePermits { key, permits: 1 }),
            (true, Some(&token)) => Some(Operation::ReleasePermits {
                key,
                permits: 1,
                token,
            }),
            (true, None) => None,
        }
    }

    /// Schedules another attempt, or gives up.
    fn failed(&mut self, now: Nanos) {
        self.not_before = now + PROBE_PAUSE;
        self.failures_left -= 1;
        if self.failures_left == 0 {
            self.returning = true;
            self.taken.clear();
        }
    }
}

impl Generator for SemaphoreProbe {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        let Some(operation) = self.operation() else {
            return Offer::Exhausted;
        };
        view.propose(self.not_before, |_| operation)
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {}

    fn completed(&mut self, view: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        match (self.returning, completion.outcome) {
            (false, Outcome::Ok(answer)) => {
                self.taken.push(match answer {
                    Answer::Grant(grant) => Some(grant.token),
                    _ => None,
                });
                self.returning = self.taken.len() >= TAKEN_MAX;
            }
            // No permit is left. If none was taken, others may have to give theirs back.
            (false, Outcome::Fail(reason)) if reason.code == "temporarily-unavailable" => {
                if self.taken.is_empty() {
                    self.failed(view.time)
                } else {
                    self.returning = true
                }
            }
            // The next process does not hold what this one took.
            (_, Outcome::Info(_)) => {
                self.taken.clear();
                self.failed(view.time);
            }
            (true, Outcome::Ok(_)) => drop(self.taken.pop()),
            (_, Outcome::Fail(_)) => self.failed(view.time),
        }
    }
}
