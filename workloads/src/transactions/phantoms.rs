//! Transactions that insert rows, delete them, and select them by a condition.
//!
//! Two transactions that select the same class and then insert into it overlook each other's row, unless
//! the database keeps them apart: locks on rows that exist do not. Every row is inserted once, and
//! deleted at most once, after its insertion was acknowledged.

use std::collections::VecDeque;

use rand::RngExt;
use tribunal_results::{Assumptions, Operation, OperationKind, Outcome, Scalar, TableStep};

use super::{ActiveKeys, Options, final_reads};
use crate::ReadBackGoal;
use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal, Seed, TurnRng};
use crate::workload::{LoadSetting, TypedWorkload, WorkloadGenerators, count_readers};

/// The share of deletions among the steps that change something.
const DELETE_SHARE: f64 = 0.15;
/// The most rows that are kept for deletions.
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

    fn read_back(assume: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(super::read_back_goal(assume))
    }

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let seed = Seed::new(setting.seed).named(Self::NAME);
        let readers = count_readers(setting.clients, options.readers_share);
        let transactions = RowGenerator {
            readers,
            classes: ActiveKeys::new(&options, setting.names()),
            options,
            next_row: 1,
            deletable: VecDeque::new(),
            chance: TurnRng::new(seed.named("steps")),
        };
        let recent = transactions.classes.recent.clone();
        let finale = final_reads(recent, setting, |classes| Operation::TableTxn {
            steps: classes.map(select).collect(),
        });
        setting.staggered(seed, transactions, finale)
    }
}

const fn select(class: Scalar) -> TableStep {
    TableStep::Select { class, rows: None }
}

struct RowGenerator {
    options: Options,
    /// The first few threads only select.
    readers: usize,
    classes: ActiveKeys,
    next_row: i64,
    /// Rows that are certainly in the table, the oldest first.
    deletable: VecDeque<(Scalar, Scalar)>,
    chance: TurnRng,
}

impl RowGenerator {
    fn operation(&self, selects_only: bool) -> Operation {
        let mut draws = self.chance.draws();
        let count = draws.random_range(1..=self.options.steps);
        let count = if selects_only { count.max(2) } else { count };
        let mut steps: Vec<TableStep> = Vec::with_capacity(count + 1);
        let (mut row, mut may_delete) = (self.next_row, true);
        while steps.len() < count {
            let class = self.classes.draw(&mut draws);
            if selects_only || draws.random::<f64>() < self.options.read_share {
                steps.push(select(class));
                continue;
            }
            // Who decides by what is there looks first.
            if draws.random::<bool>() {
                steps.push(select(class.clone()));
            }
            let oldest = self.deletable.front().filter(|_| may_delete);
            if let Some((class, row)) = oldest.filter(|_| draws.random::<f64>() < DELETE_SHARE) {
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
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        view.propose(view.time, |thread| {
            self.operation(thread - view.range.start < self.readers)
        })
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.chance.advance();
        let Operation::TableTxn { steps } = &proposal.operation else {
            return;
        };
        for step in steps {
            match step {
                TableStep::Select { .. } => {}
                TableStep::Delete { .. } => drop(self.deletable.pop_front()),
                TableStep::Insert { class, .. } => {
                    self.next_row += 1;
                    self.classes.count(class);
                }
            }
        }
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, ended: &Completion<'_>, _: &[u32]) {
        let (Operation::TableTxn { steps }, Outcome::Ok(_)) = (ended.operation, ended.outcome)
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
