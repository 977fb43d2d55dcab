//! `bank`: money is moved but never created or destroyed, and no account is overdrawn.

mod accounts;
mod aftermath;
mod final_balances;
mod halves;
mod ledger;

use std::collections::BTreeMap;

use rustc_hash::FxHashSet;
use serde_json::{Value as Json, json};
use tribunal_results::verdict::proof::{Proof, Quantity};
use tribunal_results::{
    Answer, Assumptions, Call, History, Operation, OperationKind, Outcome, Scalar, Verdict,
};

use crate::checker::define_checker;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, ObjectFold, PerObjectFold, RankedFindings};
use aftermath::Aftermath;
use final_balances::check_final_balances;
pub use ledger::TransferLedger;

define_checker! {
    BankChecker, "bank";
    about: "every read returns the same accounts and the same total, and no account is overdrawn \
        (Jepsen's `bank`); with `staleness_ms`, the final balances match the transfers",
    anomalies: &ANOMALIES,
    blind_to: "stale reads; wrong balances with the right total, except at the end. A total that is \
        equally wrong in all reads is detected only if `bank_total` is assumed",
    check: |record, _| judge_history(&record.history, &record.assume, record.is_run),
    fold: |assume, _| Box::new(PerObjectFold::<BankFold>::new(|history, assume| judge_history(history, assume, false), assume)),
}

const ANOMALIES: [&str; 5] = [
    "unexpected-account",
    "missing-account",
    "wrong-total",
    "negative-balance",
    "wrong-balance",
];

fn judge_history(history: &History, assume: &Assumptions, is_run: bool) -> Verdict {
    let mut totals = BankTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    let kinds = [OperationKind::Transfer, OperationKind::Balances];
    let mut gaps = Vec::new();
    for (key, calls) in tally::group_by_key(history, &kinds) {
        totals.judge_bank(key, &calls, assume, &mut findings);
        if totals.errors.is_empty() {
            let staleness = assume.staleness_ms.map(|ms| ms.saturating_mul(1_000_000));
            match check_final_balances(history, (key, &calls), staleness, is_run, &mut findings) {
                Ok(gap) => gaps.extend(gap.filter(|gap| !gaps.contains(gap))),
                Err(text) => totals.undecided = Some(text),
            }
        }
    }
    gaps.into_iter()
        .fold(totals.into_verdict(findings), Verdict::with_gap)
}

/// The state of the streaming check for one bank. It holds the index of the bank's first completed
/// read, which all later reads must agree with.
#[derive(Default)]
struct BankFold(Option<usize>);

impl ObjectFold for BankFold {
    const KINDS: &[OperationKind] = &[OperationKind::Balances];

    fn returned(&mut self, place: usize, history: &History, assume: &Assumptions) -> bool {
        let read = |place: usize| history.calls().get(place).and_then(BalanceRead::from_call);
        let Some(current) = read(place) else {
            return false;
        };
        let first = read(*self.0.get_or_insert(place));
        first.is_some_and(|first| {
            ExpectedBalances::from_first_read(first, assume)
                .find_error(&current, assume)
                .is_some()
        })
    }
}

#[derive(Clone, Copy)]
struct BalanceRead<'a> {
    call: &'a Call,
    balances: &'a [(Scalar, Option<i64>)],
}

impl<'a> BalanceRead<'a> {
    fn from_call(call: &'a Call) -> Option<Self> {
        match (&call.operation, &call.outcome) {
            (Operation::Balances { .. }, Outcome::Ok(Answer::Balances(balances))) => {
                Some(Self { call, balances })
            }
            _ => None,
        }
    }

    /// Whether the read lists an account twice, or one without a balance.
    fn is_malformed(&self) -> bool {
        let mut known = FxHashSet::default();
        let mut balances = self.balances.iter();
        balances.any(|(account, balance)| balance.is_none() || !known.insert(account))
    }

