//! What clients ask, and which checkers judge the answers.
//!
//! | module | what it holds |
//! |---|---|
//! | [`workload`] | what a workload is |
//! | [`choice`] | which workload fits a system |
//! | [`generator`] | operations as pure values, and how to combine them |
//! | [`read_back`] | the reads of all written objects, with which a run ends |
//! | the others | workloads, grouped as their checkers are |
//!
//! A [`Workload`] does no I/O: it is a [`Generator`] of operations and a list of checkers. A new one
//! is one file in the folder of its kind, with its `mod` line there, and one row in [`ALL`].
#![forbid(unsafe_code)]

#[macro_use]
mod compat;

pub mod choice;
pub mod collections;
pub mod consistency;
pub mod echo;
pub mod generator;
pub mod locks;
pub mod read_back;
pub mod register;
pub mod test_template;
pub mod transactions;
pub mod workload;

pub use choice::{CHOICES, Choice};
pub use generator::{
    ClientThreads, Completion, Generator, GeneratorContext, GeneratorPath, Offer, Proposal,
};
pub use tribunal_checkers::run::read_back::ReadBackGoal;
pub use workload::{
    ObjectNames, SystemFacts, Workload, WorkloadContext, WorkloadGenerators, node_of,
};

earlier_names!(crate);

/// Every workload.
pub static ALL: &[&dyn Workload] = &[
    &lock::LOCK,
    &lock::MUTEX,
    &lock::FENCED_MUTEX,
    &semaphore::SemaphoreWorkload,
    &cache::CacheWorkload,
    &register::RegisterWorkload,
    &set::SetWorkload,
    &counter::CounterWorkload,
    &unique_ids::UniqueIdsWorkload,
    &causal::CausalWorkload,
    &convergence::ConvergenceWorkload,
    &list_append::ListAppendWorkload,
    &rw_register::RwRegisterWorkload,
    &transactions::phantoms::PhantomsWorkload,
    &bank::BankWorkload,
    &echo::EchoWorkload,
    &log::LogWorkload,
    &test_template::TestTemplateWorkload,
];

/// Finds a workload by its name.
pub fn find(name: &str) -> Option<&'static dyn Workload> {
    ALL.iter().copied().find(|workload| workload.name() == name)
}
