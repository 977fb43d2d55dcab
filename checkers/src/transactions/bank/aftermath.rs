//! Whether a wrong total was there for one read only, or money was created or lost.

use tribunal_results::{Call, Nanos};

use super::halves::{self, HalfSeenTransfer};
use super::{BalanceRead, accounts};
use crate::findings::explain;
use crate::findings::tally;

const LEVELS_LISTED_MAX: usize = 6;
/// Wrong totals that are compared with the transfers under way: each comparison may take milliseconds.
const READS_COMPARED: usize = 3;

/// What later reads say of a wrong total.
pub(super) enum Aftermath<'a> {
    /// Nothing: transfers that were seen by half explain it as well.
    Open,
    /// Only the first read found another total: the right one, unless it saw these by half.
    FirstAlone(BalanceRead<'a>, Vec<HalfSeenTransfer<'a>>),
    /// Money was created or lost, and this read found the right total again.
    Restored(BalanceRead<'a>),
    /// The total passed the right one, but this last read found another that no transfer explains.
    Drifting(BalanceRead<'a>),
    /// Money was created or lost, and no later read found the right total.
    Lasting {
        /// The last read that found it, if any did.
        right: Option<BalanceRead<'a>>,
        last: BalanceRead<'a>,
        /// The transfer that explains it if half of it was executed, if there is one.
        halves: Vec<HalfSeenTransfer<'a>>,
        /// The totals that several reads in a row found, each with the time of the first of them.
        levels: Vec<(i128, Nanos)>,
    },
}

impl<'a> Aftermath<'a> {
    /// Of the wrong total that a read found, where `due` is the right one.
    pub(super) fn of(read: &BalanceRead<'a>, calls: &[&'a Call], due: i128) -> Self {
        let mut reads: Vec<BalanceRead<'_>> = calls
            .iter()
            .filter_map(|call| BalanceRead::of(call))
            .collect();
        reads.sort_by_key(|read| tally::end(read.call));
        let ended = tally::end(read.call);
        let is_later = |later: &&BalanceRead<'_>| later.call.invoked.index > ended;
        let later: Vec<BalanceRead<'_>> = reads.iter().filter(is_later).copied().collect();
        let restored = later.iter().position(|later| later.total() == due);
        if let (Some(_), Some(&last)) = (restored, later.last()) {
            let difference = last.total() - due;
            let is_real = difference != 0
                && halves::explain_until(last.call, calls, difference, given_up).is_none();
            if is_real {
                return Self::Drifting(last);
            }
        }
        let wrong = &later[..restored.unwrap_or(later.len())];
        let step = wrong.len().div_ceil(READS_COMPARED).max(1);
        let mut compared = wrong.iter().rev().step_by(step);
        let is_real = compared.any(|wrong| {
            let difference = wrong.total() - due;
            halves::explain_until(wrong.call, calls, difference, given_up).is_none()
        });
        if !is_real {
            return Self::Open;
        }
        match (restored.and_then(|at| later.get(at)), later.last()) {
            (None, Some(&last)) => {
                let mut right = reads.iter().rev().filter(|read| read.total() == due);
                let (right, is_alone) = (right.next(), right.next().is_none());
                let first = right.filter(|_| is_alone).and_then(|first| {
                    let difference = due - last.total();
                    let halves = halves::explain_until(first.call, calls, difference, given_up);
                    halves.map(|halves| Self::FirstAlone(*first, halves))
                });
                if let Some(alone) = first {
                    return alone;
                }
                // Only this read's own past can be its cause, whatever happened afterwards.
                let half = accounts::half_applied(read, calls, due);
                Self::Lasting {
                    right: right.copied(),
                    last,
                    halves: half.into_iter().collect(),
                    levels: levels(&reads),
                }
            }
            (restored, _) => restored.map_or(Self::Open, |read| Self::Restored(*read)),
        }
    }

    /// The end of a sentence that says how much too much there was, or too little if not `is_more`.
    pub(super) fn clause(&self, is_more: bool, due: i128) -> Option<String> {
        let happened = if is_more { "created" } else { "lost" };
        match self {
            Self::Open => None,
            Self::FirstAlone(first, halves) => Some(format!(
                "only the read at {} found {due}, as if {} under way had been seen by half",
                ended(first),
                explain::count(halves.len(), "transfer")
            )),
            Self::Restored(read) => Some(format!(
                "money was {happened}, and the total was {due} again at {}",
                ended(read)
            )),
            Self::Drifting(last) => Some(format!(
                "money was created or lost, as the total was {} in the end, at {}",
                last.total(),
                ended(last)
            )),
            Self::Lasting {
                right: Some(right), ..
            } => Some(format!(
                "money was {happened} after {}, and the total was never {due} again",
                ended(right)
            )),
            Self::Lasting { right: None, .. } => Some(format!("no read ever found {due}")),
        }
    }

    /// The course of the total, and what may explain it, if it stayed wrong.
    pub(super) fn facts(&self) -> Vec<String> {
        let (last, levels, halves) = match self {
            Self::Open | Self::Restored(_) | Self::Drifting(_) => return Vec::new(),
            Self::FirstAlone(_, halves) => {
                return halves.iter().map(HalfSeenTransfer::sentence).collect();
            }
            Self::Lasting {
                last,
                levels,
                halves,
                ..
            } => (last, levels, halves),
        };
        let listed = levels.iter().take(LEVELS_LISTED_MAX);
        let mut listed: Vec<String> = listed
            .map(|(total, since)| format!("{total} from {} on", explain::seconds(*since)))
            .collect();
        if levels.len() > listed.len() {
            listed.push(format!("{} more", levels.len() - listed.len()));
        }
        let course = format!("Reads in a row found {}", listed.join(", then "));
        let end = format!("The last read, at {}, found {}", ended(last), last.total());
        let course = (!levels.is_empty()).then_some(course);
        let halves = halves.iter().map(HalfSeenTransfer::sentence);
        halves.chain(course).chain([end]).collect()
    }

    pub(super) fn calls(&self) -> Vec<&'a Call> {
        match self {
            Self::Open => Vec::new(),
            Self::FirstAlone(_, halves) => halves.iter().map(|half| half.transfer).collect(),
            Self::Restored(read) | Self::Drifting(read) => vec![read.call],
            Self::Lasting {
                right,
                last,
                halves,
                ..
            } => {
                let right = right.map(|read| read.call);
                let halves = halves.iter().map(|half| half.transfer);
                right.into_iter().chain([last.call]).chain(halves).collect()
            }
        }
    }
}

