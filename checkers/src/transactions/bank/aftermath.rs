//! Uses later reads to decide whether a wrong total was transient, or money was created or lost.

use tribunal_results::{Call, Nanos};

use super::halves::{self, HalfSeenTransfer};
use super::{BalanceRead, accounts};
use crate::findings::explain;
use crate::findings::tally;

const LEVELS_LISTED_MAX: usize = 6;
/// The maximum number of later reads for which we test whether pending transfers explain their
/// wrong total. The limit is small because each test may take milliseconds.
const READS_COMPARED: usize = 3;

/// What later reads reveal about a wrong total.
pub(super) enum Aftermath<'a> {
    /// The later reads do not prove that money was created or lost. Each wrong total that was
    /// tested could come from a read that saw only the debit or only the credit of some transfers.
    Inconclusive,
    /// Only one read found the expected total, and that read is probably the wrong one: it is
    /// explained if it saw only the debit or only the credit of each of these transfers.
    FirstReadDiffers(BalanceRead<'a>, Vec<HalfSeenTransfer<'a>>),
    /// Money was created or lost for a while. The given read is the first that found the expected
    /// total again.
    Restored(BalanceRead<'a>),
    /// The total became correct again, but did not stay so. The given read is the last one, and no
    /// pending transfer explains its wrong total.
    Drifting(BalanceRead<'a>),
    /// Money was created or lost, and no later read found the expected total.
    Lasting {
        /// The last read that found the expected total, if any.
        last_valid: Option<BalanceRead<'a>>,
        last: BalanceRead<'a>,
        /// Holds at most one transfer, which explains the wrong total if only its debit or only its
        /// credit was applied.
        halves: Vec<HalfSeenTransfer<'a>>,
        /// Each total that several consecutive reads agreed on, with the time of the first of those
        /// reads.
        levels: Vec<(i128, Nanos)>,
    },
}

impl<'a> Aftermath<'a> {
    /// Examines the reads after `read` to decide whether its wrong total was temporary or permanent.
    pub(super) fn from_later_reads(
        read: &BalanceRead<'a>,
        calls: &[&'a Call],
        expected: i128,
    ) -> Self {
        let mut reads: Vec<BalanceRead<'_>> = calls
            .iter()
            .filter_map(|call| BalanceRead::from_call(call))
            .collect();
        reads.sort_by_key(|read| tally::effect_deadline(read.call));
        let ended = tally::effect_deadline(read.call);
        let is_later = |later: &&BalanceRead<'_>| later.call.invoked.index > ended;
        let later: Vec<BalanceRead<'_>> = reads.iter().filter(is_later).copied().collect();
        let restored = later.iter().position(|later| later.total() == expected);
        // If a later read has the expected total, but the final read is wrong again, do not report
        // the total as restored.
        if let (Some(_), Some(&last)) = (restored, later.last()) {
            let difference = last.total() - expected;
            let is_unexplained = difference != 0
                && halves::find_half_seen_until(last.call, calls, difference, completion_index)
                    .is_none();
            if is_unexplained {
                return Self::Drifting(last);
            }
        }
        // Money was really created or lost only if some later read has a wrong total that pending
        // transfers cannot explain. Test a sample of the later reads with a wrong total, from the
        // last one backward.
        let wrong = &later[..restored.unwrap_or(later.len())];
        let step = wrong.len().div_ceil(READS_COMPARED).max(1);
        let mut compared = wrong.iter().rev().step_by(step);
        let is_unexplained = compared.any(|wrong| {
            let difference = wrong.total() - expected;
            halves::find_half_seen_until(wrong.call, calls, difference, completion_index).is_none()
        });
        if !is_unexplained {
            return Self::Inconclusive;
        }
        match (restored.and_then(|at| later.get(at)), later.last()) {
            (None, Some(&last)) => {
                let mut last_valid = reads.iter().rev().filter(|read| read.total() == expected);
                let (last_valid, is_alone) = (last_valid.next(), last_valid.next().is_none());
                let first = last_valid.filter(|_| is_alone).and_then(|first| {
                    let difference = expected - last.total();
                    let halves = halves::find_half_seen_until(
                        first.call,
                        calls,
                        difference,
                        completion_index,
                    );
                    halves.map(|halves| Self::FirstReadDiffers(*first, halves))
                });
                if let Some(alone) = first {
                    return alone;
                }
                // Search for the cause only among transfers that began before `read` completed.
                // Later transfers cannot have affected its total.
                let half = accounts::find_half_applied(read, calls, expected);
                Self::Lasting {
                    last_valid: last_valid.copied(),
                    last,
                    halves: half.into_iter().collect(),
                    levels: stable_totals(&reads),
                }
            }
            (restored, _) => restored.map_or(Self::Inconclusive, |read| Self::Restored(*read)),
        }
    }

    /// Describes what happened to the money, as a clause for the anomaly's sentence. Returns `None`
    /// if the later reads are inconclusive. `is_too_high` is true if the wrong total exceeded the
    /// expected one.
    pub(super) fn summary_clause(&self, is_too_high: bool, expected_total: i128) -> Option<String> {
        let happened = if is_too_high { "created" } else { "lost" };
        match self {
            Self::Inconclusive => None,
            Self::FirstReadDiffers(first, halves) => {
                let time = format_end_time(first);
                let transfers = explain::pluralize(halves.len(), "transfer");
                Some(format!(
                    "only the read at {time} found {expected_total}, as if {transfers} in progress had been only half visible"
                ))
            }
            Self::Restored(read) => Some(format!(
                "money was {happened}, and the total was {expected_total} again at {}",
                format_end_time(read)
            )),
            Self::Drifting(last) => {
                let (total, time) = (last.total(), format_end_time(last));
                Some(format!(
                    "money was created or lost: the final total was {total}, at {time}"
                ))
            }
            Self::Lasting {
                last_valid: Some(last_valid),
                ..
            } => Some(format!(
                "money was {happened} after {}, and the total was never {expected_total} again",
                format_end_time(last_valid)
            )),
            Self::Lasting {
                last_valid: None, ..
            } => Some(format!(
                "no read ever found the expected total of {expected_total}"
            )),
        }
    }

    /// Returns sentences on how the total changed over time, and on transfers that may explain it.
    pub(super) fn detail_sentences(&self) -> Vec<String> {
        let (last, levels, halves) = match self {
            Self::Inconclusive | Self::Restored(_) | Self::Drifting(_) => return Vec::new(),
            Self::FirstReadDiffers(_, halves) => {
                return halves.iter().map(HalfSeenTransfer::describe).collect();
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
            .map(|(total, since)| format!("{total} from {} on", explain::format_seconds(*since)))
            .collect();
        if levels.len() > listed.len() {
            listed.push(format!("{} more totals", levels.len() - listed.len()));
        }
        let course = format!("Consecutive reads found {}", listed.join(", then "));
        let (time, total) = (format_end_time(last), last.total());
        let end = format!("The last read, at {time}, found {total}");
        let course = (!levels.is_empty()).then_some(course);
        let halves = halves.iter().map(HalfSeenTransfer::describe);
        halves.chain(course).chain([end]).collect()
    }

    pub(super) fn involved_calls(&self) -> Vec<&'a Call> {
        match self {
            Self::Inconclusive => Vec::new(),
            Self::FirstReadDiffers(_, halves) => halves.iter().map(|half| half.transfer).collect(),
            Self::Restored(read) | Self::Drifting(read) => vec![read.call],
            Self::Lasting {
                last_valid,
                last,
                halves,
                ..
            } => {
                let last_valid = last_valid.map(|read| read.call);
                let halves = halves.iter().map(|half| half.transfer);
                last_valid
                    .into_iter()
                    .chain([last.call])
                    .chain(halves)
                    .collect()
            }
        }
    }
}

/// The index of the event at which the client stopped waiting for a call, with any outcome.
fn completion_index(call: &Call) -> u64 {
    call.completed.map_or(u64::MAX, |stamp| stamp.index)
}

fn format_end_time(read: &BalanceRead<'_>) -> String {
    explain::format_seconds(explain::end_time(read.call))
}

/// Returns each total that at least two consecutive reads found, with the time of the first of
/// those reads. A total that only one read found is omitted, since that read may just have seen
/// half of a transfer.
fn stable_totals(reads: &[BalanceRead<'_>]) -> Vec<(i128, Nanos)> {
    let mut levels: Vec<(i128, Nanos)> = Vec::new();
    for run in reads.chunk_by(|a, next| a.total() == next.total()) {
        let [first, _, ..] = run else {
            continue;
        };
        let total = first.total();
        if levels.last().is_none_or(|(before, _)| *before != total) {
            levels.push((total, explain::end_time(first.call)));
        }
    }
    levels
}

#[cfg(test)]
mod tests {
    use super::super::BankChecker;
    use crate::checker::{Budget, Checker as _};
    use tribunal_results::RunRecord;
    use tribunal_results::history::journal;
    use tribunal_results::verdict::proof::ProvenAnomaly;

    /// A read of two accounts, or a transfer of 5 between them. A `Slow` transfer is still in
    /// progress during the next read.
    enum Step {
        Read(i64, i64),
        Transfer,
        Slow,
    }
    use Step::{Read, Slow, Transfer};

    fn anomalies(steps: &[Step]) -> Vec<ProvenAnomaly> {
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
                Read(a, two) => {
                    event(0, "invoke", "balances", "");
                    let held = format!(r#","value":[[1,{a}],[2,{two}]]"#);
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

    /// The sentence of the first wrong total, from the amount onward, and all its facts.
    fn first_anomaly(steps: &[Step]) -> (String, String) {
        let anomalies = anomalies(steps);
        let first = anomalies.first().unwrap();
        assert_eq!(first.name, "wrong-total");
        let (_, found) = first.sentence.split_once("and found ").unwrap();
        (found.to_owned(), first.facts.join(" "))
    }

    #[test]
    fn a_half_visible_transfer_creates_no_money() {
        let (found, _) = first_anomaly(&[Read(50, 50), Slow, Read(45, 50), Read(45, 55)]);
        assert_eq!(
            found,
            "a total of 95, which is 5 too little, as if 1 transfer in progress had been only half visible"
        );
    }

    #[test]
    fn several_half_visible_transfers_create_no_money() {
        let (found, _) = first_anomaly(&[
            Read(50, 50),
            Slow,
            Read(45, 50),
            Slow,
            Read(40, 55),
            Read(40, 60),
        ]);
        assert!(found.ends_with("had been only half visible"), "{found}");
    }

    #[test]
    fn a_lasting_surplus_is_created_money() {
        let steps = [
            Read(50, 50),
            Slow,
            Read(50, 55),
            Transfer,
            Read(45, 60),
            Read(45, 60),
        ];
        let (found, facts) = first_anomaly(&steps);
        assert_eq!(
            found,
            "a total of 105, which is 5 too much: money was created after 0.100 s, and the total was never 100 again"
        );
        assert!(
            facts.contains(
                "Consecutive reads found 105 from 0.400 s on. The last read, at 1.100 s, found 105."
            ),
            "{facts}"
        );
        // The anomalies for later reads of the same surplus agree.
        for anomaly in anomalies(&steps).iter().take(2) {
            let text = "money was created after 0.100 s";
            assert!(anomaly.sentence.contains(text), "{}", anomaly.sentence);
        }
    }

    #[test]
    fn a_lasting_deficit_is_lost_money() {
        let (found, _) = first_anomaly(&[Read(50, 50), Transfer, Read(45, 50), Read(45, 50)]);
        assert_eq!(
            found,
            "a total of 95, which is 5 too little: money was lost after 0.100 s, and the total was never 100 again"
        );
    }

    #[test]
    fn each_step_of_the_total_is_listed() {
        let (found, facts) = first_anomaly(&[
            Read(50, 50),
            Read(50, 50),
            Read(50, 60),
            Read(50, 60),
            Read(50, 30),
            Read(50, 30),
        ]);
        assert!(found.starts_with("a total of 110, which is 10 too much: money was created"));
        let course =
            "found 100 from 0.100 s on, then 110 from 0.500 s on, then 80 from 0.900 s on.";
        assert!(facts.contains(course), "{facts}");
        assert!(
            facts.contains("The last read, at 1.100 s, found 80."),
            "{facts}"
        );
    }

    #[test]
    fn a_surplus_in_several_reads_is_reported_even_if_it_ends() {
        let (found, _) =
            first_anomaly(&[Read(50, 50), Slow, Read(50, 55), Read(50, 55), Read(45, 55)]);
        assert_eq!(
            found,
            "a total of 105, which is 5 too much: money was created, and the total was 100 again at 0.900 s"
        );
    }

    #[test]
    fn a_total_that_drifts_past_the_expected_one_is_wrong() {
        let (found, _) = first_anomaly(&[
            Read(50, 50),
            Slow,
            Read(50, 55),
            Read(45, 55),
            Read(40, 50),
            Read(40, 45),
        ]);
        assert_eq!(
            found,
            "a total of 105, which is 5 too much: money was created or lost: the final total was 85, at 1.100 s"
        );
    }

    #[test]
    fn a_half_visible_transfer_in_the_first_read_creates_no_money() {
        let (found, _) =
            first_anomaly(&[Slow, Read(45, 50), Read(45, 55), Read(45, 55), Read(45, 55)]);
        assert_eq!(
            found,
            "a total of 100, which is 5 too much: only the read at 0.200 s found 95, as if 1 transfer in progress \
             had been only half visible"
        );
    }

    #[test]
    fn negative_balances_count_toward_the_total() {
        let (found, _) = first_anomaly(&[Read(-50, 20), Read(-50, 10), Read(-60, 20)]);
        assert_eq!(
            found,
            "a total of -40, which is 10 too little: money was lost after 0.100 s, and the total was never -30 again"
        );
    }
}
