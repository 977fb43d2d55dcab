//! Finds the accounts that are responsible for a wrong total. These are the accounts whose balance
//! changed by an amount that the transfers cannot explain.

use std::collections::BTreeMap;

use tribunal_results::{Call, Operation, Scalar};

use super::BalanceRead;
use super::halves::HalfSeenTransfer;
use crate::findings::tally;

/// Bounds on the net amount that transfers may have added to an account.
#[derive(Clone, Copy, Default)]
struct BalanceChange {
    least: i128,
    most: i128,
}

impl BalanceChange {
    fn add_transfer(&mut self, amount: i128, certain: bool) {
        // A transfer that may or may not have taken effect moves only one of the two bounds.
        self.least += if certain { amount } else { amount.min(0) };
        self.most += if certain { amount } else { amount.max(0) };
    }

    /// Returns by how much `change` lies outside the bounds. The result is positive above the upper
    /// bound, negative below the lower bound, and 0 between them.
    fn excess_over_bounds(self, change: i128) -> i128 {
        change - change.clamp(self.least, self.most)
    }
}

/// The maximum number of candidates to test when searching for a transfer that changed only one of
/// its two accounts.
const SUSPECTS_MAX: usize = 200;

/// A read with a wrong total, and the last read with the correct total that completed before it.
struct ReadPair<'r, 'a> {
    valid: BalanceRead<'a>,
    invalid: &'r BalanceRead<'a>,
    /// The transfers that may have taken effect between the reads, and whether each certainly did.
    transfers: Vec<(&'a Call, bool)>,
}

impl<'r, 'a> ReadPair<'r, 'a> {
    fn new(invalid: &'r BalanceRead<'a>, calls: &[&'a Call], expected_total: i128) -> Option<Self> {
        let (invoked, ended) = (
            invalid.call.invoked.index,
            tally::effect_deadline(invalid.call),
        );
        let earlier = calls
            .iter()
            .filter(|call| tally::effect_deadline(call) < invoked);
        let valid = earlier.filter_map(|call| {
            BalanceRead::from_call(call).filter(|read| read.total() == expected_total)
        });
        let valid = valid.max_by_key(|read| tally::effect_deadline(read.call))?;
        let (since, until) = (valid.call.invoked.index, tally::effect_deadline(valid.call));
        let transfers = calls.iter().copied().filter_map(|call| {
            let is_transfer = matches!(call.operation, Operation::Transfer { .. });
            let end = tally::effect_deadline(call);
            let is_between = !call.is_fail() && end >= since && call.invoked.index < ended;
            // Only a transfer that lies entirely between the reads certainly took effect there.
            (is_transfer && is_between)
                .then_some((call, call.invoked.index > until && end < invoked))
        });
        Some(Self {
            valid,
            invalid,
            transfers: transfers.collect(),
        })
    }

    /// Returns each account whose change between the two reads the transfers cannot explain, with
    /// the unexplained amount. If `half` is given, that transfer is assumed to have changed only
    /// one of its two accounts.
    fn unexplained_amounts(&self, half: Option<&HalfSeenTransfer<'_>>) -> Vec<(&'a Scalar, i128)> {
        let mut changes: BTreeMap<&Scalar, BalanceChange> = BTreeMap::new();
        for (call, is_certain) in &self.transfers {
            let Operation::Transfer {
                from, to, amount, ..
            } = &call.operation
            else {
                continue;
            };
            let half = half.filter(|half| half.transfer.invoked == call.invoked);
            let is_certain = *is_certain || half.is_some();
            let amount = i128::from(*amount);
            if half.is_none_or(|half| half.arrived) {
                changes
                    .entry(to)
                    .or_default()
                    .add_transfer(amount, is_certain);
            }
            if half.is_none_or(|half| !half.arrived) {
                changes
                    .entry(from)
                    .or_default()
                    .add_transfer(-amount, is_certain);
            }
        }
        let before: BTreeMap<_, _> = self
            .valid
            .balances
            .iter()
            .map(|(name, balance)| (name, balance))
            .collect();
        let excesses = self
            .invalid
            .balances
            .iter()
            .filter_map(|(account, balance)| {
                let change = i128::from((*balance)?) - i128::from((**before.get(account)?)?);
                let excess = changes
                    .get(account)
                    .copied()
                    .unwrap_or_default()
                    .excess_over_bounds(change);
                (excess != 0).then_some((account, excess))
            });
        excesses.collect()
    }
}

/// Returns a sentence that lists the accounts with a wrong balance in `read`, and the error of
/// each. Returns `None` if these accounts cannot be identified.
pub(super) fn describe_wrong_accounts<'a>(
    read: &BalanceRead<'a>,
    calls: &[&'a Call],
    expected_total: i128,
) -> Option<String> {
    let pair = ReadPair::new(read, calls, expected_total)?;
    let invalid = pair
        .unexplained_amounts(None)
        .into_iter()
        .map(|(account, excess)| {
            let direction = if excess > 0 { "much" } else { "little" };
            format!("account {account} has {} too {direction}", excess.abs())
        });
    let invalid: Vec<String> = invalid.collect();
    (!invalid.is_empty()).then(|| {
        let who_read = tally::describe_read(pair.valid.call);
        let wrong_accounts = invalid.join(", ");
        format!("{who_read} and found {expected_total}. Taking into account the transfers since then, {wrong_accounts}.")
    })
}

/// Finds a transfer that would explain all balances of `read` if only its debit or only its credit
/// had been applied.
///
/// If there are several, an indeterminate transfer is preferred, since a crash between the debit
/// and the credit leaves the outcome unknown. Among those, the latest is preferred: an earlier one
/// would probably have affected the last read with the correct total, too.
pub(super) fn find_half_applied<'a>(
    read: &BalanceRead<'a>,
    calls: &[&'a Call],
    expected_total: i128,
) -> Option<HalfSeenTransfer<'a>> {
    let pair = ReadPair::new(read, calls, expected_total)?;
    let difference = read.total() - expected_total;
    let has_amount = |call: &&Call| matches!(call.operation, Operation::Transfer { amount, .. } if i128::from(amount) == difference.abs());
    let transfers = pair.transfers.iter().rev().map(|(call, _)| *call);
    let mut suspects: Vec<&Call> = transfers.filter(has_amount).collect();
    let is_recent = |call: &Call| {
        call.completed
            .is_none_or(|end| end.index > pair.valid.call.invoked.index)
    };
    suspects.sort_by_key(|call| (!is_recent(call), call.is_ok()));
    let mut halves = suspects
        .into_iter()
        .take(SUSPECTS_MAX)
        .map(|transfer| HalfSeenTransfer {
            transfer,
            arrived: difference > 0,
        });
    halves.find(|half| pair.unexplained_amounts(Some(half)).is_empty())
}

#[cfg(test)]
mod tests {
    use tribunal_results::history::journal;

