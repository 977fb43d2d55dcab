//! Names and paths of earlier releases. Nothing in this workspace uses them.
//!
//! Rust ignores `#[deprecated]` on a re-export, and a type alias cannot stand for a trait, a tuple or
//! unit struct, or the variants of an enum in `use`. So only some names are deprecated.

/// Expands to the earlier names of the calling module, since an alias has to be declared there.
macro_rules! earlier_names {
    (crate) => {
        #[doc(hidden)]
        pub use {
            collections::{cache, counter, log, set, unique_ids},
            consistency::{causal, convergence},
            generator::GeneratorPath as Route,
            locks::{fenced_mutex, lock, mutex, semaphore},
            transactions::{bank, list_append, rw_register},
        };
        #[doc(hidden)]
        #[deprecated = "use `ClientThreads`"]
        pub type Threads = generator::ClientThreads;
        #[doc(hidden)]
        #[deprecated = "use `GeneratorContext`"]
        pub type View<'a> = generator::GeneratorContext<'a>;
        #[doc(hidden)]
        #[deprecated = "use `WorkloadContext`"]
        pub type Setting = workload::WorkloadContext;
        #[doc(hidden)]
        #[deprecated = "use `WorkloadGenerators`"]
        pub type Program = workload::WorkloadGenerators;
    };
    (collections::cache) => {
        #[doc(hidden)]
        pub use self::CacheWorkload as Cache;
    };
    (collections::counter) => {
        #[doc(hidden)]
        pub use self::CounterWorkload as Counter;
    };
    (collections::log) => {
        #[doc(hidden)]
        pub use self::LogWorkload as Log;
    };
    (collections::set) => {
        #[doc(hidden)]
        pub use self::SetWorkload as Set;
    };
    (collections::unique_ids) => {
        #[doc(hidden)]
        pub use self::UniqueIdsWorkload as UniqueIds;
    };
    (consistency::causal) => {
        #[doc(hidden)]
        pub use self::CausalWorkload as Causal;
    };
    (consistency::convergence) => {
        #[doc(hidden)]
        pub use self::ConvergenceWorkload as Convergence;
    };
    (echo) => {
        #[doc(hidden)]
        pub use self::EchoWorkload as Echo;
    };
    (generator) => {
        #[doc(hidden)]
        pub use self::{GeneratorPath as Route, LazyGenerator as Deferred, StartDelay as Rest};
        #[doc(hidden)]
        #[deprecated = "use `ClientThreads`"]
        pub type Threads = ClientThreads;
        #[doc(hidden)]
        #[deprecated = "use `GeneratorContext`"]
        pub type View<'a> = GeneratorContext<'a>;
        #[doc(hidden)]
        #[deprecated = "use `KeyAssignment`"]
        pub type KeyTurn = KeyAssignment;
        #[doc(hidden)]
        #[deprecated = "use `TurnRng`"]
        pub type Chance = TurnRng;
    };
    (generator::simulate) => {
        #[doc(hidden)]
        pub use self::{SimulatedSystem as System, SimulationOutcome as End};
        #[doc(hidden)]
        #[deprecated = "use `SimulatedOperation`"]
        pub type Step = SimulatedOperation;
        #[doc(hidden)]
        #[deprecated = "use `SimulatedRequest`"]
        pub type Asked = SimulatedRequest;
        #[doc(hidden)]
        #[deprecated = "use `SimulationTrace`"]
        pub type Trace = SimulationTrace;
    };
    (locks) => {
        #[doc(hidden)]
        pub use self::{lock as fenced_mutex, lock as mutex};
    };
    (locks::lock) => {
        #[doc(hidden)]
        #[deprecated = "use `LockWorkload`"]
        pub type Lock = LockWorkload;
    };
    (locks::semaphore) => {
        #[doc(hidden)]
        pub use self::SemaphoreWorkload as Semaphore;
    };
    (register) => {
        #[doc(hidden)]
        pub use self::RegisterWorkload as Register;
    };
    (transactions::bank) => {
        #[doc(hidden)]
        pub use self::BankWorkload as Bank;
    };
    (transactions::list_append) => {
        #[doc(hidden)]
        pub use self::ListAppendWorkload as ListAppend;
    };
    (transactions::rw_register) => {
        #[doc(hidden)]
        pub use self::RwRegisterWorkload as RwRegister;
    };
    (workload) => {
        #[doc(hidden)]
        #[deprecated = "use `WorkloadContext`"]
        pub type Setting = WorkloadContext;
        #[doc(hidden)]
        #[deprecated = "use `WorkloadGenerators`"]
        pub type Program = WorkloadGenerators;
    };
}
