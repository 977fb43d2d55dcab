//! What each fault does. Plans and histories store only its name.

/// Whom a fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultReach {
    Nodes,
    /// The nodes or clients at the ends of its links.
    Links,
    /// Clients that hold a lock.
    Holders,
    Anything,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultEffect {
    /// Everything still happens, in order, but later.
    OnlyDelays,
    /// It delays one call after another, without pauses.
    HoldsCalls,
    /// Nodes or clients exit, or are taken out of service.
    StopsVictims,
    /// Its nodes are down until the heal, and it does nothing that their states do not show.
    KeepsNodesDown,
    /// Stored data is lost or corrupted, or cannot be written.
    LosesData,
    /// After the heal, a running node may have no vote.
    ChangesVoters,
    SkewsClocks,
    /// Its links deliver nothing until the heal.
    CutsLinks,
    BreaksConnections,
    /// After the heal, a connection may be dead or in TCP's back-off. The system cannot repair that.
    StrandsConnections,
    /// Messages are dropped, held back, repeated or reordered.
    MisdeliversMessages,
    CorruptsMessages,
}

macro_rules! fault_types {
    ($($variant:ident = $name:literal, $reach:ident, [$($effect:ident),*];)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FaultType {
            $($variant,)*
            /// A user's own fault, or one in an imported history. Like a command, it may do anything.
            Unknown,
        }

        impl FaultType {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            pub fn of(name: &str) -> Self {
                match name { $($name => Self::$variant,)* _ => Self::Unknown }
            }

            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* Self::Unknown => "unknown" }
            }

            pub const fn reach(self) -> FaultReach {
                match self { $(Self::$variant => FaultReach::$reach,)* Self::Unknown => FaultReach::Anything }
            }

            /// Whether the fault can have this effect, with some of its options. Nothing is known of a command.
            pub fn has(self, effect: FaultEffect) -> bool {
                match self { $(Self::$variant => [$(FaultEffect::$effect),*].contains(&effect),)* Self::Unknown => false }
            }
        }
    };
}

fault_types! {
    Kill = "kill", Nodes, [StopsVictims, KeepsNodesDown];
    KillStarting = "kill-starting", Nodes, [StopsVictims];
    Terminate = "terminate", Nodes, [StopsVictims, KeepsNodesDown];
    Restart = "restart", Nodes, [StopsVictims];
    Upgrade = "upgrade", Nodes, [StopsVictims];
    CrashPoint = "crash-point", Nodes, [StopsVictims];
    Pause = "pause", Nodes, [OnlyDelays, KeepsNodesDown];
    SlowCpu = "slow-cpu", Nodes, [OnlyDelays];
    SlowFsync = "slow-fsync", Nodes, [OnlyDelays];
    HoldFileCall = "hold-file-call", Nodes, [OnlyDelays, HoldsCalls];
    PowerFailure = "power-failure", Nodes, [StopsVictims, LosesData];
    LoseUnsynced = "lose-unsynced", Nodes, [StopsVictims, LosesData];
    DiskFull = "disk-full", Nodes, [LosesData];
    DiskError = "disk-error", Nodes, [LosesData];
    Wipe = "wipe", Nodes, [StopsVictims, LosesData, ChangesVoters];
    Tear = "tear", Nodes, [StopsVictims, LosesData, ChangesVoters];
    Truncate = "truncate", Nodes, [StopsVictims, LosesData, ChangesVoters];
    BitFlip = "bit-flip", Nodes, [StopsVictims, LosesData, ChangesVoters];
    AddNode = "add-node", Nodes, [ChangesVoters];
    RemoveNode = "remove-node", Nodes, [StopsVictims, ChangesVoters];
    ReplaceNode = "replace-node", Nodes, [StopsVictims, ChangesVoters];
    ClockJump = "clock-jump", Nodes, [SkewsClocks];
    ClockDrift = "clock-drift", Nodes, [SkewsClocks];
    ClockStrobe = "clock-strobe", Nodes, [SkewsClocks];
    Partition = "partition", Links, [CutsLinks, BreaksConnections, StrandsConnections];
    Delay = "delay", Links, [OnlyDelays];
    Throttle = "throttle", Links, [OnlyDelays];
    Stall = "stall", Links, [OnlyDelays];
    HoldRequest = "hold-request", Links, [OnlyDelays, HoldsCalls];
    Refuse = "refuse", Links, [BreaksConnections];
    Reset = "reset", Links, [BreaksConnections];
    LoseReply = "lose-reply", Links, [BreaksConnections, MisdeliversMessages];
    HalfOpen = "half-open", Links, [BreaksConnections, StrandsConnections];
    SlowClose = "slow-close", Links, [BreaksConnections, StrandsConnections];
    Overtake = "overtake", Links, [MisdeliversMessages];
    Omission = "omission", Links, [MisdeliversMessages];
    Duplication = "duplication", Links, [MisdeliversMessages];
    Reordering = "reordering", Links, [MisdeliversMessages];
    Corruption = "corruption", Links, [CorruptsMessages];
    PacketLoss = "packet-loss", Links, [MisdeliversMessages, StrandsConnections];
    PacketDuplication = "packet-duplication", Links, [MisdeliversMessages];
    PacketReordering = "packet-reordering", Links, [MisdeliversMessages];
    PacketCorruption = "packet-corruption", Links, [CorruptsMessages, StrandsConnections];
    Hold = "hold", Holders, [OnlyDelays];
    PauseHolder = "pause-holder", Holders, [OnlyDelays];
    KillHolder = "kill-holder", Holders, [StopsVictims];
    PartitionHolder = "partition-holder", Holders, [BreaksConnections, StrandsConnections];
    Command = "command", Anything, [];
}

impl FaultType {
    /// Whether it can explain an answer that is truncated or garbled.
    pub fn can_damage_answers(self) -> bool {
        !self.has(FaultEffect::OnlyDelays) && !self.has(FaultEffect::SkewsClocks)
    }
}
