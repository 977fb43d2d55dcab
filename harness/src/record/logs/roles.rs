//! Finds the log lines in which nodes announce their roles, for a cluster that has no `status`.

use std::collections::VecDeque;

use tribunal_results::Nanos;
use tribunal_results::run::RunDir;

use super::clock::LogFile;
use super::line::LogLine;
use super::pattern::{LINES_MAX, extract_message};

const ANNOUNCEMENTS_MAX: usize = 6;
/// The words for a change, and for the role that one of the next words names.
#[rustfmt::skip]
const CHANGES: [&str; 14] = [
    "became", "become", "becomes", "becoming", "elected", "promoted", "demoted", "entering", "now", "am",
    "transition", "transitioning", "switching", "converting",
];
const LEADING_ROLES: [&str; 4] = ["leader", "primary", "master", "coordinator"];
const FOLLOWING_ROLES: [&str; 4] = ["follower", "secondary", "backup", "standby"];
const DISTANCE_MAX: usize = 4;
const NEGATIONS: [&str; 6] = ["not", "no", "cannot", "failed", "unable", "waiting"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

fn find_announced_role(line: &str) -> Option<Role> {
    let text = extract_message(line).to_lowercase();
    let words = Vec::from_iter(
        text.split(|c: char| !c.is_alphabetic())
            .filter(|word| !word.is_empty()),
    );
    let steps_down = |pair: &[&str]| pair[0].starts_with("step") && pair[1] == "down";
    if words.windows(2).any(steps_down) {
        return Some(Role::Follower);
    }
    let change = words.iter().position(|word| CHANGES.contains(word))?;
    let end = words.len().min(change + 1 + DISTANCE_MAX);
    if words[..end].iter().any(|word| NEGATIONS.contains(word)) {
        return None;
    }
    // In "from leader to follower", the last role is the new one.
    words[change..end].iter().rev().find_map(|word| {
        let leads = LEADING_ROLES.contains(word).then_some(Role::Leader);
        leads.or(FOLLOWING_ROLES.contains(word).then_some(Role::Follower))
    })
}

/// The last announcements up to `end` in which a node takes the lead, or gives it up. Of those before `start`,
/// only claims that still hold.
pub(super) fn find_role_changes(
    dir: &RunDir,
    nodes: &[String],
    start: Nanos,
    end: Nanos,
) -> Vec<LogLine> {
    let mut changes = Vec::new();
    for file in LogFile::list(dir, nodes) {
        let times = file.read_times();
        let (mut own, mut last_role) = (VecDeque::new(), Role::Follower);
        let count = times.count_until(end);
        let ranges = [
            0..count.min(LINES_MAX),
            count.saturating_sub(LINES_MAX)..count,
        ];
        file.visit_lines(ranges, |number, line| {
            let Some(role) =
                find_announced_role(line).filter(|role| [*role, last_role] != [Role::Follower; 2])
            else {
                return;
            };
            last_role = role;
            let time = times.time_of(number);
            if time < start {
                own.clear();
            } else if own.len() == ANNOUNCEMENTS_MAX {
                own.pop_front();
            }
            if time >= start || role == Role::Leader {
                own.push_back(LogLine::new(&file, number, time, line));
            }
        });
        changes.extend(own);
    }
    changes.sort_by(LogLine::compare);
    changes.split_off(changes.len().saturating_sub(ANNOUNCEMENTS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_words_announce_a_role() {
        use Role::{Follower, Leader};
        for (line, expected) in [
            ("8e9e05c5 became leader at term 2", Some(Leader)),
            (
                "[INFO] raft: entering leader state: leader=\"Node at :1\"",
                Some(Leader),
            ),
            (
                r#"{"level":"info","msg":"I am now the PRIMARY"}"#,
                Some(Leader),
            ),
            ("promoted to master", Some(Leader)),
            ("transition from LEADER to FOLLOWER", Some(Follower)),
            ("stepping down: a higher term", Some(Follower)),
            ("failed to become leader", None),
            ("I am not the leader", None),
            ("forwarding to leader n2", None),
        ] {
            assert_eq!(find_announced_role(line), expected, "{line}");
        }
    }
}
