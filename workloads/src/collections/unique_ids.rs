//! Unique identifiers: no two requests may return the same one.
//!
//! All clients request identifiers throughout the run, and each thread once more after all faults
//! are healed.

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::{Assumptions, Operation, OperationKind};

use crate::ReadBackGoal;
use crate::generator::{EachThread, FromFn, Seed, Stagger};
use crate::workload::{
    LoadContext, TypedWorkload, WorkloadGenerators, WorkloadOptions, retry_until_ok,
};

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Options {}

impl WorkloadOptions for Options {}

/// The workload of unique identifiers.
pub struct UniqueIdsWorkload;

impl TypedWorkload for UniqueIdsWorkload {
    type Options = Options;

    const NAME: &'static str = "unique-ids";
    const ABOUT: &'static str = "requests for unique identifiers at all nodes";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Generate];
    const CHECKERS: &'static [&'static str] = &["unique-ids"];

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        None
    }

    fn program(_: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let seed = Seed::new(context.seed).named("unique-ids");
        let key = context.object_names().name("ids");
        let generate = || Operation::Generate { key: key.clone() };
        let main = Stagger::new(seed, context.rate, FromFn::repeat(generate()));
        let finale = EachThread::new(context.clients, |_| retry_until_ok(generate()));
        context.with_time_limits(main, finale)
    }
}
