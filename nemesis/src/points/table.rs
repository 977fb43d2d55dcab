//! The points that have occurred, how often each fault has tried them, and the traps that are set.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::sync::{Notify, oneshot};
use tribunal_results::NodeId;
use tribunal_results::history::points::PointCoverage;
use tribunal_results::history::request::RequestKind;
use tribunal_targets::custom::command::groups::group_of;
use wildmatch::WildMatch;

use super::PathPatterns;
use super::pattern::mentions_path;
use crate::lock_mutex;

/// The number of points that are recorded for one fault. Further ones are only counted.
const POINTS_MAX: usize = 2000;
/// The number of untried points that the coverage names.
const LISTED_MAX: usize = 20;

/// Where a point occurs: at the disk of a node, or on the connections from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Site {
    pub(crate) from: Option<NodeId>,
    pub(crate) node: NodeId,
}

impl Site {
    pub(crate) fn disk(node: &NodeId) -> Self {
        let node = node.clone();
        Self { from: None, node }
    }

    /// The groups of the site's nodes. The nodes of a group run one program, and share its points.
    pub(super) fn place(&self) -> String {
        let group = |node: &NodeId| match group_of(node) {
            Some(group) => group.to_owned(),
            None if &**node == "clients" => node.to_string(),
            None => "nodes".to_owned(),
        };
        match &self.from {
            Some(from) => format!(" ({} → {})", group(from), group(&self.node)),
            None => group_of(&self.node).map_or(String::new(), |group| format!(" ({group})")),
        }
    }
}

/// Where a point lies in relation to its file call or request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Moment {
    /// The call or request has not taken effect yet.
    Before,
    /// It has taken effect, but its caller does not know that yet.
    After,
    /// A message that gets no reply has left its sender, and will arrive.
    #[serde(skip)]
    Sent,
}

impl Moment {
    /// The moments that a crash fault selects with this value of its option `moment`.
    pub(crate) const fn as_filter(self) -> &'static [Self] {
        match self {
            Self::Before => &[Self::Before],
            Self::After | Self::Sent => &[Self::After, Self::Sent],
        }
    }
}

/// One occurrence of a point.
#[derive(Clone, Debug)]
pub(crate) struct Occurrence {
    pub(crate) site: Site,
    /// The name of the point, with patterns for paths: `rename(*.tmp, *) after fsync(*.tmp)`.
    pub(crate) name: String,
    /// The name that earlier releases recorded, if it may differ.
    pub(crate) earlier_name: Option<String>,
    /// See [`PointCoverage::is_ambiguous`].
    pub(crate) is_ambiguous: bool,
    /// Describes this occurrence, with its own paths: `between fsync(a.tmp) and rename(a.tmp, a)`.
    pub(crate) text: String,
    /// What [`PointFilter::actions`] selects: the call, or the names of the request.
    pub(crate) actions: Vec<String>,
    /// What [`PointFilter::paths`] selects.
    pub(crate) paths: Vec<String>,
    pub(crate) moment: Moment,
    /// For crash faults, every file call counts as a write.
    pub(crate) kind: RequestKind,
}

/// Selects occurrences. A list holds patterns with `*`; an empty list selects everything except
/// handshakes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PointFilter {
    pub(crate) actions: Vec<String>,
    pub(crate) paths: Vec<String>,
    pub(crate) moments: &'static [Moment],
}

impl PointFilter {
    fn selects(&self, occurrence: &Occurrence) -> bool {
        let matches = |patterns: &[String], texts: &[String]| {
            let is_matched = |pattern: &String| {
                let pattern = WildMatch::new(pattern);
                texts.iter().any(|text| pattern.matches(text))
            };
            patterns.is_empty() || patterns.iter().any(is_matched)
        };
        self.moments.contains(&occurrence.moment)
            && (occurrence.kind != RequestKind::Handshake || !self.actions.is_empty())
            && matches(&self.actions, &occurrence.actions)
            && matches(&self.paths, &occurrence.paths)
    }
}