    fn total(&self) -> i128 {
        let held = |(_, balance): &(Scalar, Option<i64>)| i128::from(balance.unwrap_or(0));
        self.balances.iter().map(held).sum()
    }
}

/// The accounts and the total that every read of a bank must return.
struct ExpectedBalances<'a> {
    accounts: Vec<&'a Scalar>,
    total: i128,
    /// The first completed read. It defines the expected accounts and, unless `bank_total` is
    /// assumed, the expected total.
    first: BalanceRead<'a>,
    /// Whether the expected total is the assumption `bank_total`, and not the total of the first
    /// read.
    assumed: bool,
}

impl<'a> ExpectedBalances<'a> {
    fn from_first_read(first: BalanceRead<'a>, assume: &Assumptions) -> Self {
        let mut accounts: Vec<&Scalar> =
            first.balances.iter().map(|(account, _)| account).collect();
        accounts.sort_unstable();
        accounts.dedup();
        Self {
            accounts,
            total: assume.bank_total.map_or_else(|| first.total(), i128::from),
            first,
            assumed: assume.bank_total.is_some(),
        }
    }

    /// Checks a read for wrong accounts, a wrong total or an overdraft. As in Jepsen, only the
    /// first error is returned if the read has several.
    fn find_error(&self, read: &BalanceRead<'a>, assume: &Assumptions) -> Option<BalanceError<'a>> {
        let overdrawn = |(account, balance): &'a (Scalar, Option<i64>)| {
            let balance = balance.filter(|balance| *balance < 0 && !assume.overdraft)?;
            Some(BalanceError::Overdrawn(account, balance))
        };
        if let Some((name, account)) = self.find_account_mismatch(read) {
            Some(BalanceError::AccountMismatch(name, account))
        } else if read.total() != self.total {
            Some(BalanceError::Total)
        } else {
            read.balances.iter().find_map(overdrawn)
        }
    }

    /// Finds the first unexpected or missing account, and returns it with the anomaly's name.
    fn find_account_mismatch(&self, read: &BalanceRead<'a>) -> Option<(&'static str, &'a Scalar)> {
        let is_same = read.balances.len() == self.accounts.len()
            && read
                .balances
                .iter()
                .zip(&self.accounts)
                .all(|((a, _), b)| a == *b);
        let mut seen: Vec<&Scalar> = read.balances.iter().map(|(account, _)| account).collect();
        if !is_same {
            seen.sort_unstable();
            let twice = seen.windows(2).find(|pair| pair[0] == pair[1]);
            let unknown = |account: &&&Scalar| self.accounts.binary_search(account).is_err();
            let unexpected = seen.iter().find(unknown).copied();
            if let Some(account) = unexpected.or(twice.map(|pair| pair[0])) {
                return Some(("unexpected-account", account));
            }
            let unseen = |account: &&&Scalar| seen.binary_search(account).is_err();
            if let Some(account) = self.accounts.iter().find(unseen) {
                return Some(("missing-account", account));
            }
        }
        let empty = read.balances.iter().find(|(_, balance)| balance.is_none());
        empty.map(|(account, _)| ("missing-account", account))
    }
}

enum BalanceError<'a> {
    /// The read returned an unexpected account or omitted an expected one. Holds the anomaly's name
    /// and that account.
    AccountMismatch(&'static str, &'a Scalar),
    Total,
    /// An account that was overdrawn, and its balance.
    Overdrawn(&'a Scalar, i64),
}

#[derive(Default)]
struct BalanceErrorSummary {
    count: u64,
    /// The invocation indices of the first and the last read with this error.
    first: u64,
    last: u64,
    /// The lowest and the highest total among the reads with this error.
    lowest: i128,
    highest: i128,
}

impl BalanceErrorSummary {
    fn record_read(&mut self, read: &BalanceRead<'_>) {
        let total = read.total();
        if self.count == 0 {
            self.first = read.call.event();
            (self.lowest, self.highest) = (total, total);
        }
        self.last = read.call.event();
        self.lowest = self.lowest.min(total);
        self.highest = self.highest.max(total);
        self.count += 1;
    }

