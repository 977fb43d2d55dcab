//! Chooses the log lines for the account of a violation, and for the report.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::report::account::{Account, AccountEntry, EntryKind};
use tribunal_results::run::RunDir;
use tribunal_results::{History, Nanos};

use super::clock::LogFile;
use super::cut::LogCut;
use super::line::LogLine;
use super::pattern::{LINES_MAX, PATTERNS_MAX, UsualPatterns, pattern_of};
use super::roles::find_role_changes;

const UNUSUAL_LINES_MAX: usize = 4;
/// A pattern is rare if at most one in this many passing runs has it.
const RARITY: u64 = 10;
/// A line that repeats more often is mostly about retries.
const REPEATS_MAX: u64 = 3;
/// Lines are seen a little later than the events that they describe.
const DELAY: Nanos = 50_000_000;
/// The lines of all nodes that a report shows in one order.
const EXCERPT_LINES_MAX: usize = 2_000;

/// The unusual lines, and the changes of roles if the history has none, in their order.
pub(crate) fn find_account_lines(
    dir: &RunDir,
    nodes: &[String],
    account: &Account,
    history: &History,
) -> Vec<AccountEntry> {
    let mut lines = find_unusual_lines(dir, nodes, account, history);
    if nodes.len() > 1 && history.leader_events().is_empty() {
        let (start, end) = account.span;
        lines.extend(find_role_changes(
            dir,
            nodes,
            start,
            end.saturating_add(DELAY),
        ));
    }
    lines.sort_by(LogLine::compare);
    lines.dedup_by(|line, before| line.place == before.place);
    lines.into_iter().map(|line| line.entry).collect()
}

/// The lines within the account's time whose patterns are rare in passing runs, and absent before the
/// first fault. Those that occur seldom, and near an event of their node, come first.
fn find_unusual_lines(
    dir: &RunDir,
    nodes: &[String],
    account: &Account,
    history: &History,
) -> Vec<LogLine> {
    let (usual, (from, to)) = (UsualPatterns::load(dir), account.span);
    let calm_until = history
        .fault_events()
        .next()
        .map_or(from, |(time, _)| time.min(from));
    let (mut calm, mut found) = (
        BTreeSet::new(),
        BTreeMap::<String, (u64, Nanos, LogLine)>::new(),
    );
    for file in LogFile::list(dir, nodes) {
        let times = file.read_times();
        let [early, first, end] =
            [calm_until, from, to.saturating_add(DELAY)].map(|it| times.count_until(it));
        let ranges = [
            0..early.min(LINES_MAX),
            first..end.min(first + LINES_MAX),
            first.max(end.saturating_sub(LINES_MAX))..end,
        ];
        file.visit_lines(ranges, |number, line| {
            let Some(pattern) =
                pattern_of(line).filter(|_| calm.len() + found.len() < PATTERNS_MAX)
            else {
                return;
            };
            if number < early {
                calm.insert(pattern);
                return;
            }
            let time = times.time_of(number);
            let distance = account.distance_to_event(&file.node, time);
            let entry = || LogLine::new(&file, number, time, line);
            let (count, nearest, best) = found
                .entry(pattern)
                .or_insert_with(|| (0, distance, entry()));
            *count += 1;
            if distance < *nearest {
                (*nearest, *best) = (distance, entry());
            }
        });
    }
    found.retain(|pattern, _| !calm.contains(pattern));
    choose_rarest(found, &usual)
}

/// `found` has, for each pattern, its count, its least distance to an event, and that line.
fn choose_rarest(
    found: BTreeMap<String, (u64, Nanos, LogLine)>,
    usual: &UsualPatterns,
) -> Vec<LogLine> {
    let mut ranked = Vec::from_iter(found.into_iter().filter_map(
        |(pattern, (count, distance, entry))| {
            let runs = usual.counts.get(&pattern).copied().unwrap_or_default();
            let is_severe = ["error", "fatal", "panic"]
                .iter()
                .any(|word| pattern.to_lowercase().contains(word));
            (runs <= usual.runs / RARITY)
                .then_some(((runs, count > REPEATS_MAX, !is_severe, distance), entry))
        },
    ));
    ranked.sort_by_key(|it| it.0);
    // Neither the errors of one node nor its other lines may take all places.
    let mut counts = BTreeMap::new();
    ranked.retain(|((_, _, is_mild, _), line)| {
        let count = counts
            .entry((line.entry.node.clone(), *is_mild))
            .or_insert(0);
        *count += 1;
        *count <= UNUSUAL_LINES_MAX / 2
    });
    ranked
        .into_iter()
        .map(|it| it.1)
        .take(UNUSUAL_LINES_MAX)
        .collect()
}

/// The lines of all nodes. Of a long log, only those around the account's events, or else the last.
pub(crate) fn read_excerpts(
    dir: &RunDir,
    nodes: &[String],
    account: &Account,
) -> Vec<AccountEntry> {
    let mut files = Vec::from_iter(
        LogFile::list(dir, nodes)
            .into_iter()
            .map(|it| (it.read_times(), it)),
    );
    // Short files leave their share to the longer ones.
    files.sort_by_key(|(times, _)| times.count_until(Nanos::MAX));
    let moments = Vec::from_iter(account.entries.iter().map(|it| it.time).chain([Nanos::MAX]));
    let mut entries = Vec::new();
    for (index, (times, file)) in files.iter().enumerate() {
        let (total, share) = (
            times.count_until(Nanos::MAX),
            EXCERPT_LINES_MAX.saturating_sub(entries.len()) / (files.len() - index),
        );
        let width = if total <= share {
            total
        } else {
            share / moments.len()
        };
        let ends = moments
            .iter()
            .map(|time| (times.count_until(*time) + width / 4).clamp(width, total));
        let mut next = 0;
        file.visit_lines(ends.map(|end| end - width..end), |number, line| {
            let entry = |kind, text: &str| {
                AccountEntry::new(times.time_of(number), kind, Some(&file.node), text)
            };
            if number > next {
                entries.push(entry(
                    EntryKind::Omission,
                    &format!("… {} lines of {} are not shown", number - next, file.node),
                ));
            }
            entries.push(entry(EntryKind::Log, line));
            let count = LogCut::parse(line.as_bytes()).map_or(1, |cut| cut.lines);
            next = number.saturating_add(count);
        });
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_has_the_claims_to_lead_and_keeps_the_order_of_simultaneous_lines() {
        let folder = tempfile::tempdir().unwrap();
        let dir = RunDir::at(folder.path());
        let nodes = ["n1", "n2", "n3"].map(str::to_owned);
        let logs = [
            (
                "became leader at term 1\nbecame follower\nbecame leader at term 2\n",
                "1 3\n",
            ),
            ("became follower\nbecame leader at term 2\n", "1 1\n12 2\n"),
            ("zone is full\nan error follows\n", "15 2\n"),
        ];
        for (node, (text, times)) in nodes.iter().zip(logs) {
            std::fs::create_dir_all(dir.node(node)).unwrap();
            std::fs::write(dir.node(node).join("stderr"), text).unwrap();
            std::fs::write(dir.node(node).join("stderr.times"), times).unwrap();
        }
        let account = Account {
            span: (10, 20),
            ..Account::default()
        };
        let lines = find_account_lines(&dir, &nodes, &account, &History::default());
        assert_eq!(
            Vec::from_iter(lines.iter().map(ToString::to_string)),
            [
                "n1 │ became leader at term 2",
                "n2 │ became leader at term 2",
                "n3 │ zone is full",
                "n3 │ an error follows"
            ]
        );
    }
}
