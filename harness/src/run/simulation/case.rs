//! One simulated test: a system, its defect, a suite, and the stalls of the machine.

use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;
use serde_json::{Map, Value as Json, json};
use tribunal_results::OperationKind;
use tribunal_results::history::fault_type::{FaultReach, FaultType};
use tribunal_results::history::holds::HeldUntil;
use tribunal_targets::target::membership::{JoinOrder, MemberShape};
use tribunal_targets::target::uses::{ClientUse, ClientUses};

/// A time or a duration.
pub(super) type Millis = u64;

#[rustfmt::skip]
pub(crate) const SIMULATED_FAULTS: [FaultType; 14] = [
    FaultType::Kill, FaultType::KillStarting, FaultType::Terminate, FaultType::Restart, FaultType::Pause,
    FaultType::Partition, FaultType::Delay, FaultType::Hold, FaultType::KillHolder, FaultType::PauseHolder,
    FaultType::PartitionHolder, FaultType::AddNode, FaultType::RemoveNode, FaultType::ReplaceNode,
];
pub(super) const PERMITS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    Register,
    Set,
    Counter,
    /// A set whose followers answer reads from a replica that lags.
    EventualSet,
    Lock(HeldUntil),
    Semaphore,
    Bank,
    Queue,
    Ids,
    /// Transactions on lists, on registers, or on the rows of a table.
    Lists,
    Registers,
    Table,
    /// The operations that have a name, such as those of logs and feeds.
    Custom,
}

/// A *takeover* is an election, or a restart of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Defect {
    /// A takeover loses the last updates, and all locks.
    Forgets,
    /// A deposed leader answers reads from its own replica.
    StaleReads,
    /// A follower that was away never catches up.
    StopsReplicating,
    /// After the first takeover, every update gets this status, for ever or until the next takeover.
    Jams {
        status: u16,
        is_curable: bool,
    },
    /// After the first takeover, the objects of the last update accept no other.
    JamsObject,
    /// Every second read is a little stale.
    CachesReads,
    /// Subscribers get their events late.
    DelaysFeed,
    /// Some requests end in an error, without any fault.
    FailsNowAndThen,
    /// One request is never answered.
    SwallowsRequest,
    /// The answer to a renewal does not state the lease.
    OmitsRenewedLease,
    /// A node that was killed never becomes ready again.
    HangsAtStart,
    /// The end of one session frees the locks of all.
    FreesAll,
    /// The library confirms each renewal by itself.
    NeverNotices,
    /// After a takeover, some requests fail although they have got the lock, which ends with their client.
    Leaks,
    /// A release does not check the owner.
    CarelessRelease,
    /// A client never connects again once its connection was lost.
    StaysBroken,
    /// Such a client then calls every lock busy.
    SaysBusy,
    /// A call that is cancelled or loses its connection keeps its slot in the pool, for which later ones wait.
    LeaksSlots,
    /// A programming error ends a client that has lost its connection.
    CrashesAfterOutage,
    /// A waiter looks at its lock only now and then.
    PollsSlowly,
    /// A client exits at one of its first calls.
    Crashes,
    /// The threads of a client count as one owner, which may enter a lock again.
    SharesOwner,
    /// A cancelled request keeps the lock that it has got.
    LeaksOnCancel,
    /// A waiter looks at its lock again only when its time is up.
    MissesWakeups,
    /// A writer does not wait for readers.
    IgnoresReaders,
    /// A node that has started empty answers reads before it is added.
    JoinerReadsEarly,
    /// Every request to add a member fails.
    NeverAdds,
    ActionNeverWorks,
    /// After the first takeover, the action fails.
    ActionBreaks,
    /// The action loses the last updates, and all locks.
    ActionForgets,
    /// It does so once, and then reports a failure.
    ActionForgetsAndFails,
}

