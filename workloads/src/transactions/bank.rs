//! Transfers between the accounts of one bank, and reads of all accounts at once.
//!
//! This is Jepsen's `bank`. Transfers preserve the total, so a read with a different total saw a
//! partial transfer. The target creates the accounts 0, 1, … itself, and declares their total
//! (`bank_total`). Some threads only read.
//!
//! A lost or repeated transfer preserves the total, too. So a read precedes the first transfer, and
//! the final reads are repeated until they match the transfers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::RngExt;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_checkers::transactions::bank::TransferLedger;
use tribunal_results::options::OptionError;
use tribunal_results::{Answer, Assumptions, Nanos, Operation, OperationKind, Outcome, Scalar};

use crate::generator::{
    Completion, EachThread, FromFn, Generator, GeneratorContext, Offer, Proposal, Reserve, Seed,
    Sequence, Stagger, StartDelay,
};
use crate::option_checks::{check_fraction, check_in_range};
use crate::shape::KeySkew;
use crate::workload::{
    IDLE_TIME, LoadContext, TypedWorkload, Variation, VariationContext, WorkloadContext,
    WorkloadGenerators, WorkloadOptions, count_readers, retry_until_ok,
};

const BANK: &str = "bank";
const FINAL_PAUSE: Nanos = 100_000_000;
/// A final reader gives up after this many failures in a row.
const FAILURES_MAX: u32 = 20;
/// Maximum number of accounts, since one read returns all of them.
const ACCOUNTS_MAX: i64 = 1_000;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// Number of accounts between which money is moved.
    accounts: i64,
    /// Makes some accounts busier than others: the nth has the weight `1/n^skew`.
    skew: KeySkew,
    /// The maximum amount of one transfer.
    amount: i64,
    /// The fraction of operations that are reads, for clients that also transfer.
    read_share: f64,
    /// The fraction of clients that only read.
    readers_share: f64,
    /// How long the final reads may lag behind the transfers, in milliseconds.
    catch_up_ms: u64,
    /// Whether to check only the total, for a system that may lose whole transfers or moves money
    /// by itself.
    total_only: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            accounts: 8,
            skew: KeySkew::default(),
            amount: 5,
            read_share: 0.2,
            readers_share: 0.4,
            catch_up_ms: 10_000,
            total_only: false,
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_in_range("accounts", self.accounts, 2..=ACCOUNTS_MAX)?;
        if self.amount < 1 {
            return Err(OptionError::new("amount", "must be at least 1"));
        }
        check_in_range("catch_up_ms", self.catch_up_ms, 0..=600_000)?;
        check_fraction("read_share", self.read_share)?;
        check_fraction("readers_share", self.readers_share)
    }

    fn assume(&self, assumptions: &mut Assumptions) {
        assumptions.staleness_ms = (!self.total_only).then_some(self.catch_up_ms);
    }

    fn variations(&self, _: &Json, _: &VariationContext) -> Vec<Variation> {
        // The system creates the accounts, so their number stays.
        vec![
            vec![json!({ "skew": 2 })],
            vec![
                json!({ "readers_share": 0.1, "read_share": 0.1 }),
                json!({ "readers_share": 0.7 }),
            ],
        ]
    }
}

/// The bank workload.
pub struct BankWorkload;

impl TypedWorkload for BankWorkload {
    type Options = Options;

