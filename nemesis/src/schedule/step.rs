//! A schedule, written by hand or recorded by an earlier run: what begins when, and for how long. A step
//! begins at a time, or when a [`StepTrigger`] fires: an operation, a leader, a status, a line in a log.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value as Json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tribunal_results::OperationKind;
use tribunal_results::options::HumanDuration;
use tribunal_results::options::forms::{As, DurationFormat, PositiveDurationFormat};
use wildmatch::WildMatchPattern;

use super::NemesisPlan;
use super::plan::FaultPlan;
use crate::fault::Injection;

/// One fault of a schedule: `{at: 1.5s, hold: 500ms, type: kill, nodes: [n1]}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "StepFields")]
pub struct ScheduleStep {
    /// When it begins.
    #[serde(flatten)]
    pub start: StepStart,
    /// How long it lasts.
    pub hold: HumanDuration,
    /// What it is.
    #[serde(flatten)]
    pub act: StepAction,
}

/// When a step begins.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepStart {
    /// This long after the workload began.
    At(HumanDuration),
    /// When this is seen.
    #[serde(alias = "after")]
    When(StepTrigger),
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum StepAction {
    /// Exactly this injection, with every choice made before.
    Given {
        /// The injection.
        injection: Injection,
    },
    /// A fault that chooses when it begins.
    Drawn(FaultPlan),
}

impl StepAction {
    /// The name of its fault.
    pub fn fault(&self) -> &str {
        match self {
            Self::Given { injection } => &injection.fault,
            Self::Drawn(plan) => &plan.fault,
        }
    }
}

#[derive(Deserialize)]
struct StepFields {
    #[serde(default, deserialize_with = "As::<DurationFormat>::deserialize")]
    at: Option<HumanDuration>,
    #[serde(default, alias = "after", deserialize_with = "read_trigger")]
    when: Option<StepTrigger>,
    #[serde(
        default = "half_a_second",
        deserialize_with = "As::<PositiveDurationFormat>::deserialize"
    )]
    hold: HumanDuration,
    injection: Option<Injection>,
    #[serde(flatten)]
    fault: Map<String, Json>,
}

const fn half_a_second() -> HumanDuration {
    HumanDuration::millis(500)
}

impl TryFrom<StepFields> for ScheduleStep {
    type Error = String;

    fn try_from(fields: StepFields) -> Result<Self, String> {
        let start = match (fields.at, fields.when) {
            (Some(at), None) => StepStart::At(at),
            (None, Some(cue)) => StepStart::When(cue),
            _ => {
                return Err(
                    "a step needs one of `at`, `after` and `when`, such as `at: 1.5s`".into(),
                );
            }
        };
        let act = match fields.injection {
            Some(injection) if fields.fault.is_empty() => StepAction::Given { injection },
            Some(_) => return Err("a step with an `injection` has no other fault".into()),
            None => {
                let fault = FaultPlan::deserialize(Json::Object(fields.fault));
                StepAction::Drawn(fault.map_err(|e| e.to_string())?)
            }
        };
        let hold = fields.hold;
        Ok(Self { start, hold, act })
    }
}

/// An event that a step waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub enum StepTrigger {
    /// This many operations of a kind were acknowledged.
    Ok {
        /// The kind, by name.
        ok: String,
        /// How many of them.
        #[serde(default = "once")]
        count: u64,
    },
    /// A node begins to lead: it claims so, and did not when it was last asked.
    Leader {
        /// The node.
        leader: String,
    },
    /// A node's status, as `role: detail`, begins to match a pattern.
    Status {
        /// The pattern: text that must occur, in which `*` stands for any.
        status: String,
        /// The node; any if not given.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
    },
    /// A node prints a line that matches a pattern.
    Log {
        /// The pattern: text that must occur, in which `*` stands for any.
        log: String,
        /// The node; any if not given.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
        /// How many such lines.
        #[serde(default = "once")]
        count: u64,
    },
}

const fn once() -> u64 {
    1
}

/// Examples of triggers, for error messages.
pub const CUES: &str = "{ok: write, count: 412}, {leader: n2}, {log: \"some * text\", node: n1} \
                        or {status: \"some * text\", node: n1}";

fn read_trigger<'de, D: Deserializer<'de>>(d: D) -> Result<Option<StepTrigger>, D::Error> {
    let cue = StepTrigger::deserialize(Json::deserialize(d)?);
    cue.map(Some)
        .map_err(|_| D::Error::custom(format!("must be one of {CUES}")))
}

