//! Describes what a run showed, without names and numbers, and counts that over a search.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};

use tribunal_nemesis::network::cut_off;
use tribunal_results::history::fault::{FaultEvent, LeaderEvent, NodeEvent};
use tribunal_results::run::RunDir;
use tribunal_results::{Call, FaultPhase, History, Nanos, NodeId, NodeState, Outcome};

use super::asserted;

/// The most different log lines that are kept of a run.
const LINES_MAX: usize = 200;
/// Only the first words of a log line are compared.
const WORDS_MAX: usize = 6;
/// In bytes, of each file that a node wrote.
const OUTPUT_MAX: u64 = 4 << 20;

enum BehaviourEvent<'a> {
    Fault(&'a FaultEvent),
    Leader(&'a LeaderEvent),
    Node(&'a NodeEvent),
    Done(&'a Call),
}

struct BehaviourTracker<'a> {
    nodes: &'a [NodeId],
    faults: BTreeMap<u64, String>,
    /// Nodes that claim to lead.
    leaders: BTreeSet<&'a NodeId>,
    led: BTreeSet<&'a NodeId>,
    starts: BTreeMap<&'a NodeId, Nanos>,
    seen: Behaviours,
}

/// What a run showed, each with the time when it first did, if that is known.
pub(super) type Behaviours = BTreeMap<String, Option<Nanos>>;

pub(super) fn read_behaviours(dir: &RunDir, history: &History, nodes: &[NodeId]) -> Behaviours {
    let mut walk = BehaviourTracker {
        nodes,
        faults: BTreeMap::new(),
        leaders: BTreeSet::new(),
        led: BTreeSet::new(),
        starts: BTreeMap::new(),
        seen: Behaviours::new(),
    };
    for (time, moment) in moments(history) {
        walk.observe(time, &moment);
    }
    let lines = nodes.iter().flat_map(|node| printed(dir, node));
    let lines: BTreeSet<String> = lines.collect();
    let mut seen = walk.seen;
    seen.extend(lines.into_iter().take(LINES_MAX).map(|line| (line, None)));
    seen.extend(asserted::read(dir));
    seen
}

fn moments(history: &History) -> Vec<(Nanos, BehaviourEvent<'_>)> {
    let faults = history.fault_events();
    let mut all: Vec<_> = faults
        .map(|(at, it)| (at, BehaviourEvent::Fault(it)))
        .collect();
    let leaders = history.leader_events().iter();
    all.extend(leaders.map(|(at, it)| (*at, BehaviourEvent::Leader(it))));
    let nodes = history.node_events().iter();
    all.extend(nodes.map(|(at, it)| (*at, BehaviourEvent::Node(it))));
    let ends = history.calls().iter();
    all.extend(
        ends.filter_map(|call| Some((call.completed.as_ref()?.time, BehaviourEvent::Done(call)))),
    );
    all.sort_by_key(|(at, _)| *at);
    all
}

impl<'a> BehaviourTracker<'a> {
    fn observe(&mut self, time: Nanos, moment: &BehaviourEvent<'a>) {
        let said = match moment {
            BehaviourEvent::Fault(event) => self.fault(event),
            BehaviourEvent::Leader(event) => self.leader(event),
            BehaviourEvent::Node(event) => self.node(time, event),
            BehaviourEvent::Done(call) => {
                let kind = call.operation.kind().name();
                let end = match call.outcome {
                    Outcome::Ok(_) => "succeeds",
                    Outcome::Fail(_) => "fails",
                    _ => "has an unknown end",
                };
                Some(format!("{kind} {end}"))
            }
        };
        if let Some(said) = said {
            let meanwhile: BTreeSet<&str> = self.faults.values().map(String::as_str).collect();
            let meanwhile = Vec::from_iter(meanwhile).join(" and ");
            let said = match meanwhile.is_empty() {
                true => said,
                false => format!("{said}, during {meanwhile}"),
            };
            self.seen.entry(said).or_insert(Some(time));
        }
    }

    fn fault(&mut self, event: &FaultEvent) -> Option<String> {
        match event.phase {
            FaultPhase::Injected if event.skipped.is_none() => {
                let cut = cut_off(&event.links, self.nodes);
                let hit = if cut.is_empty() { &event.nodes } else { &cut };
                let said = format!("{} of {}", event.fault, self.role(hit));
                // A fault is not described by itself.
                let others: BTreeSet<&str> = self.faults.values().map(String::as_str).collect();
                let meets = Vec::from_iter(others).join(" and ");
                self.faults.insert(event.id, said.clone());
                (!meets.is_empty()).then(|| format!("{said} begins after {meets}"))
            }
            FaultPhase::Healed => {
                self.faults.remove(&event.id);
                None
            }
            _ => None,
        }
    }

    fn role(&self, hit: &[NodeId]) -> &'static str {
        let leads = hit.iter().any(|node| self.leaders.contains(node));
        let led = hit.iter().any(|node| self.led.contains(node));
        match (hit.len(), leads, led) {
            (n, ..) if n == self.nodes.len() => "all",
            (1, true, _) => "the leader",
            (_, true, _) => "the leader and others",
            (_, _, true) => "a former leader",
            (1, ..) if self.led.is_empty() => "a node",
            _ if self.led.is_empty() => "some nodes",
            (1, ..) => "a follower",
            _ => "followers",
        }
    }

    fn leader(&mut self, event: &'a LeaderEvent) -> Option<String> {
        if !event.leads {
            self.leaders.remove(&event.node);
            return Some("a leader steps down".into());
        }
        let again = !self.led.insert(&event.node);
        let others = !self.leaders.is_empty();
        self.leaders.insert(&event.node);
        let who = if again { "a former leader" } else { "a node" };
        let beside = if others { " beside another" } else { "" };
        Some(format!("{who} begins to lead{beside}"))
    }

    fn node(&mut self, time: Nanos, event: &'a NodeEvent) -> Option<String> {
        match event.state {
            NodeState::Starting => {
                self.starts.insert(&event.node, time);
                None
            }
            NodeState::Ready => {
                let took = time.saturating_sub(self.starts.remove(&event.node)?) / 1_000_000;
                // Rounded up to a power of four, since times vary from run to run.
                let bound = 4_u64.pow(took.max(1).ilog(4) + 1);
                Some(format!("a node is ready within {bound} ms"))
            }
            NodeState::Died => Some("a node ends by itself".into()),
            _ => None,
        }
    }
}

fn printed(dir: &RunDir, node: &NodeId) -> BTreeSet<String> {
    let mut kinds = BTreeSet::new();
    for name in ["stderr", "stdout"] {
        let Ok(file) = std::fs::File::open(dir.node(node).join(name)) else {
            continue;
        };
        let output = BufReader::new(std::io::Read::take(file, OUTPUT_MAX));
        for line in output.split(b'\n').map_while(Result::ok) {
            if kinds.len() >= LINES_MAX {
                return kinds;
            }
            kinds.extend(kind_of(&String::from_utf8_lossy(&line)));
        }
    }
    kinds
}

/// The first words of a line, without those that contain digits.
fn kind_of(line: &str) -> Option<String> {
    let plain = |word: &&str| !word.contains(|c: char| c.is_ascii_digit());
    let words = line.split_whitespace().filter(plain).take(WORDS_MAX);
    let words = Vec::from_iter(words).join(" ");
    let says = words.contains(char::is_alphabetic);
    says.then(|| format!("a node prints \"{words}\""))
}

#[derive(Clone, Debug, Default)]
pub struct BehaviourCoverage {
    runs: u64,
    /// For each behaviour, the first run that showed it, and whether another one did.
    seen: BTreeMap<String, (u64, bool)>,
}

impl BehaviourCoverage {
    pub(super) fn add(&mut self, shown: &Behaviours) -> Vec<String> {
        let run = self.runs;
        self.runs += 1;
        let mut new = Vec::new();
        for behaviour in shown.keys() {
            match self.seen.get_mut(behaviour) {
                Some((_, again)) => *again = true,
                None => {
                    new.push(behaviour.clone());
                    self.seen.insert(behaviour.clone(), (run, false));
                }
            }
        }
        new
    }

    /// Whether only one run showed it.
    pub(super) fn is_rare(&self, behaviour: &str) -> bool {
        self.seen.get(behaviour).is_some_and(|(_, again)| !again)
    }

    pub const fn runs(&self) -> u64 {
        self.runs
    }

    pub fn behaviours(&self) -> usize {
        self.seen.len()
    }

    /// The probability that the next run shows something new, by Good's estimate (1953).
    pub fn more(&self) -> f64 {
        let alone = self.seen.values().filter(|(_, again)| !again);
        let alone: BTreeSet<u64> = alone.map(|(run, _)| *run).collect();
        match self.runs {
            0 => 1.0,
            runs => alone.len() as f64 / runs as f64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BehaviourCoverage, *};
    use tribunal_results::journal;

    const HISTORY: &str = r#"{"format":"tribunal-history","version":2,"nodes":["n1","n2","n3"]}
{"index":0,"time":1,"process":"nemesis","node":"n1","type":"info","f":"leader","value":{"leads":true}}
{"index":1,"time":2,"process":0,"node":"n1","type":"invoke","f":"read","key":1}
{"index":2,"time":3,"process":0,"node":"n1","type":"ok","f":"read","key":1}
{"index":3,"time":4,"process":"nemesis","type":"invoke","f":"pause","value":{"id":0,"phase":"inject"}}
{"index":4,"time":5,"process":"nemesis","type":"info","f":"pause","value":{"id":0,"phase":"injected","nodes":["n1"]}}
{"index":5,"time":6,"process":"nemesis","node":"n2","type":"info","f":"leader","value":{"leads":true}}
{"index":6,"time":7,"process":"nemesis","type":"info","f":"kill","value":{"id":1,"phase":"injected","nodes":["n3"]}}
{"index":7,"time":8,"process":"nemesis","type":"info","f":"pause","value":{"id":0,"phase":"healed"}}
{"index":8,"time":9,"process":0,"node":"n1","type":"invoke","f":"read","key":1}
{"index":9,"time":10,"process":0,"node":"n1","type":"fail","f":"read","key":1}
"#;

    #[test]
    fn what_happens_is_told_by_roles_and_by_what_is_broken_meanwhile() {
        let history = journal::read(HISTORY.as_bytes()).unwrap().history;
        let nodes = ["n1", "n2", "n3"].map(NodeId::from);
        let empty = tempfile::tempdir().unwrap();
        let seen = read_behaviours(&RunDir::at(empty.path()), &history, &nodes);
        let expected = [
            "a node begins to lead",
            "a node begins to lead beside another, during pause of the leader",
            "kill of a follower begins after pause of the leader, during kill of a follower and \
             pause of the leader",
            "read fails, during kill of a follower",
            "read succeeds",
        ];
        assert_eq!(Vec::from_iter(seen.keys()), expected);
        assert_eq!(seen["read succeeds"], Some(3));
    }

    #[test]
    fn lines_are_told_apart_by_their_words() {
        let kind = |line| kind_of(line).unwrap_or_default();
        let down = "a node prints \"link to is down\"";
        assert_eq!(kind("2026-12-21T09:25:20.286916Z link to n2 is down"), down);
        assert_eq!(kind("link to n3 is down"), down);
        assert_eq!(kind_of("17 [3] --"), None);
    }

    #[test]
    fn what_only_one_run_showed_says_how_much_is_unseen() {
        let mut covered = BehaviourCoverage::default();
        let mut add = |shown: &[&str]| {
            let shown = shown.iter().map(|it| ((*it).to_owned(), None)).collect();
            let new = covered.add(&shown);
            (new, covered.more())
        };
        let owned = |names: &[&str]| Vec::from_iter(names.iter().map(|it| (*it).to_owned()));
        assert_eq!(add(&["a", "b"]), (owned(&["a", "b"]), 1.0));
        assert_eq!(add(&["a"]), (owned(&[]), 0.5));
        assert_eq!(add(&["a", "b"]), (owned(&[]), 0.0));
        assert_eq!(add(&["a", "c"]), (owned(&["c"]), 0.25));
        assert_eq!((covered.runs(), covered.behaviours()), (4, 3));
    }
}
