//! `bank`: money is moved, never made or destroyed, and no account is overdrawn.

mod accounts;
mod aftermath;
mod halves;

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

earlier_names!(transactions::bank);

define_checker! {
    BankChecker, "bank";
    about: "every read of all accounts has the same accounts and the same total, and none overdrawn \
        (Jepsen's `bank`)",
    anomalies: &ANOMALIES,
    blind_to: "stale reads and wrong balances whose total is right; a wrong total of all reads alike, \
        unless `bank_total` is assumed",
    check: |record, _| judge(&record.history, &record.assume),
    fold: |assume, _| Box::new(PerObjectFold::<BankFold>::new(judge, assume)),
}

const ANOMALIES: [&str; 4] = [
    "unexpected-account",
    "missing-account",
    "wrong-total",
    "negative-balance",
];

fn judge(history: &History, assume: &Assumptions) -> Verdict {
    let mut account = BankTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    let kinds = [OperationKind::Transfer, OperationKind::Balances];
    for (key, calls) in tally::by_key(history, &kinds) {
        account.take(key, &calls, assume, &mut findings);
    }
    account.verdict(findings)
}

/// The place of the first read of a bank that was answered: what the others must agree with.
#[derive(Default)]
struct BankFold(Option<usize>);

impl ObjectFold for BankFold {
    const KINDS: &[OperationKind] = &[OperationKind::Balances];

