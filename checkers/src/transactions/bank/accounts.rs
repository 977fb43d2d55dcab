//! Which accounts make a total wrong: those that have more, or less, than transfers can leave.

use std::collections::BTreeMap;

use tribunal_results::{Call, Operation, Scalar};

use super::BalanceRead;
use super::halves::HalfSeenTransfer;
use crate::findings::tally;

/// What transfers may have added to an account: at least, and at most.
#[derive(Clone, Copy, Default)]
struct BalanceChange {
    least: i128,
    most: i128,
}

impl BalanceChange {
    fn add(&mut self, amount: i128, certain: bool) {
        self.least += if certain { amount } else { amount.min(0) };
        self.most += if certain { amount } else { amount.max(0) };
    }

    /// How much more than possible an account has that changed by so much; less if negative.
    fn excess(self, change: i128) -> i128 {
        change - change.clamp(self.least, self.most)
    }
}

/// The most transfers that are tried as the one that was applied by half.
const SUSPECTS_MAX: usize = 200;

/// A read with a wrong total, and the last read with the right one that ended before it began.
struct ReadPair<'r, 'a> {
    right: BalanceRead<'a>,
    wrong: &'r BalanceRead<'a>,
    /// The transfers that may have taken effect between them, each with whether that is certain.
    transfers: Vec<(&'a Call, bool)>,
}

impl<'r, 'a> ReadPair<'r, 'a> {
    fn of(wrong: &'r BalanceRead<'a>, calls: &[&'a Call], total: i128) -> Option<Self> {
        let (began, ended) = (wrong.call.invoked.index, tally::end(wrong.call));
        let earlier = calls.iter().filter(|call| tally::end(call) < began);
        let right =
            earlier.filter_map(|call| BalanceRead::of(call).filter(|read| read.total() == total));
        let right = right.max_by_key(|read| tally::end(read.call))?;
        let (since, until) = (right.call.invoked.index, tally::end(right.call));
        let transfers = calls.iter().copied().filter_map(|call| {
            let is_transfer = matches!(call.operation, Operation::Transfer { .. });
            let done = tally::end(call);
            let is_between = !call.is_fail() && done >= since && call.invoked.index < ended;
            (is_transfer && is_between)
                .then_some((call, call.invoked.index > until && done < began))
        });
        Some(Self {
            right,
            wrong,
            transfers: transfers.collect(),
        })
    }

    /// How much each account has beyond what the transfers can explain, if that is not 0. `half` is
    /// taken to have been applied to one account only.
    fn excesses(&self, half: Option<&HalfSeenTransfer<'_>>) -> Vec<(&'a Scalar, i128)> {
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
                changes.entry(to).or_default().add(amount, is_certain);
            }
            if half.is_none_or(|half| !half.arrived) {
                changes.entry(from).or_default().add(-amount, is_certain);
            }
        }
        let before: BTreeMap<_, _> = self
            .right
            .balances
            .iter()
            .map(|(of, held)| (of, held))
            .collect();
        let excesses = self.wrong.balances.iter().filter_map(|(account, held)| {
            let change = i128::from((*held)?) - i128::from((**before.get(account)?)?);
            let excess = changes
                .get(account)
                .copied()
                .unwrap_or_default()
                .excess(change);
            (excess != 0).then_some((account, excess))
        });
        excesses.collect()
    }
}

/// The accounts that are wrong in a read, in words; `None` if that cannot be said.
pub(super) fn explain<'a>(
    read: &BalanceRead<'a>,
    calls: &[&'a Call],
    total: i128,
) -> Option<String> {
    let pair = ReadPair::of(read, calls, total)?;
    let wrong = pair.excesses(None).into_iter().map(|(account, excess)| {
        let direction = if excess > 0 { "much" } else { "little" };
        format!("account {account} has {} too {direction}", excess.abs())
    });
    let wrong: Vec<String> = wrong.collect();
    (!wrong.is_empty()).then(|| {
        format!(
            "{} and found {total}. After the transfers since then, {}.",
            tally::read(pair.right.call),
            wrong.join(", ")
        )
    })
}