    use super::*;

    /// The explanation for the last read of a bank with a total of 20. The transfers, as `(from,
    /// to, amount, outcome)`, run one after the other between two reads of accounts 1 and 2.
    fn explanation(
        before: [i64; 2],
        transfers: &[(u8, u8, i64, &str)],
        after: [i64; 2],
    ) -> Option<String> {
        examine(before, transfers, after, explain_in_words)
    }

    fn explain_in_words<'a>(read: &BalanceRead<'a>, calls: &[&'a Call]) -> Option<String> {
        describe_wrong_accounts(read, calls, 20)
    }

    fn examine<T>(
        before: [i64; 2],
        transfers: &[(u8, u8, i64, &str)],
        after: [i64; 2],
        examine: for<'a> fn(&BalanceRead<'a>, &[&'a Call]) -> T,
    ) -> T {
        let mut events = Vec::new();
        let mut call = |process: usize, function: &str, value: &str, end: &str, answer: &str| {
            let header = format!(r#""process":{process},"f":"{function}","key":"b""#);
            events.push(format!(r#"{header},"type":"invoke"{value}"#));
            events.push(format!(r#"{header},"type":"{end}"{answer}"#));
        };
        let balance = |[one, two]: [i64; 2]| format!(r#","value":[[1,{one}],[2,{two}]]"#);
        call(0, "balances", "", "ok", &balance(before));
        for (at, (from, to, amount, end)) in transfers.iter().enumerate() {
            let value = format!(r#","value":{{"from":{from},"to":{to},"amount":{amount}}}"#);
            call(at + 1, "transfer", &value, end, &value);
        }
        call(0, "balances", "", "ok", &balance(after));
        let mut text = r#"{"format":"tribunal-history","version":2}"#.to_owned();
        for (index, event) in events.iter().enumerate() {
            let time = index * 1_000_000;
            text += &format!("\n{{\"index\":{index},\"time\":{time},{event}}}");
        }
        let history = journal::read(text.as_bytes()).unwrap().history;
        let calls: Vec<&Call> = history.calls().iter().collect();
        let read = calls
            .last()
            .and_then(|call| BalanceRead::from_call(call))
            .unwrap();
        examine(&read, &calls)
    }

    #[test]
    fn blames_the_transfer_that_matches_the_balances() {
        let transfers = [(1, 2, 4, "ok"), (2, 1, 4, "ok")];
        let blamed = |after| {
            examine([10, 10], &transfers, after, |read, calls| {
                find_half_applied(read, calls, 20).map(|half| half.transfer.process)
            })
        };
        assert_eq!(blamed([10, 6]), Some(1));
        assert_eq!(blamed([6, 10]), Some(2));
        assert_eq!(blamed([8, 8]), None);
    }

    #[test]
    fn names_the_account_that_was_not_credited() {
        let text = explanation([10, 10], &[(1, 2, 4, "ok"), (2, 1, 1, "ok")], [7, 9]).unwrap();
        let expected = "and found 20. Taking into account the transfers since then, account 2 has 4 too little.";
        assert!(text.ends_with(expected), "{text}");
    }

    #[test]
    fn a_transfer_of_unknown_outcome_may_explain_either_balance() {
        let unknown = [(1, 2, 4, "info")];
        assert_eq!(explanation([10, 10], &unknown, [6, 10]), None);
        assert_eq!(explanation([10, 10], &unknown, [10, 14]), None);
        let text = explanation([10, 10], &unknown, [5, 10]).unwrap();
        assert!(text.ends_with("account 1 has 1 too little."), "{text}");
    }

    #[test]
    fn explains_nothing_without_an_earlier_valid_read() {
        assert_eq!(explanation([10, 9], &[(1, 2, 4, "ok")], [6, 10]), None);
    }
}
