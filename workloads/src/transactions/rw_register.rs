//! Transactions that write registers and read them.
//!
//! The checker `rw-register` judges the answers at the level that the target claims. With the
//! option `level` it judges at that level, and so does the checker that decides it.

use tribunal_results::{Assumptions, OperationKind};

use super::{IsolationLevelEntry, Options, TransactionDataType, program};
use crate::ReadBackGoal;
use crate::workload::{LoadSetting, TypedWorkload, WorkloadGenerators};

earlier_names!(transactions::rw_register);

/// The rw-register workload.
pub struct RwRegisterWorkload;

impl TypedWorkload for RwRegisterWorkload {
    type Options = Options;

    const NAME: &'static str = "rw-register";
    const ABOUT: &'static str =
        "transactions that write unique values to registers and read them (Elle's rw-register)";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Txn];
    const CHECKERS: &'static [&'static str] = &IsolationLevelEntry::JUDGES;

    fn judges(options: &Options) -> &'static [&'static str] {
        let level = options.level.as_ref();
        level.map_or(&["rw-register"], |level| level.judges)
    }

    fn read_back(assume: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(super::read_back_goal(assume))
    }

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        program(
            &options,
            TransactionDataType::Registers,
            Self::NAME,
            setting,
        )
    }
}