/// An event that may trigger steps.
#[derive(Clone, Copy, Debug)]
pub enum TriggerEvent<'a> {
    /// An operation of that kind was acknowledged.
    Ok(OperationKind),
    /// A node began to lead.
    Leader(&'a str),
    /// A node has a new status.
    Status(&'a str, &'a str),
    /// A node printed a line.
    Line(&'a str, &'a str),
}

impl StepTrigger {
    /// The node that it names, if any.
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::Ok { .. } => None,
            Self::Leader { leader } => Some(leader),
            Self::Status { node, .. } | Self::Log { node, .. } => node.as_deref(),
        }
    }

    /// Checks the trigger before anything starts.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(&self) -> Result<(), String> {
        match self {
            Self::Ok { ok, .. } if OperationKind::from_name(ok).is_none() => {
                Err(format!("unknown operation `{ok}`"))
            }
            Self::Ok { count: 0, .. } | Self::Log { count: 0, .. } => {
                Err("`count` must be at least 1".into())
            }
            Self::Status { status: text, .. } | Self::Log { log: text, .. }
                if text.trim_matches('*').is_empty() =>
            {
                Err("the pattern matches everything".into())
            }
            _ => Ok(()),
        }
    }

    fn count(&self) -> u64 {
        match self {
            Self::Ok { count, .. } | Self::Log { count, .. } => *count,
            Self::Leader { .. } | Self::Status { .. } => 1,
        }
    }

    fn is_met_by(&self, sight: &TriggerEvent<'_>) -> bool {
        let of = |node: &Option<String>, who: &str| node.as_ref().is_none_or(|node| node == who);
        match (self, sight) {
            (Self::Ok { ok, .. }, TriggerEvent::Ok(kind)) => kind.name() == ok,
            (Self::Leader { leader }, TriggerEvent::Leader(who)) => leader == who,
            (Self::Status { status, node }, TriggerEvent::Status(who, text)) => {
                of(node, who) && matches(status, text)
            }
            (Self::Log { log, node, .. }, TriggerEvent::Line(who, text)) => {
                of(node, who) && matches(log, text)
            }
            _ => false,
        }
    }
}

/// Whether the parts of the pattern between its `*` occur in the text, in order.
fn matches(pattern: &str, text: &str) -> bool {
    // `?` is an ordinary character here, so a noncharacter takes its place as a wildcard.
    WildMatchPattern::<'*', { char::MAX }>::new(&format!("*{pattern}*")).matches(text)
}

/// The triggers of a plan's steps, to which those report who see events.
///
/// Each step counts what it still waits for: no event is lost, and no queue grows.
#[derive(Debug, Default)]
pub struct StepTriggers {
    armed: Vec<Option<ArmedTrigger>>,
    change: watch::Sender<Option<NemesisChange>>,
    quiet: watch::Sender<QuietPeriod>,
}

/// A time without faults that a test command requested.
#[derive(Debug, Default)]
struct QuietPeriod {
    until: Option<Instant>,
    /// Faults that have begun and are not healed yet.
    active_faults: usize,
}

impl QuietPeriod {
    fn is_on(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() < until)
    }
}

/// Counts a fault as active until it is dropped.
pub(super) struct FaultPermit<'a>(&'a watch::Sender<QuietPeriod>);

impl Drop for FaultPermit<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|quiet| quiet.active_faults -= 1);
    }
}

/// A change of the nemesis during a run. Faults in force stay as they are.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NemesisChange {
    /// The seed of all later draws.
    pub seed: u64,
    /// If given, later faults are drawn from this plan, and no further step begins.
    pub nemesis: Option<NemesisPlan>,
}

#[derive(Debug)]
struct ArmedTrigger {
    cue: StepTrigger,
    left: AtomicU64,
    met: watch::Sender<bool>,
}

impl StepTriggers {
    /// The triggers of a plan's steps.
    pub fn of(plan: &NemesisPlan) -> Self {
        let arm = |start: &StepStart| match start {
            StepStart::At(_) => None,
            StepStart::When(cue) => Some(ArmedTrigger {
                left: AtomicU64::new(cue.count()),
                cue: cue.clone(),
                met: watch::Sender::new(false),
            }),
        };
        Self {
            armed: plan.schedule.iter().map(|step| arm(&step.start)).collect(),
            change: watch::Sender::default(),
            quiet: watch::Sender::default(),
        }
    }

    /// Changes the nemesis from now on.
    pub fn change(&self, change: NemesisChange) {
        self.change.send_replace(Some(change));
    }

