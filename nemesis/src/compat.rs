//! Names and paths of earlier releases. Nothing in this workspace uses them.
//!
//! Rust ignores `#[deprecated]` on a re-export, and a type alias cannot stand for a trait, a tuple or
//! unit struct, or the variants of an enum in `use`. So only some names are deprecated.

/// Expands to the earlier names of the calling module, since an alias has to be declared there.
macro_rules! earlier_names {
    (crate) => {
        #[doc(hidden)]
        pub use {
            compat::root::*,
            context as field,
            fault::{FaultRequirement as Need, InjectionOutcome as Injected},
            rng as chance,
        };
        #[doc(hidden)]
        #[deprecated = "use `HealOutcome`"]
        pub type Healed = fault::HealOutcome;
        #[doc(hidden)]
        #[deprecated = "use `FaultContext`"]
        pub type Field = context::FaultContext;
    };
    (fabric) => {
        #[doc(hidden)]
        pub use self::{DelayDistribution as Distribution, FabricKind as Kind};
        #[doc(hidden)]
        #[deprecated = "use `FabricOptions`"]
        pub type Nature = control::FabricOptions;
        #[doc(hidden)]
        #[deprecated = "use `CorruptionKinds`"]
        pub type Lies = CorruptionKinds;
        #[doc(hidden)]
        #[deprecated = "use `DelayRule`"]
        pub type Delay = DelayRule;
        #[doc(hidden)]
        #[deprecated = "use `LinkRule`"]
        pub type Rule = LinkRule;
        #[doc(hidden)]
        #[deprecated = "use `MessageRule`"]
        pub type Messages = MessageRule;
        #[doc(hidden)]
        #[deprecated = "use `PacketRule`"]
        pub type Packets = PacketRule;
        #[doc(hidden)]
        #[deprecated = "use `StallRule`"]
        pub type Stall = StallRule;
        #[doc(hidden)]
        #[deprecated = "use `TapSetup`"]
        pub type Listener = TapSetup;
    };
    (fabric::switch) => {
        #[doc(hidden)]
        pub use self::{NetworkNamespace as Namespace, PrivateNetwork as Private};
        #[doc(hidden)]
        #[deprecated = "use `NodeNetwork`"]
        pub type Home = NodeNetwork;
    };
    (fabric::switch::absent) => {
        #[doc(hidden)]
        pub use self::{NetworkNamespace as Namespace, PrivateNetwork as Private};
        #[doc(hidden)]
        #[deprecated = "use `NodeNetwork`"]
        pub type Home = NodeNetwork;
    };
    (fault) => {
        #[doc(hidden)]
        pub use self::{
            FaultRequirement as Need, InjectionChooser as Choose, InjectionOutcome as Injected,
        };
        #[doc(hidden)]
        #[deprecated = "use `HealOutcome`"]
        pub type Healed = HealOutcome;
    };
    (faults) => {
        #[doc(hidden)]
        pub mod options {
            pub use super::NoOptions;
        }
    };
    (faults::disk) => {
        #[doc(hidden)]
        pub mod damage {
            pub use super::bit_flip::{files, flip, matches};
        }
    };
    (faults::members) => {
        #[doc(hidden)]
        pub use super::{members as add_node, members as remove_node, members as replace_node};
    };
    (faults::network) => {
        #[doc(hidden)]
        pub use self::{
            packets as packet_corruption, packets as packet_duplication, packets as packet_loss,
            packets as packet_reordering,
        };
    };
    (context) => {
        #[doc(hidden)]
        pub use self::{FaultTasks as Tasks, NodeResults as Answers, query_roles as ask};
        #[doc(hidden)]
        #[deprecated = "use `ClusterRoles`"]
        pub type Roles = ClusterRoles;
        #[doc(hidden)]
        #[deprecated = "use `FaultContext`"]
        pub type Field = FaultContext;
        #[doc(hidden)]
        pub mod clients {
            pub use super::{ClientPause, Clients, LockHolder};
        }
    };
}

/// Modules that were at the root of the crate.
pub(crate) mod root {
    pub use crate::context::clients as client;
    pub use crate::faults::clients::hold;
    pub use crate::faults::clock::{clock_drift, clock_jump, clock_strobe};
    pub use crate::faults::disk::{
        bit_flip, disk_error, disk_full, lose_unsynced, slow_fsync, tear, truncate, wipe,
    };
    pub use crate::faults::members::{add_node, remove_node, replace_node};
    pub use crate::faults::network::{
        corruption, delay, duplication, half_open, omission, packet_corruption, packet_duplication,
        packet_loss, packet_reordering, partition, refuse, reordering, reset, slow_close, stall,
        throttle,
    };
    pub use crate::faults::process::{kill, kill_starting, pause, restart, terminate};
    pub use crate::faults::{members, network};

    /// See [`crate::faults::aim`] and [`crate::context`].
    pub mod aim {
        pub use crate::context::{ClusterRoles, ask};
        pub use crate::faults::aim::*;
    }

    /// See [`crate::context::disk`] and [`crate::faults::disk`].
    pub mod disk {
        pub use crate::context::disk::*;
        pub use crate::faults::disk::{DiskFault, damage};
    }

    /// See [`crate::faults::process`] and [`crate::context`].
    pub mod process {
        pub use crate::context::{NodeResults, on_each, revive};
        pub use crate::faults::disk::files;
        pub use crate::faults::process::*;
    }

    /// See [`crate::context::clocks`] and [`crate::faults::clock`].
    pub mod skew {
        pub use crate::context::clocks::*;
        pub use crate::faults::clock::{ClockFault, ClockFaultWrapper};
    }
}

impl crate::fabric::Fabric {
    #[doc(hidden)]
    #[deprecated = "use `clear_of`"]
    pub fn lift(&self, by: &str, from: &str, to: &str) {
        self.clear_of(by, from, to);
    }
}

impl crate::context::FaultContext {
    #[doc(hidden)]
    #[deprecated = "use `with_current_roles`"]
    pub async fn look(&self) -> Self {
        self.with_current_roles().await
    }
}

impl crate::context::FaultTasks {
    #[doc(hidden)]
    #[deprecated = "use `pending_heals`"]
    pub fn debts(&self) -> Vec<crate::context::HealDebt> {
        self.pending_heals()
    }
}

impl crate::faults::process::AffectedNode {
    #[doc(hidden)]
    #[deprecated = "use `reported_version`"]
    pub async fn told_version(&self) -> Option<String> {
        self.reported_version().await
    }
}

impl crate::schedule::StepTriggers {
    #[doc(hidden)]
    #[deprecated = "use `observe`"]
    pub fn saw(&self, event: &crate::schedule::TriggerEvent<'_>) {
        self.observe(event);
    }
}
