//! Workloads: the operations that clients invoke, and the checkers that judge the results.
//!
//! | module | what it holds |
//! |---|---|
//! | [`workload`] | the `Workload` trait |
//! | [`choice`] | which workload fits a system |
//! | [`generator`] | generators of operations, and their combinators |
//! | `shape` | hot keys, idle keys and deletes |
//! | the others | workloads, grouped like their checkers |
//!
//! A [`Workload`] does no I/O: it is a [`Generator`] of operations and a list of checkers. To add a
//! workload, put a file in the folder of its kind, declare its `mod` there, and add a row to
//! [`ALL`].
#![forbid(unsafe_code)]

pub mod choice;
pub mod collections;
pub mod consistency;
pub mod custom;
pub mod echo;
pub mod generator;
pub mod locks;
pub mod register;
mod resource;
mod shape;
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
#[doc(hidden)]
pub use workload::{Variation, VariationContext};

/// Every workload.
pub static ALL: &[&dyn Workload] = &[
    &locks::lock::LOCK,
    &locks::lock::MUTEX,
    &locks::lock::FENCED_MUTEX,
    &locks::semaphore::SemaphoreWorkload,
    &collections::cache::CacheWorkload,
    &register::RegisterWorkload,
    &collections::set::SetWorkload,
    &collections::counter::CounterWorkload,
    &collections::unique_ids::UniqueIdsWorkload,
    &consistency::causal::CausalWorkload,
    &consistency::convergence::ConvergenceWorkload,
    &transactions::list_append::ListAppendWorkload,
    &transactions::rw_register::RwRegisterWorkload,
    &transactions::phantoms::PhantomsWorkload,
    &transactions::bank::BankWorkload,
    &echo::EchoWorkload,
    &collections::log::LogWorkload,
    &collections::queue::QueueWorkload,
    &collections::watch::WatchWorkload,
    &test_template::TestTemplateWorkload,
    &resource::ResourceWorkload,
    &custom::CustomWorkload,
];

/// Finds a workload by its name.
pub fn find(name: &str) -> Option<&'static dyn Workload> {
    ALL.iter().copied().find(|workload| workload.name() == name)
}
