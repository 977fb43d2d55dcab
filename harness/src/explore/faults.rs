//! The faults of a schedule.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use tribunal_results::Nanos;
use tribunal_targets::node::MILLISECOND;

/// How long a node is down after a crash, or a connection after a reset.
pub(super) const DOWNTIME: Nanos = 60 * MILLISECOND;

/// The faults that affect single messages. They are injected only if the target claims to tolerate
/// them.
pub const MESSAGE_FAULTS: [&str; 3] = ["omission", "duplication", "reordering"];

/// The exclusive upper bound on the number of faults in a schedule.
const FAULTS_MAX: usize = 10;
/// Each message fault that is enabled in a schedule affects one in this many messages, on average.
const MESSAGES_PER_FAULT: u32 = 20;

/// A single fault. Nodes are given by their index.
#[derive(Clone, Copy, Debug)]
pub(super) enum SimulatedFault {
    /// The node crashes between two effects (log writes or sent messages), and restarts after the
    /// duration `down`.
    Crash {
        node: usize,
        down: Nanos,
    },
    Pause {
        node: usize,
        until: Nanos,
    },
    /// Messages from `from` to `to` are delayed until the time `until`.
    Hold {
        from: usize,
        to: usize,
        until: Nanos,
    },
    /// Messages between the node and all other nodes are delayed. Clients are not affected.
    Isolate {
        node: usize,
        until: Nanos,
    },
    /// The connection breaks.
    Reset {
        from: usize,
        to: usize,
    },
    /// Node `via` is asked to add `node` to the cluster, or to remove it.
    ChangeMembers {
        via: usize,
        node: usize,
        add: bool,
    },
    /// The adversary isolates the node, and reconnects the node that it isolated before.
    Disconnect {
        node: usize,
    },
    Reconnect {
        node: usize,
    },
    /// The adversary partitions two nodes from each other, in both directions.
    CutLink {
        node: usize,
        other: usize,
    },
    HealLink {
        node: usize,
        other: usize,
    },
}

/// The name of the fault that isolates a node. Only used if [`super::Case::isolates`] is set.
pub(super) const ISOLATE: &str = "isolate";

const KIND_WEIGHTS: [(&str, usize); 7] = [
    ("kill", 2),
    ("pause", 1),
    ("delay", 1),
    ("reset", 1),
    (ISOLATE, 1),
    ("add-node", 1),
    ("remove-node", 1),
];

pub(super) fn random_schedule(
    rng: &mut Pcg64Mcg,
    allowed_kinds: &[&str],
    node_count: usize,
    duration: Nanos,
) -> Vec<(Nanos, SimulatedFault)> {
    let kinds = KIND_WEIGHTS
        .iter()
        .filter(|(kind, _)| allowed_kinds.contains(kind));
    let weighted_kinds: Vec<&str> = kinds
        .flat_map(|(kind, weight)| vec![*kind; *weight])
        .collect();
    if weighted_kinds.is_empty() {
        return Vec::new();
    }
    let count = rng.random_range(0..FAULTS_MAX);
    (0..count)
        .map(|_| {
            let kind = weighted_kinds[rng.random_range(0..weighted_kinds.len())];
            random_fault(rng, kind, node_count, duration)
        })
        .collect()
}

fn random_fault(
    rng: &mut Pcg64Mcg,
    kind: &str,
    node_count: usize,
    duration: Nanos,
) -> (Nanos, SimulatedFault) {
    let at = rng.random_range(duration / 30..duration);
    let until = at + rng.random_range(20..400) * MILLISECOND;
    let from = rng.random_range(0..node_count);
    let to = (from + rng.random_range(1..node_count.max(2))) % node_count;
    // Half of the faults target the first node, which often has a special role such as the primary.
    let node = from * usize::from(rng.random::<bool>());
    let fault = match kind {
        "kill" => SimulatedFault::Crash {
            node,
            down: DOWNTIME,
        },
        "pause" => SimulatedFault::Pause { node, until },
        "delay" => SimulatedFault::Hold { from, to, until },
        ISOLATE => SimulatedFault::Isolate { node, until },
        "add-node" | "remove-node" => SimulatedFault::ChangeMembers {
            via: from,
            node: to,
            add: kind == "add-node",
        },
        _ => SimulatedFault::Reset { from, to },
    };
    (at, fault)
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MessageFaults {
    omission: bool,
    duplication: bool,
    reordering: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct MessageDelivery {
    /// How many copies of the message arrive: 0 if it is dropped, 2 if it is duplicated.
    pub(super) copies: usize,
    /// Whether it may be reordered.
    pub(super) may_reorder: bool,
}

impl MessageDelivery {
    /// Exactly once, and in order.
    pub(super) const RELIABLE: Self = Self {
        copies: 1,
        may_reorder: false,
    };
}

impl MessageFaults {
    pub(super) fn random(rng: &mut Pcg64Mcg, allowed: &[&str]) -> Self {
        let [omission, duplication, reordering] =
            MESSAGE_FAULTS.map(|fault| allowed.contains(&fault) && rng.random::<bool>());
        Self {
            omission,
            duplication,
            reordering,
        }
    }

    pub(super) fn sample_delivery(self, rng: &mut Pcg64Mcg) -> MessageDelivery {
        let mut occurs = |fault: bool| fault && rng.random_range(0..MESSAGES_PER_FAULT) == 0;
        let copies = match (occurs(self.omission), occurs(self.duplication)) {
            (true, _) => 0,
            (false, doubled) => 1 + usize::from(doubled),
        };
        MessageDelivery {
            copies,
            may_reorder: self.reordering,
        }
    }
}