    fn to_json(&self) -> Json {
        let total =
            |sum: i128| i64::try_from(sum).map_or_else(|_| json!(sum.to_string()), |n| json!(n));
        json!({
            "count": self.count,
            "first": self.first,
            "last": self.last,
            "lowest": total(self.lowest),
            "highest": total(self.highest),
        })
    }
}

#[derive(Default)]
struct BankTally {
    /// The number of banks that could be checked: they had a successful transfer, and a read whose
    /// total could be compared with an expected one.
    judged: usize,
    reads: usize,
    transfers: usize,
    errors: BTreeMap<&'static str, BalanceErrorSummary>,
    /// Describes final balances that are wrong or stale.
    undecided: Option<String>,
}

impl BankTally {
    fn judge_bank<'a>(
        &mut self,
        key: &'a Scalar,
        calls: &[&'a Call],
        assume: &Assumptions,
        findings: &mut RankedFindings,
    ) {
        let mut reads: Vec<BalanceRead<'_>> = Vec::new();
        let transfers_before = self.transfers;
        for &call in calls {
            let is_transfer = matches!(call.operation, Operation::Transfer { .. }) && call.is_ok();
            self.transfers += usize::from(is_transfer);
            reads.extend(BalanceRead::from_call(call));
        }
        self.reads += reads.len();
        // Without an assumed total, the first read only defines the total and checks nothing.
        let compared = reads.len() > usize::from(assume.bank_total.is_none());
        self.judged += usize::from(compared && self.transfers > transfers_before);
        // Take the expected accounts and total from the first read to complete, as the streaming
        // check does.
        let Some(&first) = reads
            .iter()
            .min_by_key(|read| tally::effect_deadline(read.call))
        else {
            return;
        };
        let expected = ExpectedBalances::from_first_read(first, assume);
        for read in &reads {
            self.judge_read(key, read, &expected, (calls, assume), findings);
        }
    }

    fn judge_read<'a>(
        &mut self,
        key: &'a Scalar,
        read: &BalanceRead<'a>,
        expected: &ExpectedBalances<'a>,
        (calls, assume): (&[&'a Call], &Assumptions),
        findings: &mut RankedFindings,
    ) {
        let Some(error) = expected.find_error(read, assume) else {
            return;
        };
        let name = match error {
            BalanceError::AccountMismatch(name, _) => name,
            BalanceError::Total => "wrong-total",
            BalanceError::Overdrawn(..) => "negative-balance",
        };
        self.errors.entry(name).or_default().record_read(read);
        findings.add(name, || match error {
            BalanceError::AccountMismatch(_, account) => {
                describe_account_mismatch(key, name, account, read, expected)
            }
            BalanceError::Total => describe_wrong_total(key, read, expected, calls),
            BalanceError::Overdrawn(account, balance) => {
                describe_negative_balance(key, account, balance, read)
            }
        });
    }

    fn into_verdict(self, findings: RankedFindings) -> Verdict {
        let verdict = findings.into_verdict_or(NAME, || {
            if self.judged == 0 {
                let text = "nothing to compare: a bank needs a successful transfer and two reads (one read \
                            is enough if `bank_total` is assumed)";
                return Verdict::unknown(NAME, "vacuous", text);
            }
if let Some(text) = &self.undecided { return Verdict::unknown(NAME, "unsettled", text); }
            let reads = explain::pluralize(self.reads, "read");
            let transfers = explain::pluralize(self.transfers, "transfer");
            Verdict::valid(
                NAME,
                format!("{reads} and {transfers}: the total never changed"),
            )
        });
        let firsts = self.errors.values().map(|errors| errors.first);
        let first = firsts.min();
        let total: u64 = self.errors.values().map(|errors| errors.count).sum();
        let errors = self
            .errors
            .iter()
            .map(|(name, errors)| ((*name).to_owned(), errors.to_json()));
        verdict
            .figure("read-count", self.reads)
            .figure("error-count", total)
            .figure("first-error", first)
            .figure("errors", Json::Object(errors.collect()))
    }
}

fn describe_account_mismatch<'a>(
    key: &'a Scalar,
    name: &str,
    account: &Scalar,
    read: &BalanceRead<'a>,
    expected: &ExpectedBalances<'a>,
) -> ProvenFinding<'a> {
    let problem = match name {
        "missing-account" => "but got no balance for",
        _ => "and found the unexpected",
    };
    let who_read = tally::describe_read(read.call);
    let sentence = format!("{who_read} {problem} account {account}");
    let calls = [expected.first.call, read.call];
    // A malformed read is a violation by itself, so the proof needs no second read.
    let is_self_evident = read.is_malformed() || std::ptr::eq(calls[0], calls[1]);
    let proof = Proof::differ(calls.into_iter().skip(usize::from(is_self_evident)));
    ProvenFinding::new(key, sentence, calls, proof)
}