/// The occurrences that one injection of a fault may strike.
#[derive(Clone, Debug)]
pub(crate) struct TrapScope {
    pub(crate) fault: &'static str,
    pub(crate) sites: Vec<Site>,
    pub(crate) filter: PointFilter,
    /// Selects the points at which this fault most likely shows a bug. They are tried first, and more often.
    pub(crate) is_preferred: fn(&Occurrence) -> bool,
    /// How many tries the preferred points get before any other.
    pub(crate) head_start: u32,
}

/// An occurrence that hit a trap. `held` holds the call or the reply until it is dropped.
#[derive(Debug)]
pub(crate) struct Hit<H> {
    /// The point's name and place, which identify it.
    pub(crate) point: String,
    pub(crate) occurrence: Occurrence,
    pub(crate) held: H,
}

/// The points that a trap waits for.
#[derive(Clone, Debug)]
pub(super) enum Wanted {
    Point(String),
    AnyOf(BTreeSet<String>),
    /// All other points, including those that were never seen.
    Except(BTreeSet<String>),
}

impl Wanted {
    pub(super) fn contains(&self, point: &str) -> bool {
        match self {
            Self::Point(wanted) => wanted == point,
            Self::AnyOf(wanted) => wanted.contains(point),
            Self::Except(unwanted) => !unwanted.contains(point),
        }
    }
}

/// What the nodes of a trap are doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Restarting after a strike.
    Starting,
    /// Serving their first requests after a recovery.
    Recovered,
    Running,
}

#[derive(Debug, Default)]
pub(super) struct PointRecord {
    pub(super) place: String,
    pub(super) is_preferred: bool,
    /// See [`TrapScope::head_start`].
    pub(super) head_start: u32,
    pub(super) tries: u32,
    /// How many waits for the point have timed out since it was last struck or sighted.
    pub(super) misses: u32,
    /// How often the point occurred while a trap was set in [`Phase::Running`].
    pub(super) sightings: u32,
    /// The point of the strike after which this point first occurred.
    pub(super) precursor: Option<String>,
    /// Includes earlier runs, and assumes that the strikes of this run are observed.
    pub(super) coverage: PointCoverage,
    pub(super) was_covered_earlier: bool,
    is_recurring: bool,
    /// Whether the history has the point.
    is_reported: bool,
    /// What the evidence of the next heal must report.
    pub(super) unreported: Option<PointCoverage>,
}

impl PointRecord {
    pub(super) fn update_coverage(&mut self, change: &PointCoverage) {
        self.coverage.merge(change);
        self.unreported.get_or_insert_default().merge(change);
    }

    fn note_recurrence(&mut self, site: &Site) {
        // A request that a node sends only while it starts is never struck.
        if !self.is_recurring && (site.from.is_none() || self.sightings > 0) {
            self.is_recurring = true;
            self.update_coverage(&PointCoverage {
                is_recurring: true,
                ..PointCoverage::default()
            });
        }
    }
}

/// What one fault knows about its points.
#[derive(Debug, Default)]
pub(super) struct FaultPoints {
    /// The filters and places of all traps so far. Only points within them are recorded.
    scopes: Vec<(PointFilter, BTreeSet<String>)>,
    is_preferred: Option<fn(&Occurrence) -> bool>,
    head_start: u32,
    pub(super) points: BTreeMap<String, PointRecord>,
    /// The coverage of earlier runs.
    pub(super) earlier: BTreeMap<String, PointCoverage>,
    /// The point of the last strike at each site, not counting strikes during startup.
    last_strikes: BTreeMap<Site, String>,
    pub(super) strikes: u32,
    /// How long the restart took that the last injection waited for, if any.
    pub(super) last_restart: Duration,
    is_overflowing: bool,
    /// The points in the scope of the first trap that occurred before it, until they are reported.
    before_first_trap: Vec<String>,
}

impl FaultPoints {
    fn add_scope(&mut self, scope: &TrapScope, seen: &BTreeMap<String, Occurrence>) {
        if self.scopes.is_empty() {
            let places = BTreeSet::from_iter(scope.sites.iter().map(Site::place));
            let is_in_scope =
                |it: &Occurrence| places.contains(&it.site.place()) && scope.filter.selects(it);
            let early = seen.iter().filter(|(_, first)| is_in_scope(first));
            self.before_first_trap = early.map(|(point, _)| point.clone()).collect();
        }
        self.is_preferred = Some(scope.is_preferred);
        self.head_start = scope.head_start;
        let places = scope.sites.iter().map(Site::place);
        match self
            .scopes
            .iter_mut()
            .find(|(filter, _)| *filter == scope.filter)
        {
            Some((_, known)) => known.extend(places),
            None => self.scopes.push((scope.filter.clone(), places.collect())),
        }
    }