    /// Ends the faults in force, and returns when they are healed. No fault begins for `duration`
    /// after that.
    pub async fn suspend_faults(&self, duration: Duration) {
        let extend = || {
            let until = Instant::now().checked_add(duration);
            self.quiet
                .send_modify(|quiet| quiet.until = quiet.until.max(until));
        };
        extend();
        let is_healed = |quiet: &QuietPeriod| quiet.active_faults == 0 || !quiet.is_on();
        // Cannot fail: `self` owns the sender.
        let _ = self.quiet.subscribe().wait_for(is_healed).await;
        extend();
    }

    /// Lets a fault begin, unless faults are suspended.
    pub(super) fn permit_fault(&self) -> Option<FaultPermit<'_>> {
        let is_permitted = self.quiet.send_if_modified(|quiet| {
            let is_permitted = !quiet.is_on();
            quiet.active_faults += usize::from(is_permitted);
            is_permitted
        });
        is_permitted.then(|| FaultPermit(&self.quiet))
    }

    /// Returns when faults are suspended.
    pub(super) async fn suspended(&self) {
        let _ = self.quiet.subscribe().wait_for(QuietPeriod::is_on).await;
    }

    /// Returns when the current suspension is over; it may have been extended meanwhile.
    pub(super) async fn resumed(&self) {
        let until = self.quiet.borrow().until;
        if let Some(until) = until {
            sleep_until(until).await;
        }
    }

    pub(super) fn changes(&self) -> watch::Receiver<Option<NemesisChange>> {
        self.change.subscribe()
    }

    /// Whether a step waits for acknowledged operations.
    pub fn want_operations(&self) -> bool {
        self.want(|cue| matches!(cue, StepTrigger::Ok { .. }))
    }

    /// Whether a step waits for the status of nodes.
    pub fn want_status(&self) -> bool {
        self.want(|cue| matches!(cue, StepTrigger::Leader { .. } | StepTrigger::Status { .. }))
    }

    /// Whether a step waits for what nodes print.
    pub fn want_lines(&self) -> bool {
        self.want(|cue| matches!(cue, StepTrigger::Log { .. }))
    }

    fn want(&self, of: impl Fn(&StepTrigger) -> bool) -> bool {
        self.armed.iter().flatten().any(|armed| of(&armed.cue))
    }

    /// Reports an event. Never blocks.
    pub fn saw(&self, sight: &TriggerEvent<'_>) {
        for armed in self.armed.iter().flatten() {
            if !armed.cue.is_met_by(sight) {
                continue;
            }
            let less = |left: u64| left.checked_sub(1);
            let before = (armed.left).fetch_update(Ordering::AcqRel, Ordering::Acquire, less);
            if before == Ok(1) {
                armed.met.send_replace(true);
            }
        }
    }

    /// Returns when the step's trigger has fired; at once if it has none.
    pub(super) async fn met(&self, step: usize) {
        if let Some(Some(armed)) = self.armed.get(step) {
            // Cannot fail: `self` owns the sender.
            let _ = armed.met.subscribe().wait_for(|met| *met).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::check_step;
    use serde_json::json;

    #[test]
    fn a_trigger_pattern_is_unanchored_and_has_only_the_star_as_wildcard() {
        assert!(matches("became*term [2]", "n1 became leader in term [2]."));
        assert!(!matches("term*became", "n1 became leader in term 2"));
        assert!(matches("ready?", "is it ready? yes"));
        assert!(!matches("ready?", "ready!"));
    }
    use tokio::time::timeout;

    #[test]
    fn a_step_is_written_as_it_is_read() {
        for written in [
            json!({"at": "1500ms", "hold": "2s", "type": "kill", "nodes": ["n1"]}),
            json!({"when": {"ok": "write", "count": 412}, "hold": "2s", "type": "pause"}),
            json!({"when": {"leader": "n2"}, "hold": "2s", "type": "pause"}),
            json!({"at": "1s", "hold": "20ms", "injection": {
                "fault": "partition", "nodes": ["n1"], "links": [["n1", "n2"]],
                "what": "partition", "detail": null,
            }}),
        ] {
            let step: ScheduleStep = serde_json::from_value(written.clone()).unwrap();
            assert_eq!(check_step(&step), Ok(()));
            assert_eq!(json!(step), written);
        }
    }

    #[test]
    fn what_is_wrong_with_a_step_is_found_by_its_path() {
        let path = |step: serde_json::Value| {
            let step: ScheduleStep = serde_json::from_value(step).unwrap();
            check_step(&step).unwrap_err().path
        };
        let unknown = json!({"at": "1s", "hold": "1s", "type": "kil"});
        assert_eq!(path(unknown), "type");
        let option = json!({"at": "1s", "hold": "1s", "type": "kill", "node": "n1"});
        assert_eq!(path(option), "node");
        let cue = json!({"when": {"ok": "wrote"}, "hold": "1s", "type": "kill"});
        assert_eq!(path(cue), "when");
        let no_time = json!({"at": "1s", "hold": "0s", "type": "kill"});
        let error = serde_json::from_value::<ScheduleStep>(no_time).unwrap_err();
        assert_eq!(error.to_string(), "must be greater than zero");
    }

    fn cues(when: serde_json::Value) -> StepTriggers {
        let step = json!({"when": when, "hold": "1s", "type": "kill"});
        let plan = NemesisPlan {
            schedule: vec![serde_json::from_value(step).unwrap()],
            ..NemesisPlan::default()
        };
        StepTriggers::of(&plan)
    }

    async fn is_met(cues: &StepTriggers) -> bool {
        timeout(Duration::from_millis(1), cues.met(0)).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_count_is_met_by_exactly_so_many_of_that_kind() {
        let cues = cues(json!({"ok": "write", "count": 412}));
        assert!(cues.want_operations() && !cues.want_status() && !cues.want_lines());
        for _ in 0..411 {
            cues.saw(&TriggerEvent::Ok(OperationKind::Write));
            cues.saw(&TriggerEvent::Ok(OperationKind::Read));
        }
        assert!(!is_met(&cues).await);
        cues.saw(&TriggerEvent::Ok(OperationKind::Write));
        assert!(is_met(&cues).await);
        cues.saw(&TriggerEvent::Ok(OperationKind::Write));
        assert!(is_met(&cues).await, "what was seen stays seen");
    }

    #[tokio::test(start_paused = true)]
    async fn who_leads_and_what_is_printed_is_told_by_node() {
        let leads = cues(json!({"leader": "n2"}));
        leads.saw(&TriggerEvent::Leader("n1"));
        assert!(!is_met(&leads).await);
        leads.saw(&TriggerEvent::Leader("n2"));
        assert!(is_met(&leads).await);
        let prints = cues(json!({"log": "prepared*7", "node": "n1"}));
        for (node, line) in [("n2", "prepared 7"), ("n1", "7 prepared"), ("n1", "ready")] {
            prints.saw(&TriggerEvent::Line(node, line));
        }
        assert!(!is_met(&prints).await);
        prints.saw(&TriggerEvent::Line(
            "n1",
            "12: prepared transaction 7 of p4",
        ));
        assert!(is_met(&prints).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_status_is_told_by_node_and_pattern_and_only_lines_are_counted() {
        let status = cues(json!({"status": "leader*ballot 3", "node": "n2"}));
        assert!(status.want_status() && !status.want_operations() && !status.want_lines());
        for (node, text) in [("n1", "leader: ballot 3"), ("n2", "leader: ballot 2")] {
            status.saw(&TriggerEvent::Status(node, text));
            status.saw(&TriggerEvent::Line("n2", "leader: ballot 3"));
        }
        assert!(!is_met(&status).await);
        status.saw(&TriggerEvent::Status("n2", "leader: ballot 3"));
        assert!(is_met(&status).await);
        let third = cues(json!({"log": "elected", "count": 3}));
        assert!(third.want_lines() && !third.want_operations() && !third.want_status());
        for node in ["n1", "n2"] {
            third.saw(&TriggerEvent::Line(node, "n2 is elected"));
            third.saw(&TriggerEvent::Line(node, "n2 is not"));
            assert!(!is_met(&third).await);
        }
        third.saw(&TriggerEvent::Line("n3", "n3 is elected"));
        assert!(is_met(&third).await);
    }

    #[test]
    fn cues_that_mean_nothing_are_refused() {
        let check = |cue| serde_json::from_value::<StepTrigger>(cue).unwrap().check();
        assert!(check(json!({"ok": "write", "count": 0})).is_err());
        assert!(check(json!({"ok": "wrote"})).is_err());
        assert!(check(json!({"log": "**"})).is_err());
        assert_eq!(check(json!({"status": "leader*ballot 3"})), Ok(()));
        assert!(serde_json::from_value::<StepTrigger>(json!({"log": "a", "nod": "n1"})).is_err());
    }
}
