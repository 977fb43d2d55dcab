//! Which accounts make a total wrong: those that have more, or less, than transfers can leave.

use std::collections::BTreeMap;

use tribunal_results::{Call, Operation, Scalar};

use super::BalanceRead;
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

/// The accounts that are wrong in a read, in words; `None` if that cannot be said.
pub(super) fn explain(read: &BalanceRead<'_>, calls: &[&Call], total: i128) -> Option<String> {
    let (began, ended) = (read.call.invoked.index, tally::end(read.call));
    let earlier = calls.iter().filter(|call| tally::end(call) < began);
    let right =
        earlier.filter_map(|call| BalanceRead::of(call).filter(|read| read.total() == total));
    let right = right.max_by_key(|read| tally::end(read.call))?;
    let (since, until) = (right.call.invoked.index, tally::end(right.call));

    let mut changes: BTreeMap<&Scalar, BalanceChange> = BTreeMap::new();
    for call in calls.iter().filter(|call| !call.is_fail()) {
        let Operation::Transfer {
            from, to, amount, ..
        } = &call.operation
        else {
            continue;
        };
        let done = if call.is_ok() {
            tally::end(call)
        } else {
            u64::MAX
        };
        if done < since || call.invoked.index > ended {
            continue;
        }
        let certain = call.invoked.index > until && done < began;
        let amount = i128::from(*amount);
        changes.entry(to).or_default().add(amount, certain);
        changes.entry(from).or_default().add(-amount, certain);
    }

    let before: BTreeMap<_, _> = right.balances.iter().map(|(of, held)| (of, held)).collect();
    let wrong = read.balances.iter().filter_map(|(account, held)| {
        let change = i128::from((*held)?) - i128::from((**before.get(account)?)?);
        let allowed = changes.get(account).copied().unwrap_or_default();
        match allowed.excess(change) {
            0 => None,
            more if more > 0 => Some(format!("account {account} has {more} too much")),
            less => Some(format!("account {account} has {} too little", -less)),
        }
    });
    let wrong: Vec<String> = wrong.collect();
    (!wrong.is_empty()).then(|| {
        format!(
            "{} and found {total}. After the transfers since then, {}.",
            tally::read(right.call),
            wrong.join(", ")
        )
    })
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
        explain(&read, &calls, 20)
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