    fn record(&mut self, point: &str, place: &str, occurrence: &Occurrence) {
        let is_in_scope = |(filter, places): &(PointFilter, BTreeSet<String>)| {
            places.contains(place) && filter.selects(occurrence)
        };
        if let Some(record) = self.points.get_mut(point) {
            record.note_recurrence(&occurrence.site);
            return;
        }
        if !self.scopes.iter().any(is_in_scope) {
            return;
        }
        if self.points.len() == POINTS_MAX {
            self.is_overflowing = true;
            return;
        }
        let coverage = self.earlier.get(point).cloned().unwrap_or_default();
        let record = PointRecord {
            was_covered_earlier: coverage.has_enough_strikes(),
            coverage,
            unreported: Some(PointCoverage::default()),
            place: place.to_owned(),
            is_preferred: self
                .is_preferred
                .is_none_or(|is_preferred| is_preferred(occurrence)),
            head_start: self.head_start,
            // Only file calls are struck during a restart.
            precursor: (self.last_strikes.get(&occurrence.site).cloned())
                .filter(|_| occurrence.site.from.is_none()),
            ..PointRecord::default()
        };
        self.points.insert(point.to_owned(), record);
    }

    /// Notes that a point occurred within the scope of a trap. Returns whether it hits the trap.
    fn visit(&mut self, point: &str, occurrence: &Occurrence, is_hit: bool, phase: Phase) -> bool {
        let Some(record) = self.points.get_mut(point) else {
            return false;
        };
        if phase == Phase::Running {
            (record.sightings, record.misses) = (record.sightings.saturating_add(1), 0);
        }
        if is_hit {
            (record.tries, record.misses) = (record.tries + 1, 0);
            record.update_coverage(&PointCoverage {
                strikes: 1,
                is_ambiguous: occurrence.is_ambiguous,
                ..PointCoverage::default()
            });
        }
        if is_hit && phase != Phase::Starting {
            self.strikes += 1;
            self.last_strikes
                .insert(occurrence.site.clone(), point.to_owned());
        }
        is_hit
    }
}

#[derive(Debug)]
struct SetTrap<H> {
    scope: TrapScope,
    wanted: Wanted,
    phase: Phase,
    has_activity: bool,
    sender: oneshot::Sender<Hit<H>>,
}

#[derive(Debug)]
struct TableState<H> {
    faults: BTreeMap<&'static str, FaultPoints>,
    traps: BTreeMap<u64, SetTrap<H>>,
    next_trap: u64,
    /// The points that have occurred, in or out of any scope.
    seen: BTreeMap<String, Occurrence>,
    /// Those that had occurred before the first fault.
    usual: Option<BTreeSet<String>>,
    /// Why the points of a site cannot be seen.
    unsupported: BTreeMap<Site, &'static str>,
}

/// The points of one kind in a run. `H` holds an occurrence while a fault strikes.
#[derive(Debug)]
pub(crate) struct PointTable<H> {
    state: Mutex<TableState<H>>,
    patterns: Mutex<PathPatterns>,
    /// Notified at the first occurrence within the scope of a trap.
    activity: Notify,
}

impl<H> Default for PointTable<H> {
    fn default() -> Self {
        Self {
            state: Mutex::new(TableState {
                faults: BTreeMap::new(),
                traps: BTreeMap::new(),
                next_trap: 0,
                seen: BTreeMap::new(),
                usual: None,
                unsupported: BTreeMap::new(),
            }),
            patterns: Mutex::default(),
            activity: Notify::new(),
        }
    }
}