#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(super) seed: u64,
    pub(super) service: Service,
    /// `None` for the usual workload of the service.
    pub(super) workload: Option<&'static str>,
    /// Further options of the workload, and further fields of the run. Null removes one.
    pub(super) options: Map<String, Json>,
    pub(super) run: Map<String, Json>,
    /// What the model supports beyond the usual operations of its service.
    pub(super) more_operations: &'static [OperationKind],
    pub(super) has_delete: bool,
    /// Whether keys never get a random suffix, so that two runs can be compared.
    pub(super) has_fixed_keys: bool,
    pub(super) leases_permits: bool,
    /// Whether the target states for how long its semaphores let a request wait.
    pub(super) states_wait: bool,
    pub(super) defect: Option<Defect>,
    pub(super) nodes: usize,
    /// Whether followers forward requests, or refuse them.
    pub(super) forwards: bool,
    pub(super) reports_roles: bool,
    /// Whether a request waits for a leader, or is refused.
    pub(super) queues: bool,
    pub(super) latency: Millis,
    pub(super) startup: Millis,
    pub(super) election: Millis,
    /// Until when the new cluster has no leader.
    pub(super) first_election: Millis,
    /// For how long a new leader answers updates with status 429.
    pub(super) throttling: Millis,
    pub(super) lag: Millis,
    /// The length of a lease or a session.
    pub(super) lease: Millis,
    /// The time between two stalls of the machine, and their length.
    pub(super) stalls: Option<(Millis, Millis)>,
    pub(super) recovery: Option<Millis>,
    pub(super) clients: Option<usize>,
    pub(super) forbids_errors: bool,
    /// Empty for `auto`.
    pub(super) faults: Vec<FaultType>,
    pub(super) spares_majority: bool,
    pub(super) supports: ClientUses,
    pub(super) has_faults: bool,
    pub(super) has_cross_node_reads: bool,
    /// If set, members can change, and the suite has an action.
    pub(super) join: Option<JoinOrder>,
    /// If set, the leader drops a member that is down, and takes it back once it has been up for this long.
    pub(super) rejoin_delay: Option<Millis>,
}

pub(super) fn pick<T: Clone>(rng: &mut Pcg64Mcg, choices: &[T]) -> T {
    choices.choose(rng).unwrap().clone()
}

impl Service {
    const fn operations(self) -> &'static [OperationKind] {
        use OperationKind as K;
        match self {
            Self::Register => &[K::Read, K::Write, K::Cas],
            Self::Set => &[K::Members, K::Add],
            Self::EventualSet => &[K::Members, K::Add, K::Read, K::Write],
            Self::Counter => &[K::Count, K::Increment],
            Self::Lock(HeldUntil::Release) => &[K::TryAcquire, K::Release],
            Self::Lock(_) => &[K::TryAcquire, K::Renew, K::Release],
            Self::Semaphore => &[K::AcquirePermits, K::ReleasePermits],
            Self::Bank => &[K::Transfer, K::Balances],
            Self::Queue => &[K::Enqueue, K::Dequeue],
            Self::Ids => &[K::Generate],
            Self::Lists | Self::Registers => &[K::Txn],
            Self::Table => &[K::TableTxn],
            Self::Custom => &[K::Custom, K::Read, K::Write],
        }
    }

    pub(super) fn draw_defect(self, rng: &mut Pcg64Mcg) -> Defect {
        let jams = Defect::Jams {
            status: pick(rng, &[403, 429, 503]),
            is_curable: rng.random(),
        };
        let own: &[Defect] = match self {
            Self::Register => &[Defect::Forgets, Defect::StaleReads],
            Self::EventualSet => &[Defect::Forgets, Defect::StopsReplicating],
            Self::Lock(HeldUntil::Session) => &[Defect::FreesAll, Defect::NeverNotices],
            Self::Lock(HeldUntil::Release) => &[Defect::Forgets, Defect::Leaks],
            Self::Lock(_) => &[Defect::Forgets, Defect::CarelessRelease],
            _ => &[Defect::Forgets],
        };
        pick(
            rng,
            &[own, own, own, &[jams, jams, Defect::HangsAtStart]].concat(),
        )
    }
}

impl Case {
    pub(crate) fn draw(seed: u64) -> Self {
        use FaultType::{Hold, Kill, KillHolder, Partition, PartitionHolder, Pause, PauseHolder};
        use Service::{Counter, EventualSet, Lock, Register, Semaphore, Set};
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let locks = [HeldUntil::Lease, HeldUntil::Session, HeldUntil::Release].map(Lock);
        let others = [Register, Register, Set, Counter, EventualSet, Semaphore];
        let service = pick(rng, &[&others[..], &locks].concat());
        let nodes = pick(rng, &[1, 3, 3]);
        let listed: &[&[FaultType]] = match service {
            Lock(HeldUntil::Session) => {
                &[&[KillHolder], &[PauseHolder], &[PartitionHolder], &[Kill]]
            }
            Lock(HeldUntil::Lease) => &[&[Hold], &[Kill, Pause]],
            _ if nodes == 1 => &[&[Kill], &[Kill, Pause]],
            _ => &[&[Kill], &[Partition, Pause]],
        };
        let case = Self {
            seed,
            service,
            workload: None,
            options: Map::new(),
            run: Map::new(),
            more_operations: &[],
            has_delete: false,
            has_fixed_keys: false,
            leases_permits: false,
            states_wait: false,
            defect: rng.random_bool(0.5).then(|| service.draw_defect(rng)),
            nodes,
            forwards: rng.random(),
            reports_roles: rng.random(),
            queues: rng.random(),
            latency: pick(rng, &[1, 5, 40]),
            startup: pick(rng, &[100, 500, 4_000]),
            election: pick(rng, &[200, 1_500, 8_000, 30_000]),
            first_election: 0,
            throttling: pick(rng, &[0, 0, 0, 3_000]),
            lag: pick(rng, &[100, 700, 2_500]),
            lease: pick(rng, &[500, 2_000, 6_000]),
            stalls: rng.random_bool(0.25).then(|| {
                (
                    rng.random_range(3_000..20_000),
                    pick(rng, &[300, 800, 3_000]),
                )
            }),
            recovery: pick(rng, &[None, Some(5_000), Some(15_000)]),
            clients: pick(rng, &[None, Some(4)]),
            forbids_errors: rng.random(),
            faults: if rng.random() {
                pick(rng, listed).to_vec()
            } else {
                Vec::new()
            },
            spares_majority: nodes > 1 && rng.random(),
            supports: ClientUses::default(),
            has_faults: true,
            // The fixed seeds below this keep their meaning.
            has_cross_node_reads: seed > 100_000 && rng.random(),
            join: None,
            rejoin_delay: None,
        };
        case.with_first_election(rng)
    }

