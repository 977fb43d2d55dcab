//! Transactions that write registers and read them.
//!
//! The checker `rw-register` checks the isolation level that the target claims. With the option
//! `level` it checks that level instead, and the level's dedicated checker also runs.

use tribunal_results::{Assumptions, OperationKind};

use super::{IsolationLevelEntry, Options, TransactionDataType, build_generators};
use crate::ReadBackGoal;
use crate::workload::{LoadContext, TypedWorkload, WorkloadGenerators};

/// The rw-register workload.
pub struct RwRegisterWorkload;

impl TypedWorkload for RwRegisterWorkload {
    type Options = Options;

    const NAME: &'static str = "rw-register";
    const ABOUT: &'static str =
        "transactions that write unique values to registers and read them (Elle's rw-register)";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Txn];
    const CHECKERS: &'static [&'static str] = &IsolationLevelEntry::ALL_CHECKERS;

    fn judges(options: &Options) -> &'static [&'static str] {
        let level = options.level.as_ref();
        level.map_or(&["rw-register"], |level| level.checkers)
    }

    fn read_back(assumptions: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(super::read_back_goal(assumptions))
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        build_generators(
            &options,
            TransactionDataType::Registers,
            Self::NAME,
            context,
        )
    }
}
