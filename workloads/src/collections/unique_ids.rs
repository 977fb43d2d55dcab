//! Unique identifiers: no two requests may return the same one.
//!
//! All clients request identifiers throughout the run, and each thread once more after all faults
//! are healed.

use serde::Deserialize;
use tribunal_results::{Assumptions, Operation, OperationKind};

use crate::ReadBackGoal;
use crate::generator::{EachThread, FromFn, Seed, Stagger};
use crate::workload::{LoadSetting, TypedWorkload, WorkloadGenerators, WorkloadOptions, until_ok};

earlier_names!(collections::unique_ids);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Options {}

impl WorkloadOptions for Options {}

/// The workload of unique identifiers.
pub struct UniqueIdsWorkload;

impl TypedWorkload for UniqueIdsWorkload {
    type Options = Options;

    const NAME: &'static str = "unique-ids";
    const ABOUT: &'static str = "identifiers asked for at all nodes";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Generate];
    const CHECKERS: &'static [&'static str] = &["unique-ids"];

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        None
    }

    fn program(_: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let seed = Seed::new(setting.seed).named("unique-ids");
        let key = setting.names().name("ids");
        let generate = || Operation::Generate { key: key.clone() };
        let main = Stagger::new(seed, setting.rate, FromFn::repeat(generate()));
        let finale = EachThread::new(setting.clients, |_| until_ok(generate()));
        setting.limited(main, finale)
    }
}