    const NAME: &'static str = "bank";
    const ABOUT: &'static str =
        "transfers between accounts, and reads of all accounts, whose total must not change";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Transfer, OperationKind::Balances];
    const CHECKERS: &'static [&'static str] = &["bank"];
    /// This workload needs no minimum number of reads that observe another client's write. Such an
    /// observation takes two successful reads, and a correct system may abort all reads while
    /// transfers run. The checker requires a minimum number of transfers and reads instead.
    const CROSS_OBSERVATIONS: u64 = 0;

    /// The margin is for stalls of this machine, which the checker subtracts.
    fn extra_finale_time(options: &Options) -> Nanos {
        if options.total_only {
            0
        } else {
            options.catch_up_ms * 1_250_000 + 1_000_000_000
        }
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let seed = Seed::new(context.seed).named("bank");
        let readers = count_readers(context.clients, options.readers_share);
        let bank = context.object_names().name(BANK);
        let ledger = SharedLedger::default();
        let finale = EachThread::new(context.nodes.min(context.clients).max(1), |_| {
            Box::new(FinalReader {
                read: read_balances(&bank),
                ledger: ledger.clone(),
                wait: Self::extra_finale_time(&options),
                deadline: None,
                next_at: Some(0),
                failures: 0,
            })
        });
        let initial_read = retry_until_ok(read_balances(&bank));
        let main = Reserve::new(
            seed.named("reserve"),
            vec![(readers, Box::new(FromFn::repeat(read_balances(&bank))))],
            Box::new(transfer_generator(seed.named("transfers"), bank, options)),
        );
        let load = Sequence::phases(vec![initial_read, Box::new(main)]);
        let main = Stagger::new(
            seed.named("rate"),
            context.rate,
            RecordedLoad { load, ledger },
        );
        WorkloadGenerators {
            main: Box::new(context.limit_main_phase(main)),
            finale: Box::new(StartDelay::new(IDLE_TIME, finale)),
        }
    }
}

fn read_balances(bank: &Scalar) -> Operation {
    Operation::Balances { key: bank.clone() }
}

fn transfer_generator(seed: Seed, bank: Scalar, options: Options) -> impl Generator {
    FromFn::new(seed, move |rng, _| {
        if rng.random::<f64>() < options.read_share {
            return Some(read_balances(&bank));
        }
        let from = options.skew.draw_index(options.accounts as usize, rng) as i64;
        // Add a nonzero offset to `from`, so that the transfer goes to a different account.
        let to = (from + rng.random_range(1..options.accounts)) % options.accounts;
        Some(Operation::Transfer {
            key: bank.clone(),
            from: from.into(),
            to: to.into(),
            amount: rng.random_range(1..=options.amount),
        })
    })
}

#[derive(Clone, Default)]
struct SharedLedger(Arc<Mutex<TransferLedger>>);

impl SharedLedger {
    fn lock(&self) -> MutexGuard<'_, TransferLedger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The main phase, which enters its calls in the ledger.
struct RecordedLoad {
    load: Sequence,
    ledger: SharedLedger,
}

impl Generator for RecordedLoad {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        self.load.offer(context)
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        if proposal.operation.kind() == OperationKind::Transfer {
            self.ledger.lock().begin_transfers();
        }
        self.load.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        self.ledger
            .lock()
            .observe(completion.operation, completion.outcome);
        self.load.completed(context, completion, route);
    }
}

/// Reads all accounts on one thread until they match the ledger, for at most `wait`.
struct FinalReader {
    read: Operation,
    ledger: SharedLedger,
    wait: Nanos,
    deadline: Option<Nanos>,
    /// `None` once the reader is done.
    next_at: Option<Nanos>,
    failures: u32,
}

impl Generator for FinalReader {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        self.next_at.map_or(Offer::Exhausted, |time| {
            context.propose_on_free_thread(time, |_| self.read.clone())
        })
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {
        self.deadline.get_or_insert(context.time + self.wait);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        _: &[u32],
    ) {
        let is_repeated = match completion.outcome {
            Outcome::Ok(Answer::Balances(balances)) => {
                self.failures = 0;
                Some(context.time) < self.deadline && self.ledger.lock().contradicts(balances)
            }
            Outcome::Ok(_) => false,
            _ => {
                self.failures += 1;
                self.failures < FAILURES_MAX
            }
        };
        self.next_at = is_repeated.then_some(context.time + FINAL_PAUSE);
    }
}
