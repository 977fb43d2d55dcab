//! How a fault describes itself to `nemesis: auto` and to a search.

/// What a fault does to the system. This decides which faults a search combines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultClass {
    /// Nodes keep working, only more slowly.
    Slowdown,
    /// Nodes or links do not work for a while.
    Outage,
    /// Nodes restart, and keep what they have made durable.
    Crash,
    /// Data is lost or corrupted, or the program is replaced. The system must recover in between.
    Damage,
    /// Clients pause, for a time that the fault chooses.
    ClientPause,
}

/// The options by which a fault selects its victims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultScope {
    /// It harms its `nodes`.
    Nodes,
    /// It harms the disks of its `nodes`, which must therefore not share a directory.
    Disks,
    /// It harms its `links`, or those of its `nodes` in a `direction`.
    Links,
    /// It separates nodes by a `shape`, in a `direction`.
    Cut,
    /// It finds the messages between replicas by itself.
    Messages,
    /// It finds connections or members by itself.
    Cluster,
    /// It acts on clients, or outside of Tribunal.
    External,
}

/// When a system must tolerate a fault with its default options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTolerance {
    /// Every system must, unless its target lists the faults that it tolerates. That list must then
    /// have the fault, or the one named here, of which it is a special case.
    Expected(&'static str),
    /// Only if its target lists the fault. Holds the reason.
    Declared(&'static str),
    /// Only if the suite lists the fault. Holds the reason.
    OnRequest(&'static str),
}

/// The values that a search draws for an option.
#[derive(Clone, Copy, Debug)]
pub enum FaultParameter {
    /// A delay under which the system can still work.
    Latency,
    /// A range of such delays.
    LatencyRange,
    /// A range of delays that may exceed the system's timeouts and leases, up to this limit.
    TimeoutRange(std::time::Duration),
    Probability,
    Bandwidth,
    OneOf(&'static [&'static str]),
}

/// How often a search chooses a fault, relative to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultPriority {
    /// A variant of another fault.
    Low = 1,
    Medium = 4,
    /// A fault that subsumes others.
    High = 12,
}

#[derive(Clone, Copy, Debug)]
pub struct FaultProfile {
    pub class: FaultClass,
    pub scope: FaultScope,
    pub tolerance: FaultTolerance,
    pub priority: FaultPriority,
    /// The options that a search may draw, by name.
    pub parameters: &'static [(&'static str, FaultParameter)],
}

impl FaultProfile {
    /// For a fault that does not describe itself.
    pub const UNKNOWN: Self = Self::new(
        FaultClass::Damage,
        FaultScope::External,
        FaultTolerance::OnRequest("it is not built in"),
    );
    pub(crate) const CRASH: Self = Self::new(
        FaultClass::Crash,
        FaultScope::Nodes,
        FaultTolerance::Expected("kill"),
    );
    pub(crate) const POWER_LOSS: Self = Self::new(
        FaultClass::Crash,
        FaultScope::Disks,
        FaultTolerance::Expected("power-failure"),
    );
    pub(crate) const DATA_DAMAGE: Self = Self::new(
        FaultClass::Damage,
        FaultScope::Disks,
        FaultTolerance::OnRequest("it destroys or corrupts data"),
    );
    /// A node that exits on a disk error is restarted. But one that turns read-only would be reported,
    /// and so would one that panics with its own words for the error.
    pub(crate) const DISK_ERROR: Self = Self::new(
        FaultClass::Damage,
        FaultScope::Disks,
        FaultTolerance::Declared("a correct store may need an operator after a disk error"),
    );

    pub(crate) const fn new(
        class: FaultClass,
        scope: FaultScope,
        tolerance: FaultTolerance,
    ) -> Self {
        Self {
            class,
            scope,
            tolerance,
            priority: FaultPriority::Low,
            parameters: &[],
        }
    }

    /// A slowdown that is a special case of the fault `general`.
    pub(crate) const fn slowdown(scope: FaultScope, general: &'static str) -> Self {
        Self::new(
            FaultClass::Slowdown,
            scope,
            FaultTolerance::Expected(general),
        )
    }

    /// An outage that is a special case of the fault `general`.
    pub(crate) const fn outage(scope: FaultScope, general: &'static str) -> Self {
        Self::new(FaultClass::Outage, scope, FaultTolerance::Expected(general))
    }

    pub(crate) const fn with_priority(self, priority: FaultPriority) -> Self {
        Self { priority, ..self }
    }

    pub(crate) const fn with_parameters(
        self,
        parameters: &'static [(&'static str, FaultParameter)],
    ) -> Self {
        Self { parameters, ..self }
    }

    /// Whether the fault acts on the traffic between nodes.
    pub const fn strikes_links(&self) -> bool {
        matches!(
            self.scope,
            FaultScope::Links | FaultScope::Cut | FaultScope::Messages
        )
    }

    /// Whether the fault harms the nodes that its option `nodes` selects.
    pub const fn strikes_nodes(&self) -> bool {
        matches!(self.scope, FaultScope::Nodes | FaultScope::Disks)
    }
}
