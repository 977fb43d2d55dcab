//! Transactions that append to lists and read them.
//!
//! A read of a list reveals its version order, from which most dependencies between transactions
//! follow. The option `level` sets the isolation level to check. It defaults to the level that the
//! target claims.

use tribunal_results::{Assumptions, OperationKind};

use super::{Options, TransactionDataType, build_generators};
use crate::ReadBackGoal;
use crate::workload::{LoadContext, TypedWorkload, WorkloadGenerators};

/// The list-append workload.
pub struct ListAppendWorkload;

impl TypedWorkload for ListAppendWorkload {
    type Options = Options;

    const NAME: &'static str = "list-append";
    const ABOUT: &'static str =
        "transactions that append unique values to lists and read them (Elle's list-append)";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Txn];
    const CHECKERS: &'static [&'static str] = &["list-append"];

    fn read_back(assumptions: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(super::read_back_goal(assumptions))
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        build_generators(&options, TransactionDataType::Lists, Self::NAME, context)
    }
}
