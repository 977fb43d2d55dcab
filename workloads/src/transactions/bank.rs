//! Transfers between the accounts of one bank, and reads of all accounts at once.
//!
//! This is Jepsen's `bank`: transfers do not change the total, so a read with another total saw
//! only half of one. The target opens the accounts 0, 1, … by itself, and says what their total is
//! (`bank_total`). Some threads only read.

use rand::RngExt;
use serde::Deserialize;
use tribunal_results::options::OptionError;
use tribunal_results::{Operation, OperationKind, Scalar};

use crate::generator::{EachThread, FromFn, Generator, Reserve, Seed, Sequence};
use crate::workload::{
    LoadSetting, TypedWorkload, WorkloadContext, WorkloadGenerators, WorkloadOptions, check_range,
    check_share, count_readers, until_ok,
};

earlier_names!(transactions::bank);

const BANK: &str = "bank";
const FINAL_READERS: usize = 3;
/// More accounts than this are too many to read at once.
const ACCOUNTS_MAX: i64 = 1_000;

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// Number of accounts between which money is moved.
    accounts: i64,
    /// The most that is moved at once.
    amount: i64,
    /// The share of reads among the operations of threads that also transfer.
    read_share: f64,
    readers_share: f64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            accounts: 8,
            amount: 5,
            read_share: 0.2,
            readers_share: 0.4,
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_range("accounts", self.accounts, 2..=ACCOUNTS_MAX)?;
        if self.amount < 1 {
            return Err(OptionError::new("amount", "must be at least 1"));
        }
        check_share("read_share", self.read_share)?;
        check_share("readers_share", self.readers_share)
    }
}

/// The bank workload.
pub struct BankWorkload;

impl TypedWorkload for BankWorkload {
    type Options = Options;

    const NAME: &'static str = "bank";
    const ABOUT: &'static str =
        "transfers between accounts, and reads of all accounts, whose total must stay";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Transfer, OperationKind::Balances];
    const CHECKERS: &'static [&'static str] = &["bank"];
    /// Balances show the transfers of others only to a client that has read them before, and such reads
    /// may all fail while transfers are under way. The checker itself asks for transfers and reads.
    const CROSS_OBSERVATIONS: u64 = 0;

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let seed = Seed::new(setting.seed).named("bank");
        let readers = count_readers(setting.clients, options.readers_share);
        let bank = setting.names().name(BANK);
        let main = Reserve::new(
            seed.named("reserve"),
            vec![(readers, Box::new(FromFn::repeat(balances(&bank))))],
            Box::new(transfers(seed.named("transfers"), bank, options)),
        );
        setting.staggered(seed, main, final_reads(setting))
    }
}

fn balances(bank: &Scalar) -> Operation {
    Operation::Balances { key: bank.clone() }
}

fn transfers(seed: Seed, bank: Scalar, options: Options) -> impl Generator {
    FromFn::new(seed, move |draws, _| {
        if draws.random::<f64>() < options.read_share {
            return Some(balances(&bank));
        }
        let from = draws.random_range(0..options.accounts);
        let to = (from + draws.random_range(1..options.accounts)) % options.accounts;
        Some(Operation::Transfer {
            key: bank.clone(),
            from: from.into(),
            to: to.into(),
            amount: draws.random_range(1..=options.amount),
        })
    })
}

/// Reads the accounts until answered, by threads of different nodes.
fn final_reads(setting: &LoadSetting<'_>) -> impl Generator + use<> {
    let readers = FINAL_READERS.min(setting.nodes).min(setting.clients).max(1);
    let bank = setting.names().name(BANK);
    EachThread::new(setting.clients, move |thread| {
        let reads = (thread < readers).then(|| until_ok(balances(&bank)));
        Box::new(Sequence::new(reads.into_iter().collect()))
    })
}