    /// Half of the clusters begin without a leader, so that a fault is due before their first write.
    fn with_first_election(mut self, rng: &mut Pcg64Mcg) -> Self {
        // The fixed seeds below this keep their meaning.
        if self.seed > 15_000_000 && self.nodes > 1 && rng.random() {
            self.first_election = self.startup + pick(rng, &[1_500, 4_000]);
        }
        self
    }

    /// Like [`draw`](Self::draw), with a client that supports some uses, and mostly with a defect of those or none.
    pub(super) fn draw_with_uses(seed: u64) -> Self {
        use ClientUse::{Cancel, Readers, Reuse, Share, Wait};
        let (mut case, rng) = (Self::draw(seed), &mut Pcg64Mcg::seed_from_u64(!seed));
        let is_lock = matches!(case.service, Service::Lock(_));
        let words = ClientUse::ALL
            .into_iter()
            .filter(|it| is_lock || *it <= Cancel);
        case.supports = words.filter(|_| rng.random_bool(0.6)).collect();
        let has_lease = case.service == Service::Lock(HeldUntil::Lease);
        let defects = [
            (Defect::StaysBroken, Reuse, true),
            (Defect::Crashes, Reuse, !is_lock),
            (Defect::SharesOwner, Share, is_lock),
            (Defect::LeaksOnCancel, Cancel, is_lock && !has_lease),
            (Defect::MissesWakeups, Wait, true),
            (Defect::IgnoresReaders, Readers, true),
        ];
        let defects = Vec::from_iter(
            defects
                .into_iter()
                .filter(|it| it.2 && case.supports.has(it.1))
                .map(|it| it.0),
        );
        if case.defect.is_some() && rng.random_bool(0.7) {
            case.defect = defects.choose(rng).copied();
        }
        case.has_faults = rng.random_bool(0.6);
        case
    }

    /// Like [`draw`](Self::draw), with a cluster that an operator works on, and mostly with a defect of that or none.
    pub(crate) fn draw_with_operator(seed: u64) -> Self {
        use Defect::{ActionBreaks, ActionNeverWorks, JoinerReadsEarly, NeverAdds};
        use FaultType::{AddNode, Kill, Partition, RemoveNode, ReplaceNode};
        let (mut case, rng) = (Self::draw(seed), &mut Pcg64Mcg::seed_from_u64(!seed));
        let lock = Service::Lock(HeldUntil::Lease);
        case.service = pick(
            rng,
            &[
                Service::Register,
                Service::Register,
                Service::Set,
                Service::Counter,
                lock,
            ],
        );
        (case.nodes, case.reports_roles) = (3, true);
        case.join = Some(pick(rng, &[JoinOrder::AddFirst, JoinOrder::StartFirst]));
        let defects = [
            Defect::Forgets,
            JoinerReadsEarly,
            NeverAdds,
            ActionNeverWorks,
            ActionBreaks,
        ];
        case.defect = case.defect.map(|_| pick(rng, &defects));
        let listed: [&[FaultType]; 4] = [
            &[],
            &[ReplaceNode],
            &[RemoveNode, Kill],
            &[AddNode, ReplaceNode, Partition],
        ];
        case.faults = pick(rng, &listed).to_vec();
        // The fixed seeds below this keep their meaning.
        if seed > 10_000_000 {
            let delays = [None, Some(1_000), Some(Millis::MAX)];
            case.rejoin_delay =
                pick(rng, &delays).filter(|_| case.join == Some(JoinOrder::StartFirst));
            case.defect =
                (case.defect).map(|defect| pick(rng, &[defect, defect, Defect::ActionForgets]));
        }
        case
    }

