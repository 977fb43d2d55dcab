//! Sessions that read and write registers while they move from node to node: does a read ever miss
//! a write that it causally depends on?
//!
//! Every client moves to the next node after a few operations, with its session. Every value is
//! written once. Clients work on a few keys at a time, so that a session that saw a new value of
//! one key soon reads another. At the end the last keys are read at every node.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::Deserialize;
use tribunal_results::options::OptionError;
use tribunal_results::{Assumptions, Operation, OperationKind, Scalar};

use crate::ReadBackGoal;
use crate::generator::{EachThread, FromFn, Generator, Seed, Sequence};
use crate::workload::{
    LoadSetting, ObjectNames, TypedWorkload, WorkloadContext, WorkloadGenerators, WorkloadOptions,
    check_range, check_share, until_ok,
};

earlier_names!(consistency::causal);

/// How many keys are worked on at once.
const AT_ONCE: u64 = 4;
/// How many of the last keys are read in the end.
const FINAL_KEYS: u64 = 12;

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// About how many operations each key gets.
    operations_per_key: u64,
    read_share: f64,
    /// After how many operations a client moves to the next node; 0 if it never does.
    moves_after: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            operations_per_key: 60,
            read_share: 0.6,
            moves_after: 4,
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_range("operations_per_key", self.operations_per_key, 1..=100_000)?;
        check_share("read_share", self.read_share)
    }
}

/// The causal workload.
pub struct CausalWorkload;

impl TypedWorkload for CausalWorkload {
    type Options = Options;

    const NAME: &'static str = "causal";
    const ABOUT: &'static str =
        "reads and writes of registers by sessions that move from node to node";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Read, OperationKind::Write];
    const CHECKERS: &'static [&'static str] = &[
        "causal",
        "causal-convergence",
        "read-your-writes",
        "monotonic-reads",
        "monotonic-writes",
        "writes-follow-reads",
    ];

    fn moves_after(options: &Options) -> Option<u64> {
        (options.moves_after > 0).then_some(options.moves_after)
    }

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(ReadBackGoal::Visible)
    }

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let seed = Seed::new(setting.seed).named("causal");
        let per_key = options.operations_per_key;
        let (read_share, names) = (options.read_share, setting.names().clone());
        let main = FromFn::new(seed, move |draws: &mut Pcg64Mcg, turn| {
            let key = key(turn / per_key + draws.random_range(0..AT_ONCE), &names);
            Some(if draws.random_bool(read_share) {
                Operation::Read { key }
            } else {
                Operation::Write {
                    key,
                    value: Scalar::Int(turn as i64 + 1),
                }
            })
        });
        let finale = final_reads(setting.turns() / per_key + AT_ONCE, setting);
        setting.staggered(seed, main, finale)
    }
}

fn key(number: u64, names: &ObjectNames) -> Scalar {
    names.name(format_args!("k{number}"))
}

/// Each thread reads the last of `keys` keys until answered.
fn final_reads(keys: u64, setting: &LoadSetting<'_>) -> impl Generator + use<> {
    EachThread::new(setting.clients, |_| {
        let last = keys.saturating_sub(FINAL_KEYS)..keys;
        let reads = last.map(|number| {
            let key = key(number, setting.names());
            until_ok(Operation::Read { key })
        });
        Box::new(Sequence::new(reads.collect()))
    })
}