fn describe_negative_balance<'a>(
    key: &'a Scalar,
    account: &Scalar,
    balance: i64,
    read: &BalanceRead<'a>,
) -> ProvenFinding<'a> {
    let read = read.call;
    let who_read = tally::describe_read(read);
    let sentence = format!("account {account} was overdrawn: {who_read} and found {balance}");
    let proof = Proof::beyond(read, Quantity::Balance, balance.into(), (Some(0), None));
    ProvenFinding::new(key, sentence, [read], proof)
}

fn describe_wrong_total<'a>(
    key: &'a Scalar,
    read: &BalanceRead<'a>,
    expected: &ExpectedBalances<'a>,
    calls: &[&'a Call],
) -> ProvenFinding<'a> {
    let (total, expected_total) = (read.total(), expected.total);
    let first = (!expected.assumed).then_some(expected.first.call);
    let mut involved = vec![read.call];
    involved.extend(first);
    let mut remarks = Vec::new();
    let difference = match total - expected_total {
        more if more > 0 => format!("{more} too much"),
        less => format!("{} too little", -less),
    };
    let who_read = tally::describe_read(read.call);
    let mut sentence = format!("{who_read} and found a total of {total}, which is {difference}");
    // Explain the wrong total. First check whether later reads show that money was really created
    // or lost. If not, look for transfers of which the read saw only the debit or only the credit.
    // Failing that, list the accounts whose balances are wrong.
    let aftermath = Aftermath::from_later_reads(read, calls, expected_total);
    if let Some(clause) = aftermath.summary_clause(total > expected_total, expected_total) {
        sentence = format!("{sentence}: {clause}");
        remarks.extend(
            aftermath
                .detail_sentences()
                .into_iter()
                .map(|fact| format!("{fact}.")),
        );
        remarks.extend(accounts::describe_wrong_accounts(
            read,
            calls,
            expected_total,
        ));
        involved.extend(aftermath.involved_calls());
    } else if let Some(halves) =
        halves::find_half_seen_transfers(read.call, calls, total - expected_total)
    {
        for half in &halves {
            remarks.push(format!("{}.", half.describe()));
        }
        let transfers = explain::pluralize(halves.len(), "transfer");
        sentence = format!("{sentence}, as if {transfers} in progress had been only half visible");
        involved.extend(halves.into_iter().map(|half| half.transfer));
    } else {
        let accounts = accounts::describe_wrong_accounts(read, calls, expected_total);
        remarks.push(accounts.unwrap_or_else(|| {
            "Transfers in progress do not explain the difference, even if the read saw only their debit or only their credit."
                .to_owned()
        }));
    }
    let limits = (Some(expected_total), Some(expected_total));
    let proof = Proof::beyond(read.call, Quantity::Total, total, limits);
    let proof = proof.map(|proof| proof.with(first));
    let mut finding = ProvenFinding::new(key, sentence, involved, proof);
    finding.remarks = remarks;
    finding
}