    pub(super) fn add_use(&mut self, word: ClientUse) {
        self.supports = self.supports.words().chain([word]).collect();
    }

    /// Sets an option of the workload, whose name may have a dot.
    pub(super) fn set_option(&mut self, name: &str, value: Json) {
        match name.split_once('.') {
            Some((outer, inner)) => self.options.entry(outer).or_insert(Json::Null)[inner] = value,
            None => drop(self.options.insert(name.into(), value)),
        }
    }

    pub(super) fn workload(&self) -> &'static str {
        self.workload.unwrap_or(match self.service {
            Service::Set => "set",
            Service::EventualSet => "convergence",
            Service::Counter => "counter",
            Service::Lock(_) => "mutex",
            Service::Semaphore => "semaphore",
            _ => "register",
        })
    }

    pub(super) fn operations(&self) -> Vec<OperationKind> {
        let queue: &[_] = match self.workload() {
            "lock" => &[OperationKind::Request, OperationKind::Acquire],
            _ => &[],
        };
        [self.service.operations(), queue, self.more_operations].concat()
    }

    /// A correct register with quick elections and `auto`.
    pub(crate) fn draw_cluster_with_action() -> Self {
        Self {
            service: Service::Register,
            defect: None,
            election: 1_500,
            stalls: None,
            recovery: None,
            faults: Vec::new(),
            ..Self::draw_with_operator(0)
        }
    }

    pub(crate) fn draw_cluster_that_never_adds() -> Self {
        Self {
            defect: Some(Defect::NeverAdds),
            ..Self::draw_cluster_with_action()
        }
    }

    /// A correct system that this fault can strike. The suite also has an action.
    pub(crate) fn correct_with(fault: FaultType) -> Self {
        let service = match fault {
            FaultType::Hold => Service::Lock(HeldUntil::Lease),
            _ if fault.reach() == FaultReach::Holders => Service::Lock(HeldUntil::Session),
            _ => Service::Register,
        };
        let listed = if fault == FaultType::Command {
            FaultType::Kill
        } else {
            fault
        };
        Self {
            service,
            faults: vec![listed],
            election: 200,
            startup: 500,
            lease: 500,
            ..Self::draw_cluster_with_action()
        }
    }

    pub(super) fn member_shape(&self) -> Option<MemberShape> {
        self.join.map(|order| MemberShape { group: None, order })
    }

    fn describe_workload(&self) -> Map<String, Json> {
        let mut workload = match self.service {
            Service::Set => json!({ "eventual": false }),
            Service::Lock(held_until) => json!({ "held_until": held_until }),
            Service::Semaphore => json!({ "permits": PERMITS, "queue": false }),
            _ if self.workload() == "custom" => json!({ "operations": {
                "put": { "args": { "key": "$key", "value": "$unique" } },
                "get": { "args": { "key": "$key" }, "read_only": true },
            } }),
            _ => json!({}),
        };
        workload["type"] = json!(self.workload());
        workload["errors"] = json!(if self.forbids_errors {
            "violation"
        } else {
            "gap"
        });
        workload["cross_node_reads"] = json!(self.has_cross_node_reads);
        let mut workload = workload.as_object().unwrap().clone();
        workload.extend(self.options.clone());
        workload.retain(|_, value| !value.is_null());
        workload
    }

    pub(super) fn to_suite(&self) -> Json {
        let workload = self.describe_workload();
        let names = |is_wanted: &dyn Fn(&FaultType) -> bool| {
            Vec::from_iter(
                tribunal_nemesis::ALL
                    .iter()
                    .map(|it| it.name())
                    .filter(|it| is_wanted(&FaultType::of(it))),
            )
        };
        let mut faults = if !self.has_faults {
            json!([])
        } else if self.faults.is_empty() {
            json!([{ "type": "auto", "except": names(&|it| !SIMULATED_FAULTS.contains(it)) }])
        } else {
            json!(names(&|it| self.faults.contains(it)))
        };
        if let (Some(faults), Some(_)) = (faults.as_array_mut(), self.join) {
            faults.push(json!({ "type": "command", "name": "snapshot", "inject": ["snapshot"] }));
        }
        let budget = if self.spares_majority {
            "minority"
        } else {
            "any"
        };
        let mut run = json!({
            "target": "model", "workload": workload, "nemesis": { "faults": faults, "budget": budget },
            "nodes": self.nodes, "seed": self.seed, "rate": 40, "fabric": "proxy",
            "clients": self.clients, "recovery": self.recovery.map(|it| format!("{it}ms")),
        });
        run.as_object_mut().unwrap().extend(self.run.clone());
        run.as_object_mut().unwrap().retain(|_, it| !it.is_null());
        json!({ "suite": "simulation", "runs": [run] })
    }
}
