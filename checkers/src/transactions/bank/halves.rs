//! Finds the smallest set of *half-visible* transfers that explains a wrong total: transfers of
//! which a read saw only the debit or only the credit. It uses the meet-in-the-middle algorithm for
//! subset sums (Horowitz & Sahni 1974).

use std::collections::BTreeMap;

use tribunal_results::{Call, Operation, Outcome};

use crate::findings::{explain, tally};

/// The maximum number of pending transfers whose subsets are searched. If there are more, only the
/// latest ones are considered.
const TRANSFERS_MAX: usize = 20;

/// A half-visible transfer: a read saw either its debit or its credit, but not both.
pub(super) struct HalfSeenTransfer<'a> {
    pub(super) transfer: &'a Call,
    /// Whether the read saw only the credit; otherwise it saw only the debit.
    pub(super) arrived: bool,
}

impl HalfSeenTransfer<'_> {
    pub(super) fn describe(&self) -> String {
        let side = if self.arrived {
            "was credited but not debited"
        } else {
            "was debited but not credited"
        };
        let end = match self.transfer.outcome {
            Outcome::Info(_) => "its outcome is unknown".to_owned(),
            Outcome::Fail(_) => "was refused".to_owned(),
            Outcome::Ok(_) => format!(
                "returned at {}",
                explain::format_seconds(explain::end_time(self.transfer))
            ),
        };
        let invocation = explain::describe_invoke(self.transfer);
        format!("{invocation} and {end}: the total is explained if its amount {side}")
    }
}

/// A set of transfers that a read saw only half of. It stores their number, a bit set of those
/// whose debit was seen, and a bit set of those whose credit was seen.
#[derive(Clone, Copy)]
struct TransferSubset {
    transfers: u32,
    left: u32,
    arrived: u32,
}

/// Finds the smallest set of pending transfers that explains why the total of `read` is off by
/// `difference`, if the read saw only the debit or only the credit of each. Returns `None` if no
/// such set is found. An indeterminate transfer counts as pending forever.
pub(super) fn find_half_seen_transfers<'a>(
    read: &Call,
    calls: &[&'a Call],
    difference: i128,
) -> Option<Vec<HalfSeenTransfer<'a>>> {
    find_half_seen_until(read, calls, difference, tally::effect_deadline)
}

/// Like [`find_half_seen_transfers`], but the caller decides how long a transfer counts as pending:
/// `pending_until` returns the index of the event at which that period ends.
pub(super) fn find_half_seen_until<'a>(
    read: &Call,
    calls: &[&'a Call],
    difference: i128,
    pending_until: fn(&Call) -> u64,
) -> Option<Vec<HalfSeenTransfer<'a>>> {
    let mut candidates: Vec<(i128, &Call)> = Vec::new();
    for &call in calls {
        let Operation::Transfer { amount, .. } = call.operation else {
            continue;
        };
        let is_pending = call.invoked.index < tally::effect_deadline(read)
            && pending_until(call) > read.invoked.index
            && !call.is_fail();
        if is_pending && amount != 0 {
            candidates.push((i128::from(amount), call));
        }
    }
    let skipped = candidates.len().saturating_sub(TRANSFERS_MAX);
    let candidates = candidates.get(skipped..)?;
    // The read saw only the credit of a transfer, only its debit, or a net amount of zero, so n
    // transfers give 3^n cases. To reduce that to 3^(n/2), split the transfers into two lists,
    // enumerate the sums of each list, and find two sums that add up to `difference`.
    let (front, back) = candidates.split_at(candidates.len() / 2);
    let (firsts, seconds) = (subset_sums(front), subset_sums(back));
    let best = firsts
        .iter()
        .filter_map(|(sum, first)| Some((*first, *seconds.get(&(difference - sum))?)))
        .min_by_key(|(first, second)| first.transfers + second.transfers)?;
    let mut halves = decode_subset(front, best.0);
    halves.extend(decode_subset(back, best.1));
    Some(halves)
}

/// Maps each possible error in the total to the smallest subset of `transfers` that causes that
/// error, if a read sees only the debit or only the credit of each transfer in the subset.
fn subset_sums(transfers: &[(i128, &Call)]) -> BTreeMap<i128, TransferSubset> {
    let empty = TransferSubset {
        transfers: 0,
        left: 0,
        arrived: 0,
    };
    let mut sums = BTreeMap::from([(0, empty)]);
    for (index, (amount, _)) in transfers.iter().enumerate() {
        let before: Vec<(i128, TransferSubset)> =
            sums.iter().map(|(sum, subset)| (*sum, *subset)).collect();
        for (sum, subset) in before {
            let left = TransferSubset {
                transfers: subset.transfers + 1,
                left: subset.left | 1 << index,
                ..subset
            };
            let arrived = TransferSubset {
                transfers: subset.transfers + 1,
                arrived: subset.arrived | 1 << index,
                ..subset
            };
            for (sum, subset) in [(sum - amount, left), (sum + amount, arrived)] {
                let best = sums.entry(sum).or_insert(subset);
                if subset.transfers < best.transfers {
                    *best = subset;
                }
            }
        }
    }
    sums
}

fn decode_subset<'a>(
    transfers: &[(i128, &'a Call)],
    subset: TransferSubset,
) -> Vec<HalfSeenTransfer<'a>> {
    let mut halves = Vec::new();
    for (index, &(_, transfer)) in transfers.iter().enumerate() {
        let arrived = subset.arrived >> index & 1 == 1;
        if arrived || subset.left >> index & 1 == 1 {
            halves.push(HalfSeenTransfer { transfer, arrived });
        }
    }
    halves
}
