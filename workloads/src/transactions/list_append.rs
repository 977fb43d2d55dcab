//! Transactions that append to lists and read them.
//!
//! A read of a list shows the order of all its versions, from which the order of transactions
//! follows almost completely. The option `level` sets the isolation level by which answers are
//! judged; by default it is the one that the target claims.

use tribunal_results::{Assumptions, OperationKind};

use super::{Options, TransactionDataType, program};
use crate::ReadBackGoal;
use crate::workload::{LoadSetting, TypedWorkload, WorkloadGenerators};

earlier_names!(transactions::list_append);

/// The list-append workload.
pub struct ListAppendWorkload;

impl TypedWorkload for ListAppendWorkload {
    type Options = Options;

    const NAME: &'static str = "list-append";
    const ABOUT: &'static str =
        "transactions that append unique values to lists and read them (Elle's list-append)";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Txn];
    const CHECKERS: &'static [&'static str] = &["list-append"];

    fn read_back(assume: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(super::read_back_goal(assume))
    }

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        program(&options, TransactionDataType::Lists, Self::NAME, setting)
    }
}