impl<H> PointTable<H> {
    /// See [`PathPatterns::pattern_of`].
    pub(crate) fn pattern_of(&self, path: &str) -> (String, bool) {
        let mut patterns = lock_mutex(&self.patterns);
        let pattern = patterns.pattern_of(path);
        for retired in patterns.retired.drain(..) {
            for fault in lock_mutex(&self.state).faults.values_mut() {
                fault.points.retain(|point, record| {
                    record.is_reported || record.tries > 0 || !mentions_path(point, &retired)
                });
            }
        }
        pattern
    }

    pub(crate) fn earlier_pattern_of(&self, path: &str) -> String {
        lock_mutex(&self.patterns).earlier_pattern_of(path)
    }

    /// Records an occurrence. If it hits a trap, hands `hold()` to the fault, and returns `true`.
    pub(crate) fn offer(&self, occurrence: &Occurrence, hold: impl FnOnce() -> H) -> bool {
        let place = occurrence.site.place();
        let point = format!("{}{place}", occurrence.name);
        let mut state = lock_mutex(&self.state);
        let TableState {
            faults,
            traps,
            seen,
            ..
        } = &mut *state;
        if seen.len() < POINTS_MAX && !seen.contains_key(&point) {
            seen.insert(point.clone(), occurrence.clone());
        }
        let earlier = occurrence
            .earlier_name
            .as_ref()
            .map(|name| format!("{name}{place}"));
        let earlier = earlier.filter(|earlier| !seen.contains_key(earlier));
        for points in faults.values_mut() {
            points.record(&point, &place, occurrence);
        }
        let hit = traps.iter_mut().find_map(|(id, trap)| {
            let TrapScope { sites, filter, .. } = &trap.scope;
            if !sites.contains(&occurrence.site) || !filter.selects(occurrence) {
                return None;
            }
            if !std::mem::replace(&mut trap.has_activity, true) {
                self.activity.notify_waiters();
            }
            let points = faults.get_mut(trap.scope.fault)?;
            let is_renamed =
                matches!(&trap.wanted, Wanted::Point(it) if earlier.as_ref() == Some(it));
            let is_wanted = is_renamed || trap.wanted.contains(&point);
            let is_hit = points.visit(&point, occurrence, is_wanted, trap.phase);
            is_hit.then_some(*id)
        });
        let Some(trap) = hit.and_then(|id| traps.remove(&id)) else {
            return false;
        };
        drop(state);
        let hit = Hit {
            point: match trap.wanted {
                Wanted::Point(recorded) => recorded,
                _ => point,
            },
            occurrence: occurrence.clone(),
            held: hold(),
        };
        trap.sender.send(hit).is_ok()
    }

    /// Records why some points of a site cannot be seen.
    pub(crate) fn mark_unsupported(&self, site: &Site, reason: &'static str) {
        (lock_mutex(&self.state).unsupported).insert(site.clone(), reason);
    }

    /// Describes the places among `sites` whose points cannot be seen.
    pub(crate) fn describe_unsupported(&self, sites: &[Site]) -> BTreeSet<String> {
        let state = lock_mutex(&self.state);
        let describe = |site| Some(format!("{}{}", state.unsupported.get(site)?, site.place()));
        sites.iter().filter_map(describe).collect()
    }

    /// The coverage of a fault so far, for its evidence. Each of its `changes` is reported only once.
    pub(crate) fn coverage(&self, scope: &TrapScope) -> Json {
        let mut coverage = self.with_points(scope.fault, |fault| {
            let changes: Vec<(String, PointCoverage)> = (fault.points.iter_mut())
                .filter_map(|(point, record)| {
                    record.is_reported = true;
                    record
                        .unreported
                        .take()
                        .map(|change| (point.clone(), change))
                })
                .collect();
            let untried = fault.points.iter().filter(|(_, record)| record.tries == 0);
            let (preferred, others): (Vec<_>, Vec<_>) =
                untried.partition(|(_, record)| record.is_preferred);
            let untried: Vec<&String> = preferred
                .iter()
                .chain(&others)
                .map(|(point, _)| *point)
                .collect();
            // Those of the changed points that have occurred only while a node recovered.
            let startup = changes.iter().map(|(point, _)| point.as_str());
            let startup = Vec::from_iter(startup.filter(|point| {
                fault
                    .points
                    .get(*point)
                    .is_some_and(|record| record.sightings == 0)
            }));
            json!({
                "known": fault.points.len(),
                "tried": fault.points.len() - untried.len(),
                "untried": untried.get(..LISTED_MAX).unwrap_or(&untried),
                "has_more": fault.is_overflowing,
                "changes": changes,
                "startup": startup,
                "before_first_trap": std::mem::take(&mut fault.before_first_trap),
            })
        });
        coverage["unsupported"] = json!(self.describe_unsupported(&scope.sites));
        coverage
    }

