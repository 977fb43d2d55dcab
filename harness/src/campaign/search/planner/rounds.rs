//! The tables of rounds, and the steps of one round.
//!
//! ```text
//! it serves → coarse fault → it reacts → precise fault → heal → it serves again
//! ```
//!
//! The coarse fault provokes what the warm-up does not show: an election while it lasts, and a catch-up
//! when it ends. The precise one strikes at a [`Trigger`].

use std::time::Duration;

use tribunal_nemesis::schedule::EventSource::{FileCall, Operation, Receives, Sends};
use tribunal_nemesis::schedule::{EventRole, FaultPlan, ScheduleStep, StepEvent, SystemState};
use tribunal_results::history::fault_type::FaultType::{
    self, Kill, KillHolder, LoseUnsynced, Partition, PartitionHolder, Pause, PauseHolder,
};

use self::Aim::{All, Anywhere, Connections, Dependency, Holder, Leader, OneNode};
use self::Theme::{CatchUps, Failovers, Retries, Slowdowns, Strikes};
use super::trigger::Trigger::{
    self, CatchUp, CaughtUp, Clock, CutOff, NewLeader, RareMessage, RareUpdate, Replaced, Restart,
    Returned, Work,
};
use crate::suite::reactions::{in_millis, step};

/// The victim of a coarse fault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    /// Any nodes or links, briefly.
    Anywhere,
    /// Until it is replaced.
    Leader,
    /// A client, until another one gets its lock.
    Holder,
    /// For long enough that it falls behind.
    OneNode,
    /// For an instant, while writes are being acknowledged.
    All,
    /// A group that another one needs, for longer than that is likely to retry.
    Dependency,
    /// All connections between nodes, for an instant.
    Connections,
}

/// What the rounds of a run have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Theme {
    /// Two faults meet, among slowdowns and actions.
    Strikes,
    /// A node falls so far behind that it needs a snapshot, and is struck as it catches up.
    CatchUps,
    /// The next leader lets a lease run out, while the deposed one may still renew it.
    Failovers,
    /// Connections break while slow links keep requests in flight, whose senders then retry.
    Retries,
    /// Slowdowns alone.
    Slowdowns,
}

/// The rounds whose faults are drawn, with their weights without and with a leader.
pub(super) const DRAWN_ROUNDS: [(Theme, Aim, Option<Trigger>, [u8; 2]); 18] = [
    (Strikes, Anywhere, Some(Clock), [3, 3]),
    (Strikes, Leader, Some(CutOff), [0, 1]),
    (Strikes, Anywhere, Some(Work(Operation)), [1, 1]),
    (Strikes, Anywhere, Some(Work(FileCall)), [1, 1]),
    (Strikes, Anywhere, Some(Restart), [1, 1]),
    (Strikes, OneNode, Some(CatchUp(Receives)), [1, 2]),
    (Strikes, OneNode, Some(CatchUp(FileCall)), [1, 2]),
    (Strikes, Leader, Some(RareMessage(Sends)), [0, 1]),
    (Strikes, Leader, Some(RareMessage(Receives)), [0, 1]),
    (Strikes, Leader, Some(RareUpdate), [0, 1]),
    (Strikes, Leader, Some(NewLeader(false)), [0, 1]),
    (Strikes, Leader, Some(NewLeader(true)), [0, 1]),
    (CatchUps, OneNode, Some(CatchUp(Receives)), [1, 1]),
    (CatchUps, OneNode, Some(CatchUp(FileCall)), [1, 1]),
    (CatchUps, OneNode, Some(CaughtUp), [2, 2]),
    (Failovers, Leader, None, [1, 1]),
    (Retries, Connections, None, [1, 1]),
    (Slowdowns, Anywhere, None, [1, 1]),
];

/// When a system gets a fixed round. A slow one gets all of them in turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// Among its first runs.
    First,
    /// Once its reaction is known, with calls that outlast it.
    LongCalls,
    IfSlow,
}

#[derive(Clone, Copy)]
pub(super) struct FixedRound {
    /// The first of these that the suite allows is the coarse fault.
    pub(super) faults: &'static [FaultType],
    pub(super) aim: Aim,
    /// When a kill follows, if one does.
    pub(super) trigger: Option<Trigger>,
    pub(super) turn: Turn,
}

impl FixedRound {
    const fn new(
        faults: &'static [FaultType],
        aim: Aim,
        trigger: Option<Trigger>,
        turn: Turn,
    ) -> Self {
        Self {
            faults,
            aim,
            trigger,
            turn,
        }
    }

    pub(super) fn is_plain_failover(self) -> bool {
        self.aim == Leader && self.trigger.is_none() && self.turn != Turn::LongCalls
    }
}

/// The rounds that measure the timers of a system.
pub(super) const FIXED_ROUNDS: [FixedRound; 11] = [
    FixedRound::new(&[PartitionHolder], Holder, None, Turn::First),
    FixedRound::new(&[Partition], Leader, None, Turn::First),
    FixedRound::new(&[PauseHolder], Holder, None, Turn::First),
    FixedRound::new(&[KillHolder], Holder, None, Turn::First),
    FixedRound::new(&[LoseUnsynced, Kill], All, None, Turn::First),
    FixedRound::new(&[Kill, Pause], Dependency, None, Turn::First),
    FixedRound::new(&[Kill], Leader, None, Turn::First),
    FixedRound::new(&[Partition], Leader, None, Turn::LongCalls),
    FixedRound::new(&[Pause], Leader, None, Turn::IfSlow),
    FixedRound::new(&[Partition], Leader, Some(Replaced), Turn::IfSlow),
    FixedRound::new(&[Partition], Leader, Some(Returned), Turn::IfSlow),
];

/// A round with its faults.
#[derive(Default)]
pub(super) struct Round {
    pub(super) coarse: Option<FaultPlan>,
    /// How long the coarse fault may wait for a failover, if it does.
    pub(super) patience: Option<Duration>,
    /// How long it lasts from then on.
    pub(super) hold: Duration,
    /// With its hold.
    pub(super) precise: Option<(Trigger, FaultPlan, Duration)>,
}

impl Round {
    pub(super) fn into_steps(mut self, at: Duration) -> impl Iterator<Item = ScheduleStep> {
        if let Some((fault, limit)) = self.coarse.as_mut().zip(self.patience) {
            let failover = StepEvent::reaching(SystemState::FailsOver, Some(in_millis(limit)));
            fault.set_event(EventRole::Until, &failover);
        }
        let precise = (self.precise)
            .map(|(trigger, fault, hold)| step(fault, trigger.start_time(at, self.hold), hold));
        let coarse = self.coarse.map(|fault| step(fault, at, self.hold));
        coarse.into_iter().chain(precise)
    }
}