/// Index of the event at which a client no longer waits for a call, whatever becomes of it.
fn given_up(call: &Call) -> u64 {
    call.completed.map_or(u64::MAX, |stamp| stamp.index)
}

fn ended(read: &BalanceRead<'_>) -> String {
    explain::seconds(explain::ended(read.call))
}

/// The totals that at least two reads in a row found. One alone may have seen halves.
fn levels(reads: &[BalanceRead<'_>]) -> Vec<(i128, Nanos)> {
    let mut levels: Vec<(i128, Nanos)> = Vec::new();
    for alike in reads.chunk_by(|one, next| one.total() == next.total()) {
        let [first, _, ..] = alike else {
            continue;
        };
        let total = first.total();
        if levels.last().is_none_or(|(before, _)| *before != total) {
            levels.push((total, explain::ended(first.call)));
        }
    }
    levels
}

#[cfg(test)]
mod tests {
    use super::super::BankChecker;
    use crate::checker::{Budget, Checker as _};
    use tribunal_results::{Anomaly, RunRecord, journal};

    /// What is said of the first wrong total. Each step is a read of two accounts, or a transfer of 5
    /// from one to the other that is under way during the next read if `Some(true)`.
    enum Step {
        Read(i64, i64),
        Transfer,
        Slow,
    }
    use Step::{Read, Slow, Transfer};

    fn anomalies(steps: &[Step]) -> Vec<Anomaly> {
        let mut lines = vec![r#"{"format":"tribunal-history","version":2}"#.to_owned()];
        let mut event = |process: usize, kind: &str, f: &str, value: &str| {
            let index = lines.len() - 1;
            let time = index as u64 * 100_000_000;
            lines.push(format!(
                r#"{{"index":{index},"time":{time},"process":{process},"type":"{kind}","f":"{f}","key":"b"{value}}}"#
            ));
        };
        let moved = r#","value":{"from":1,"to":2,"amount":5}"#;
        let mut slow = None;
        for (at, step) in steps.iter().enumerate() {
            match step {
                Read(one, two) => {
                    event(0, "invoke", "balances", "");
                    let held = format!(r#","value":[[1,{one}],[2,{two}]]"#);
                    event(0, "ok", "balances", &held);
                    if let Some(process) = slow.take() {
                        event(process, "ok", "transfer", moved);
                    }
                }
                Transfer => {
                    event(at + 1, "invoke", "transfer", moved);
                    event(at + 1, "ok", "transfer", moved);
                }
                Slow => {
                    event(at + 1, "invoke", "transfer", moved);
                    slow = Some(at + 1);
                }
            }
        }
        let read = journal::read(lines.join("\n").as_bytes()).unwrap();
        let record = RunRecord::from(read.history);
        BankChecker.check(&record, Budget::default()).anomalies
    }

    /// The sentence of the first wrong total, from what was found on, and all its facts.
    fn first(steps: &[Step]) -> (String, String) {
        let anomalies = anomalies(steps);
        let first = anomalies.first().unwrap();
        assert_eq!(first.name, "wrong-total");
        let (_, found) = first.sentence.split_once("and found ").unwrap();
        (found.to_owned(), first.facts.join(" "))
    }

    #[test]
    fn a_transfer_that_one_read_saw_by_half_created_nothing() {
        let (found, _) = first(&[Read(50, 50), Slow, Read(45, 50), Read(45, 55)]);
        assert_eq!(
            found,
            "95 in all, 5 too little, as if 1 transfer under way had been seen by half"
        );
    }

    #[test]
    fn transfers_that_several_reads_saw_by_half_created_nothing() {
        let (found, _) = first(&[
            Read(50, 50),
            Slow,
            Read(45, 50),
            Slow,
            Read(40, 55),
            Read(40, 60),
        ]);
        assert!(found.ends_with("had been seen by half"), "{found}");
    }

    #[test]
    fn money_that_stays_was_created() {
        let steps = [
            Read(50, 50),
            Slow,
            Read(50, 55),
            Transfer,
            Read(45, 60),
            Read(45, 60),
        ];
        let (found, facts) = first(&steps);
        assert_eq!(
            found,
            "105 in all, 5 too much: money was created after 0.100 s, and the total was never 100 again"
        );
        assert!(
            facts.contains(
                "Reads in a row found 105 from 0.400 s on. The last read, at 1.100 s, found 105."
            ),
            "{facts}"
        );
        // What is said of the later reads of the same money agrees.
        for anomaly in anomalies(&steps).iter().take(2) {
            let words = "money was created after 0.100 s";
            assert!(anomaly.sentence.contains(words), "{}", anomaly.sentence);
        }
    }

    #[test]
    fn money_that_stays_away_was_lost() {
        let (found, _) = first(&[Read(50, 50), Transfer, Read(45, 50), Read(45, 50)]);
        assert_eq!(
            found,
            "95 in all, 5 too little: money was lost after 0.100 s, and the total was never 100 again"
        );
    }

    #[test]
    fn each_step_of_the_total_is_listed() {
        let (found, facts) = first(&[
            Read(50, 50),
            Read(50, 50),
            Read(50, 60),
            Read(50, 60),
            Read(50, 30),
            Read(50, 30),
        ]);
        assert!(found.starts_with("110 in all, 10 too much: money was created"));
        let course =
            "found 100 from 0.100 s on, then 110 from 0.500 s on, then 80 from 0.900 s on.";
        assert!(facts.contains(course), "{facts}");
        assert!(
            facts.contains("The last read, at 1.100 s, found 80."),
            "{facts}"
        );
    }

    #[test]
    fn money_that_was_there_for_several_reads_was_created_and_lost_again() {
        let (found, _) = first(&[Read(50, 50), Slow, Read(50, 55), Read(50, 55), Read(45, 55)]);
        assert_eq!(
            found,
            "105 in all, 5 too much: money was created, and the total was 100 again at 0.900 s"
        );
    }

    #[test]
    fn a_total_that_passes_the_right_one_on_its_way_is_wrong() {
        let (found, _) = first(&[
            Read(50, 50),
            Slow,
            Read(50, 55),
            Read(45, 55),
            Read(40, 50),
            Read(40, 45),
        ]);
        assert_eq!(
            found,
            "105 in all, 5 too much: money was created or lost, as the total was 85 in the end, at \
             1.100 s"
        );
    }

    #[test]
    fn a_first_read_that_saw_a_transfer_by_half_created_nothing() {
        let (found, _) = first(&[Slow, Read(45, 50), Read(45, 55), Read(45, 55), Read(45, 55)]);
        assert_eq!(
            found,
            "100 in all, 5 too much: only the read at 0.200 s found 95, as if 1 transfer under way \
             had been seen by half"
        );
    }

    #[test]
    fn balances_below_zero_count_as_they_are() {
        let (found, _) = first(&[Read(-50, 20), Read(-50, 10), Read(-60, 20)]);
        assert_eq!(
            found,
            "-40 in all, 10 too little: money was lost after 0.100 s, and the total was never -30 again"
        );
    }
}