    /// Stops recording the points of a fault, and returns those that were recorded.
    pub(crate) fn take_points(&self, fault: &'static str) -> Vec<String> {
        self.with_points(fault, std::mem::take)
            .points
            .into_keys()
            .collect()
    }

    pub(crate) fn end_warm_up(&self) {
        let TableState { usual, seen, .. } = &mut *lock_mutex(&self.state);
        usual.get_or_insert_with(|| seen.keys().cloned().collect());
    }

    /// Sets a trap for the next point in the scope, or for the next that the warm-up did not show.
    pub(crate) fn trap_next(&self, scope: &TrapScope, is_rare: bool) -> Trap<'_, H> {
        let usual = lock_mutex(&self.state).usual.clone().filter(|_| is_rare);
        let wanted = Wanted::Except(usual.unwrap_or_default());
        self.set_trap(scope, wanted, Phase::Running)
    }

    pub(super) fn with_points<R>(
        &self,
        fault: &'static str,
        work: impl FnOnce(&mut FaultPoints) -> R,
    ) -> R {
        work(lock_mutex(&self.state).faults.entry(fault).or_default())
    }

    pub(super) fn set_trap(&self, scope: &TrapScope, wanted: Wanted, phase: Phase) -> Trap<'_, H> {
        let (sender, receiver) = oneshot::channel();
        let mut state = lock_mutex(&self.state);
        let TableState { faults, seen, .. } = &mut *state;
        faults
            .entry(scope.fault)
            .or_default()
            .add_scope(scope, seen);
        state.next_trap += 1;
        let id = state.next_trap;
        let trap = SetTrap {
            scope: scope.clone(),
            wanted,
            phase,
            has_activity: false,
            sender,
        };
        state.traps.insert(id, trap);
        Trap {
            table: self,
            id,
            receiver,
        }
    }
}

/// A trap, which stays set until it is hit or dropped.
#[derive(Debug)]
pub(crate) struct Trap<'a, H> {
    table: &'a PointTable<H>,
    id: u64,
    receiver: oneshot::Receiver<Hit<H>>,
}

impl<H> Trap<'_, H> {
    /// Waits for a hit. May be cancelled and called again, until it has returned once.
    pub(crate) async fn wait_for_hit(&mut self) -> Hit<H> {
        match (&mut self.receiver).await {
            Ok(hit) => hit,
            // The table drops the sender only after a hit, or when this trap is dropped.
            Err(_) => std::future::pending().await,
        }
    }

    /// Waits until any point has occurred in the trap's scope since it was set or retargeted.
    pub(super) async fn wait_for_activity(&self) {
        loop {
            let notified = self.table.activity.notified();
            if (lock_mutex(&self.table.state).traps.get(&self.id))
                .is_none_or(|trap| trap.has_activity)
            {
                return;
            }
            notified.await;
        }
    }

    /// Removes the trap. Returns what it waited for, unless it was hit.
    pub(super) fn remove(self) -> Option<(TrapScope, Wanted)> {
        let trap = lock_mutex(&self.table.state).traps.remove(&self.id)?;
        Some((trap.scope, trap.wanted))
    }

    /// Changes what the trap waits for. Its nodes now count as running.
    pub(super) fn retarget(&self, wanted: Wanted) {
        if let Some(trap) = lock_mutex(&self.table.state).traps.get_mut(&self.id) {
            (trap.wanted, trap.phase, trap.has_activity) = (wanted, Phase::Running, false);
        }
    }
}

impl<H> Drop for Trap<'_, H> {
    fn drop(&mut self) {
        lock_mutex(&self.table.state).traps.remove(&self.id);
    }
}
