//! Transactions that insert rows, delete them, and select them by a condition.
//!
//! Each row belongs to a class, and a select returns all rows of one class. If two concurrent
//! transactions select the same class and then insert into it, they miss each other's row (a
//! phantom), unless the database isolates them. Locks on existing rows cannot prevent that. Every
//! row is inserted once, and deleted at most once, after its insertion was acknowledged.

use std::collections::VecDeque;

use rand::RngExt;
use tribunal_results::{Assumptions, Operation, OperationKind, Outcome, Scalar, TableStep};

use super::{ActiveKeys, Options, final_reads};
use crate::ReadBackGoal;
use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal, Seed, TurnRng};
use crate::workload::{LoadContext, TypedWorkload, WorkloadGenerators, count_readers};

/// The fraction of a transaction's writes that delete a row instead of inserting one.
const DELETE_SHARE: f64 = 0.15;
/// Maximum number of rows remembered for later deletion.
const DELETABLE_MAX: usize = 256;

/// The phantoms workload.
pub struct PhantomsWorkload;

impl TypedWorkload for PhantomsWorkload {
    type Options = Options;

    const NAME: &'static str = "phantoms";
    const ABOUT: &'static str =
        "transactions that insert and delete rows, and select them by a condition";
    const NEEDS: &'static [OperationKind] = &[OperationKind::TableTxn];
    const CHECKERS: &'static [&'static str] = &["phantoms"];

    fn read_back(assumptions: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(super::read_back_goal(assumptions))
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let seed = Seed::new(context.seed).named(Self::NAME);
        let readers = count_readers(context.clients, options.readers_share);
        let transactions = RowGenerator {
            readers,
            classes: ActiveKeys::new(&options, context.object_names()),
            options,
            next_row: 1,
            deletable: VecDeque::new(),
            rng: TurnRng::new(seed.named("steps")),
        };
        let recent = transactions.classes.recent.clone();
        let finale = final_reads(recent, context, |classes| Operation::TableTxn {
            steps: classes.map(select_step).collect(),
        });
        context.with_rate_and_time_limits(seed, transactions, finale)
    }
}

const fn select_step(class: Scalar) -> TableStep {
    TableStep::Select { class, rows: None }
}

struct RowGenerator {
    options: Options,
    /// The number of threads that only select.
    readers: usize,
    classes: ActiveKeys,
    next_row: i64,
    /// The rows that may be deleted, because their insertion has committed. The oldest row comes
    /// first.
    deletable: VecDeque<(Scalar, Scalar)>,
    rng: TurnRng,
}

impl RowGenerator {
    fn draw_operation(&self, selects_only: bool) -> Operation {
        let mut rng = self.rng.draws();
        let count = rng.random_range(1..=self.options.steps);
        let count = if selects_only { count.max(2) } else { count };
        let mut steps: Vec<TableStep> = Vec::with_capacity(count + 1);
        let (mut row, mut may_delete) = (self.next_row, true);
        while steps.len() < count {
            let class = self.classes.draw_key(&mut rng);
            if selects_only || rng.random::<f64>() < self.options.read_share {
                steps.push(select_step(class));
                continue;
            }
            // Select a class before writing to it, because this is the pattern that exposes phantoms.
            if rng.random::<bool>() {
                steps.push(select_step(class.clone()));
            }
            // Delete at most one row per transaction: `deletable` advances only in `taken`, so a
            // second deletion would pick the same row.
            let oldest = self.deletable.front().filter(|_| may_delete);
            if let Some((class, row)) = oldest.filter(|_| rng.random::<f64>() < DELETE_SHARE) {
                let (class, row) = (class.clone(), row.clone());
                steps.push(TableStep::Delete { class, row });
                may_delete = false;
                continue;
            }
            steps.push(TableStep::Insert {
                class,
                row: row.into(),
            });
            row += 1;
        }
        Operation::TableTxn { steps }
    }
}

impl Generator for RowGenerator {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        context.propose_on_free_thread(context.time, |thread| {
            self.draw_operation(thread - context.range.start < self.readers)
        })
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.rng.advance();
        let Operation::TableTxn { steps } = &proposal.operation else {
            return;
        };
        for step in steps {
            match step {
                TableStep::Select { .. } => {}
                TableStep::Delete { .. } => drop(self.deletable.pop_front()),
                TableStep::Insert { class, .. } => {
                    self.next_row += 1;
                    self.classes.count_write(class);
                }
            }
        }
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        // Only rows of committed transactions are known to exist, and may be deleted.
        let (Operation::TableTxn { steps }, Outcome::Ok(_)) =
            (completion.operation, completion.outcome)
        else {
            return;
        };
        for step in steps {
            if let TableStep::Insert { class, row } = step
                && self.deletable.len() < DELETABLE_MAX
            {
                self.deletable.push_back((class.clone(), row.clone()));
            }
        }
    }
}