/// The transfer that explains every balance of a read if only one side of it was applied.
///
/// Several may. A crash between the two sides leaves the outcome unknown, so such a transfer is
/// preferred, and then the latest: an earlier one would probably have shown in the right read.
pub(super) fn half_applied<'a>(
    read: &BalanceRead<'a>,
    calls: &[&'a Call],
    total: i128,
) -> Option<HalfSeenTransfer<'a>> {
    let pair = ReadPair::of(read, calls, total)?;
    let difference = read.total() - total;
    let has_amount = |call: &&Call| matches!(call.operation, Operation::Transfer { amount, .. } if i128::from(amount) == difference.abs());
    let transfers = pair.transfers.iter().rev().map(|(call, _)| *call);
    let mut suspects: Vec<&Call> = transfers.filter(has_amount).collect();
    let is_recent = |call: &Call| {
        call.completed
            .is_none_or(|end| end.index > pair.right.call.invoked.index)
    };
    suspects.sort_by_key(|call| (!is_recent(call), call.is_ok()));
    let mut halves = suspects
        .into_iter()
        .take(SUSPECTS_MAX)
        .map(|transfer| HalfSeenTransfer {
            transfer,
            arrived: difference > 0,
        });
    halves.find(|half| pair.excesses(Some(half)).is_empty())
}

#[cfg(test)]
mod tests {
    use tribunal_results::journal;

    use super::*;

    /// What is said of the last read of a bank whose accounts are worth 20. Each transfer is `(from, to,
    /// amount, how it ends)`, one after the other between two reads of accounts 1 and 2.
    fn told(
        before: [i64; 2],
        transfers: &[(u8, u8, i64, &str)],
        after: [i64; 2],
    ) -> Option<String> {
        examine(before, transfers, after, explain_in_words)
    }

    fn explain_in_words<'a>(read: &BalanceRead<'a>, calls: &[&'a Call]) -> Option<String> {
        explain(read, calls, 20)
    }

    fn examine<T>(
        before: [i64; 2],
        transfers: &[(u8, u8, i64, &str)],
        after: [i64; 2],
        examine: for<'a> fn(&BalanceRead<'a>, &[&'a Call]) -> T,
    ) -> T {
        let mut events = Vec::new();
        let mut call = |process: usize, what: &str, asked: &str, end: &str, answer: &str| {
            let who = format!(r#""process":{process},"f":"{what}","key":"b""#);
            events.push(format!(r#"{who},"type":"invoke"{asked}"#));
            events.push(format!(r#"{who},"type":"{end}"{answer}"#));
        };
        let held = |[one, two]: [i64; 2]| format!(r#","value":[[1,{one}],[2,{two}]]"#);
        call(0, "balances", "", "ok", &held(before));
        for (at, (from, to, amount, end)) in transfers.iter().enumerate() {
            let asked = format!(r#","value":{{"from":{from},"to":{to},"amount":{amount}}}"#);
            call(at + 1, "transfer", &asked, end, &asked);
        }
        call(0, "balances", "", "ok", &held(after));
        let mut text = r#"{"format":"tribunal-history","version":2}"#.to_owned();
        for (index, event) in events.iter().enumerate() {
            let time = index * 1_000_000;
            text += &format!("\n{{\"index\":{index},\"time\":{time},{event}}}");
        }
        let history = journal::read(text.as_bytes()).unwrap().history;
        let calls: Vec<&Call> = history.calls().iter().collect();
        let read = calls.last().and_then(|call| BalanceRead::of(call)).unwrap();
        examine(&read, &calls)
    }

    #[test]
    fn of_transfers_with_the_same_amount_the_one_that_fits_the_balances_is_blamed() {
        let transfers = [(1, 2, 4, "ok"), (2, 1, 4, "ok")];
        let blamed = |after| {
            examine([10, 10], &transfers, after, |read, calls| {
                half_applied(read, calls, 20).map(|half| half.transfer.process)
            })
        };
        assert_eq!(blamed([10, 6]), Some(1));
        assert_eq!(blamed([6, 10]), Some(2));
        assert_eq!(blamed([8, 8]), None);
    }

    #[test]
    fn the_account_that_was_not_paid_is_named() {
        let said = told([10, 10], &[(1, 2, 4, "ok"), (2, 1, 1, "ok")], [7, 9]).unwrap();
        let expected = "and found 20. After the transfers since then, account 2 has 4 too little.";
        assert!(said.ends_with(expected), "{said}");
    }

    #[test]
    fn a_transfer_of_unknown_outcome_may_explain_either_balance() {
        let unknown = [(1, 2, 4, "info")];
        assert_eq!(told([10, 10], &unknown, [6, 10]), None);
        assert_eq!(told([10, 10], &unknown, [10, 14]), None);
        let said = told([10, 10], &unknown, [5, 10]).unwrap();
        assert!(said.ends_with("account 1 has 1 too little."), "{said}");
    }

    #[test]
    fn without_an_earlier_right_read_nothing_is_said() {
        assert_eq!(told([10, 9], &[(1, 2, 4, "ok")], [6, 10]), None);
    }
}
