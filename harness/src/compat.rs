//! Names and paths of earlier releases. Nothing in this workspace uses them.
//!
//! Rust ignores `#[deprecated]` on a re-export, and a type alias cannot stand for a trait, a tuple or
//! unit struct, or the variants of an enum in `use`. So only some names are deprecated.

/// Expands to the earlier names of the calling module, since an alias has to be declared there.
macro_rules! earlier_names {
    (crate) => {
        #[doc(hidden)]
        pub use {
            campaign::{baseline, corpus, known, prove, recorded, replay, shrink, triage},
            judge::{show, streaming as follow},
            run::{
                critical_sections as holds, drive, leftovers, line_journal, logging, messages,
                recorder, stalls as standstill, status,
            },
            suite::{parts, plan, seed, topology},
        };
        #[doc(hidden)]
        #[deprecated = "use `TestOutcome`"]
        pub type Concluded = test::TestOutcome;
    };
    (campaign) => {
        #[doc(hidden)]
        pub mod tally {
            pub use super::rounds::CampaignTotals;
        }
    };
    (explore::adversary) => {
        #[doc(hidden)]
        #[deprecated = "use `AdversaryOutcome`"]
        pub type Undecided = AdversaryOutcome;
    };
    (explore::isolation) => {
        #[doc(hidden)]
        #[deprecated = "use `AnomalyMatrix`"]
        pub type Matrix = AnomalyMatrix;
    };
    (judge) => {
        #[doc(hidden)]
        pub use crate::record as show;
    };
    (judge::child) => {
        #[doc(hidden)]
        pub use crate::record::{history, log, messages, messages_of};
    };
    (run) => {
        #[doc(hidden)]
        pub use crate::cluster;
        #[doc(hidden)]
        pub mod line_journal {
            pub use super::messages::LineJournal;
        }
    };
    (suite) => {
        #[doc(hidden)]
        pub use self::SuiteSource as Source;
        #[doc(hidden)]
        #[deprecated = "use `BuiltInSuite`"]
        pub type BuiltIn = BuiltInSuite;
        #[doc(hidden)]
        pub mod parts {
            pub use super::catalogue::{PlanParts, PlanParts as Parts};
        }
    };
    (suite::catalogue) => {
        #[doc(hidden)]
        pub use self::{
            FaultOptionsCheck as CheckOptions, TargetOptionsCheck as CheckTarget,
            WorkloadOptionsCheck as CheckWorkload,
        };
        #[doc(hidden)]
        #[deprecated = "use `PlanParts`"]
        pub type Parts = PlanParts;
    };
    (suite::plan) => {
        #[doc(hidden)]
        #[deprecated = "use `PublishedAnomaly`"]
        pub type Finding = PublishedAnomaly;
    };
    (suite::profiles) => {
        #[doc(hidden)]
        pub use self::ProfileOption as Setting;
    };
    (test) => {
        #[doc(hidden)]
        pub use self::{OwnPart as Own, WorkloadPart as LoadPart};
        #[doc(hidden)]
        #[deprecated = "use `TestOutcome`"]
        pub type Concluded = TestOutcome;
    };
}

impl crate::cluster::StarvationTracker {
    #[doc(hidden)]
    #[deprecated = "use `measure`"]
    pub fn look(&mut self, now: u64) -> u64 {
        self.measure(now)
    }
}

impl crate::run::critical_sections::CriticalSections {
    #[doc(hidden)]
    #[deprecated = "use `invoked`"]
    pub fn begun(&self, process: u64, operation: &tribunal_results::Operation) {
        self.invoked(process, operation);
    }
}

impl crate::run::recorder::Recorder {
    #[doc(hidden)]
    #[deprecated = "use `subscribe`"]
    pub fn tell(&self, triggers: std::sync::Arc<tribunal_nemesis::schedule::StepTriggers>) {
        self.subscribe(triggers);
    }

    #[doc(hidden)]
    #[deprecated = "use `cluster_state`"]
    pub fn scene(&self) -> std::sync::MutexGuard<'_, crate::run::recorder::ClusterState> {
        self.cluster_state()
    }
}

impl crate::run::stalls::StallMonitor {
    #[doc(hidden)]
    #[deprecated = "use `elapsed_since`"]
    pub fn had(&self, from: u64) -> std::time::Duration {
        self.elapsed_since(from)
    }
}