    fn returned(&mut self, place: usize, history: &History, assume: &Assumptions) -> bool {
        let read = |place: usize| history.calls().get(place).and_then(BalanceRead::of);
        let Some(own) = read(place) else {
            return false;
        };
        let first = read(*self.0.get_or_insert(place));
        first.is_some_and(|first| {
            ExpectedBalances::of(first, assume)
                .error(&own, assume)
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
    fn of(call: &'a Call) -> Option<Self> {
        match (&call.operation, &call.outcome) {
            (Operation::Balances { .. }, Outcome::Ok(Answer::Balances(balances))) => {
                Some(Self { call, balances })
            }
            _ => None,
        }
    }

    /// Whether it has an account twice, or one without a balance.
    fn is_odd(&self) -> bool {
        let mut known = FxHashSet::default();
        let mut balances = self.balances.iter();
        balances.any(|(account, balance)| balance.is_none() || !known.insert(account))
    }

    fn total(&self) -> i128 {
        let held = |(_, balance): &(Scalar, Option<i64>)| i128::from(balance.unwrap_or(0));
        self.balances.iter().map(held).sum()
    }
}

/// What every read of a bank must agree with.
struct ExpectedBalances<'a> {
    accounts: Vec<&'a Scalar>,
    total: i128,
    /// The read that it is taken from.
    first: BalanceRead<'a>,
    /// Whether the total is assumed instead.
    assumed: bool,
}

impl<'a> ExpectedBalances<'a> {
    fn of(first: BalanceRead<'a>, assume: &Assumptions) -> Self {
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

    /// What is wrong with a read. Of several errors the first counts, as in Jepsen.
    fn error(&self, read: &BalanceRead<'a>, assume: &Assumptions) -> Option<BalanceError<'a>> {
        let overdrawn = |(account, balance): &'a (Scalar, Option<i64>)| {
            let balance = balance.filter(|balance| *balance < 0 && !assume.overdraft)?;
            Some(BalanceError::Overdrawn(account, balance))
        };
        if let Some((name, account)) = self.stranger(read) {
            Some(BalanceError::Stranger(name, account))
        } else if read.total() != self.total {
            Some(BalanceError::Total)
        } else {
            read.balances.iter().find_map(overdrawn)
        }
    }

    /// The first account that is not as it should be, and what kind of anomaly that is.
    fn stranger(&self, read: &BalanceRead<'a>) -> Option<(&'static str, &'a Scalar)> {
        let same = read.balances.len() == self.accounts.len()
            && read
                .balances
                .iter()
                .zip(&self.accounts)
                .all(|((a, _), b)| a == *b);
        let mut seen: Vec<&Scalar> = read.balances.iter().map(|(account, _)| account).collect();
        if !same {
            seen.sort_unstable();
            let twice = seen.windows(2).find(|pair| pair[0] == pair[1]);
            let unknown = |account: &&&Scalar| self.accounts.binary_search(account).is_err();
            let stranger = seen.iter().find(unknown).copied();
            if let Some(account) = stranger.or(twice.map(|pair| pair[0])) {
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
    /// An account too many or too few, and which of both.
    Stranger(&'static str, &'a Scalar),
    Total,
    /// An account that was overdrawn, and its balance.
    Overdrawn(&'a Scalar, i64),
}

#[derive(Default)]
struct BalanceErrorSummary {
    count: u64,
    /// Index of the first and of the last such read's invocation.
    first: u64,
    last: u64,
    /// Totals of such reads.
    lowest: i128,
    highest: i128,
}

impl BalanceErrorSummary {
    fn add(&mut self, read: &BalanceRead<'_>) {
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

    fn json(&self) -> Json {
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
    /// Banks that were changed, and of which a total could be compared.
    judged: usize,
    reads: usize,
    transfers: usize,
    errors: BTreeMap<&'static str, BalanceErrorSummary>,
}

impl BankTally {
    fn take<'a>(
        &mut self,
        key: &'a Scalar,
        calls: &[&'a Call],
        assume: &Assumptions,
        findings: &mut RankedFindings,
    ) {
        let mut reads: Vec<BalanceRead<'_>> = Vec::new();
        let transfers_before = self.transfers;
        for &call in calls {
            let moved = matches!(call.operation, Operation::Transfer { .. }) && call.is_ok();
            self.transfers += usize::from(moved);
            reads.extend(BalanceRead::of(call));
        }
        self.reads += reads.len();
        // The first read tells nothing unless it is known what the accounts are worth.
        let compared = reads.len() > usize::from(assume.bank_total.is_none());
        self.judged += usize::from(compared && self.transfers > transfers_before);
        let Some(&first) = reads.iter().min_by_key(|read| tally::end(read.call)) else {
            return;
        };
        let norm = ExpectedBalances::of(first, assume);
        for read in &reads {
            self.judge(key, read, &norm, (calls, assume), findings);
        }
    }

    fn judge<'a>(
        &mut self,
        key: &'a Scalar,
        read: &BalanceRead<'a>,
        norm: &ExpectedBalances<'a>,
        (calls, assume): (&[&'a Call], &Assumptions),
        findings: &mut RankedFindings,
    ) {
        let Some(error) = norm.error(read, assume) else {
            return;
        };
        let name = match error {
            BalanceError::Stranger(name, _) => name,
            BalanceError::Total => "wrong-total",
            BalanceError::Overdrawn(..) => "negative-balance",
        };
        self.errors.entry(name).or_default().add(read);
        findings.add(name, || match error {
            BalanceError::Stranger(_, account) => stranger(key, name, account, read, norm),
            BalanceError::Total => wrong_total(key, read, norm, calls),
            BalanceError::Overdrawn(account, balance) => negative(key, account, balance, read),
        });
    }

    fn verdict(self, findings: RankedFindings) -> Verdict {
        let verdict = findings.verdict(NAME, || {
            if self.judged == 0 {
                let text = "no bank was changed by a transfer and read more than once (once, with \
                            `bank_total` assumed), so there is nothing to compare";
                return Verdict::unknown(NAME, "vacuous", text);
            }
            let reads = explain::count(self.reads, "read");
            let transfers = explain::count(self.transfers, "transfer");
            Verdict::valid(
                NAME,
                format!("{reads} beside {transfers}: the total stayed"),
            )
        });
        let firsts = self.errors.values().map(|errors| errors.first);
        let first = firsts.min();
        let total: u64 = self.errors.values().map(|errors| errors.count).sum();
        let errors = self
            .errors
            .iter()
            .map(|(name, errors)| ((*name).to_owned(), errors.json()));
        verdict
            .figure("read-count", self.reads)
            .figure("error-count", total)
            .figure("first-error", first)
            .figure("errors", Json::Object(errors.collect()))
    }
}

fn stranger<'a>(
    key: &'a Scalar,
    name: &str,
    account: &Scalar,
    read: &BalanceRead<'a>,
    norm: &ExpectedBalances<'a>,
) -> ProvenFinding<'a> {
    let what = match name {
        "missing-account" => "without a balance of",
        _ => "with an account too many,",
    };
    let sentence = format!("{} {what} account {account}", tally::read(read.call));
    let calls = [norm.first.call, read.call];
    let itself = read.is_odd() || std::ptr::eq(calls[0], calls[1]);
    let proof = Proof::differ(calls.into_iter().skip(usize::from(itself)));
    ProvenFinding::new(key, sentence, calls, proof)
}

fn negative<'a>(
    key: &'a Scalar,
    account: &Scalar,
    balance: i64,
    read: &BalanceRead<'a>,
) -> ProvenFinding<'a> {
    let read = read.call;
    let sentence = format!(
        "account {account} was overdrawn: {} and found {balance}",
        tally::read(read)
    );
    let proof = Proof::beyond(read, Quantity::Balance, balance.into(), (Some(0), None));
    ProvenFinding::new(key, sentence, [read], proof)
}

fn wrong_total<'a>(
    key: &'a Scalar,
    read: &BalanceRead<'a>,
    norm: &ExpectedBalances<'a>,
    calls: &[&'a Call],
) -> ProvenFinding<'a> {
    let (total, due) = (read.total(), norm.total);
    let first = Some(norm.first.call).filter(|_| !norm.assumed);
    let mut named = vec![read.call];
    named.extend(first);
    let mut remarks = Vec::new();
    let difference = match total - due {
        more if more > 0 => format!("{more} too much"),
        less => format!("{} too little", -less),
    };
    let mut sentence = format!(
        "{} and found {total} in all, {difference}",
        tally::read(read.call)
    );
    let aftermath = Aftermath::of(read, calls, due);
    if let Some(clause) = aftermath.clause(total > due, due) {
        sentence = format!("{sentence}: {clause}");
        remarks.extend(aftermath.facts().into_iter().map(|fact| format!("{fact}.")));
        remarks.extend(accounts::explain(read, calls, due));
        named.extend(aftermath.calls());
    } else if let Some(halves) = halves::explain(read.call, calls, total - due) {
        for half in &halves {
            remarks.push(format!("{}.", half.sentence()));
        }
        let transfers = explain::count(halves.len(), "transfer");
        sentence = format!("{sentence}, as if {transfers} under way had been seen by half");
        named.extend(halves.into_iter().map(|half| half.transfer));
    } else {
        let accounts = accounts::explain(read, calls, due);
        remarks.push(accounts.unwrap_or_else(|| {
            "Transfers under way do not explain the difference, even if half of each was seen."
                .to_owned()
        }));
    }
    let limits = (Some(due), Some(due));
    let proof = Proof::beyond(read.call, Quantity::Total, total, limits);
    let proof = proof.map(|proof| proof.with(first));
    let mut found = ProvenFinding::new(key, sentence, named, proof);
    found.remarks = remarks;
    found
}
