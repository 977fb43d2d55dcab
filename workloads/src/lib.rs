//! Workloads: the operations that clients invoke, and the checkers that judge the results.
//!
//! A [`Workload`] does no I/O: it is a [`Generator`] of operations and a list of checkers.

// | module | what it holds |
// |---|---|
// | `workload` | the `Workload` trait |
// | `choice` | which workload fits a system |
// | `generator` | generators of operations, and their combinators |
// | `shape` | hot keys, idle keys and deletes |
// | `option_checks` | checks of options that several workloads share |
// | the others | workloads, grouped like their checkers |
//
// To add a workload, put a file in the folder of its kind, declare its `mod` there, and add a row to
// `ALL`.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod choice;
#[doc(hidden)]
pub mod collections;
#[doc(hidden)]
pub mod consistency;
#[doc(hidden)]
pub mod custom;
#[doc(hidden)]
pub mod echo;
pub mod generator;
#[doc(hidden)]
pub mod locks;
mod option_checks;
#[doc(hidden)]
pub mod register;
mod resource;
mod shape;
#[doc(hidden)]
pub mod test_template;
#[doc(hidden)]
pub mod transactions;
#[doc(hidden)]
pub mod workload;

pub use generator::{
    ClientThreads, Completion, Generator, GeneratorContext, GeneratorPath, Offer, Proposal,
};
pub use workload::{Workload, WorkloadContext, WorkloadGenerators};
#[doc(hidden)]
pub use {
    choice::{CHOICES, Choice},
    tribunal_checkers::run::read_back::ReadBackGoal,
    workload::{ObjectNames, SystemFacts, Variation, VariationContext, node_of},
};

/// Every workload.
#[doc(hidden)]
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
