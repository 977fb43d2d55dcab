//! Chooses the point of the next strike.
//!
//! The next point to occur is unknown, so a trap lowers its demands over time. While a node
//! serves after its recovery, only rare points that were never tried are struck. Then the trap waits
//! for points that lag behind the others, then for the least tried points, and finally for any. A
//! point that was never seen is always wanted, because it may not occur again.
//!
//! Among frequent points, the seed chooses. Otherwise, every short run would try the first few calls
//! of an update and never its last ones.
//!
//! If a restart makes calls of its own, the node is also crashed at those, up to three times in a
//! row, and more often for new points. Such a restart does not wait for `hold`. If `hold` is 50 ms or
//! more, or several nodes crash together, new points wait for a later crash.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::seq::IteratorRandom as _;
use tokio::time::{Instant, timeout, timeout_at};

use super::table::{
    FaultPoints, Hit, Phase, PointRecord, PointTable, Site, Trap, TrapScope, Wanted,
};
use crate::rng::stream;

/// The shortest wait for a lagging point. Every second strike waits twice as long, every fourth four
/// times as long, and so on. That gives the same share of time to each scale, so that rare work such
/// as a checkpoint can happen.
const PATIENCE: Duration = Duration::from_millis(50);
const PATIENCE_DOUBLINGS_MAX: u32 = 6;
/// How long points are only counted before the first strike. Otherwise a node that is slow to restart
/// might never get to its rarer points, and the coverage would not show that.
const FIRST_WATCH: Duration = Duration::from_secs(1);
/// How long to wait for the least tried points while other points occur.
const LEAST_TRIED_WAIT: Duration = Duration::from_millis(300);
/// How long to wait for any point.
const IDLE_WAIT: Duration = Duration::from_secs(4);
/// How long a replay waits for its point.
const REPLAY_WAIT: Duration = Duration::from_secs(8);
/// How long further points are collected for one strike, and how many in all. The time must stay well
/// below the timeouts of clients. A replay takes longer, since it needs particular points.
const GATHER_TIME: Duration = Duration::from_millis(150);
const REPLAY_GATHER_TIME: Duration = Duration::from_millis(500);
const GATHERED_MAX: usize = 8;
/// Startup points that were all tried are tried again after one in this many strikes.
const STARTUP_PERIOD: u32 = 4;
/// The number of crashes in a row at startup points that occur with every restart.
const STARTUP_STRIKES_MAX: usize = 3;
/// How often a node is crashed again to reach one startup point.
const STARTUP_MISSES_MAX: u32 = 3;
/// How often a point must have occurred at a running node to count as frequent.
const FREQUENT_SIGHTINGS: u32 = 3;
/// The tries of a point that earlier runs have covered: enough to rank it behind every untried one.
const EARLIER_TRIES: u32 = 3;

/// Before an aimed fault, nodes may serve for as long as their recovery took, up to this limit.
/// Otherwise a node that restarts slowly is struck at its first write, every time.
pub(crate) const SERVING_TIME_MAX: Duration = Duration::from_secs(3);

/// The settings that the schedule passes to one injection of an aimed fault.
#[derive(Clone, Copy, Debug, Default)]
pub struct AimSettings {
    /// Chooses among points that were tried equally often.
    pub(crate) seed: u64,
    /// How long the schedule has just waited for nodes to recover. See [`SERVING_TIME_MAX`].
    pub(crate) recovery: Duration,
    /// Whether the fault is held so briefly that it may as well restart its nodes itself.
    pub(crate) is_healed_at_once: bool,
    /// Whether strikes are so quick that a run tries all points, and leave room for rare work. The
    /// trap then takes the first of the least tried points.
    pub(crate) is_cheap: bool,
    /// Whether a step has awaited an event, so that the very next point is struck.
    pub(crate) follows_event: bool,
    /// Whether it may do more than a step of a schedule asks for.
    pub(crate) is_random: bool,
}

impl PointRecord {
    /// The tries that decide the order. A point counts as untried until it has had all its outcomes.
    fn counted_tries(&self) -> u32 {
        if self.coverage.has_enough_strikes() {
            self.tries + EARLIER_TRIES * u32::from(self.was_covered_earlier)
        } else {
            0
        }
    }

    /// Whether the point has occurred only between a strike and the wait for the next one, as
    /// recovery does.
    const fn is_startup(&self) -> bool {
        self.sightings == 0
    }

    /// Whether the point can be expected again soon.
    pub(super) const fn is_frequent(&self) -> bool {
        self.sightings >= FREQUENT_SIGHTINGS && self.misses == 0
    }

    fn is_due_at_startup(&self) -> bool {
        self.is_startup() && self.counted_tries() == 0 && self.misses < STARTUP_MISSES_MAX
    }

    /// Whether this untried startup point should occur after a strike at `struck`. After another
    /// crash, the node may have nothing to recover.
    fn is_expected_after(&self, struck: &str) -> bool {
        self.is_due_at_startup()
            && self
                .precursor
                .as_ref()
                .is_none_or(|precursor| precursor == struck)
    }

    /// The number of tries, scaled so that preferred points get their head start before another point
    /// gets its first try, and three tries for each further one.
    fn weighted_tries(&self) -> u32 {
        if self.is_preferred {
            self.counted_tries()
        } else {
            3 * self.counted_tries() + self.head_start
        }
    }

    /// The weighted tries, raised for a point that has stopped occurring.
    fn rank(&self) -> u32 {
        self.weighted_tries() + (1 << self.misses.min(16)) - 1
    }

    /// The rank of a startup point. `None` if it could not be reached.
    fn startup_rank(&self) -> Option<u32> {
        match self.counted_tries() {
            0 => self.is_due_at_startup().then_some(0),
            _ => Some(self.rank()),
        }
    }
}

impl FaultPoints {
    /// The points at the places of the scope.
    pub(super) fn within(
        &self,
        scope: &TrapScope,
    ) -> impl Iterator<Item = (&String, &PointRecord)> {
        let places: Vec<String> = scope.sites.iter().map(Site::place).collect();
        (self.points.iter()).filter(move |(_, record)| places.contains(&record.place))
    }

    /// The points that were never seen, and those for which `is_wanted` holds.
    fn select(&self, is_wanted: impl Fn(&String, &PointRecord) -> bool) -> Wanted {
        let unwanted = (self.points.iter()).filter(|(point, record)| !is_wanted(point, record));
        Wanted::Except(unwanted.map(|(point, _)| point.clone()).collect())
    }

    /// Draws one of the least tried frequent points.
    fn draw_frequent(&self, scope: &TrapScope, seed: u64) -> Option<&String> {
        let frequent = || {
            self.within(scope)
                .filter(|(_, record)| record.is_frequent())
        };
        let lowest = frequent()
            .map(|(_, record)| record.weighted_tries())
            .min()?;
        let least_tried = frequent().filter(|(_, record)| record.weighted_tries() == lowest);
        let drawn = least_tried.choose(&mut stream(seed, &["point"]));
        drawn.map(|(point, _)| point)
    }

    /// The points with less than half the tries of others, and those that lead to a due startup point.
    fn select_lagging(&self, scope: &TrapScope, seed: u64) -> Wanted {
        let tries_max = self
            .within(scope)
            .map(|(_, record)| record.weighted_tries())
            .max();
        let lagging = tries_max.unwrap_or(0).saturating_sub(1) / 2;
        let due = self
            .points
            .values()
            .filter(|record| record.is_due_at_startup());
        let precursors: Vec<&String> = due.filter_map(|record| record.precursor.as_ref()).collect();
        let drawn = self.draw_frequent(scope, seed);
        self.select(|point, record| {
            let is_candidate = !record.is_frequent() || drawn == Some(point);
            (is_candidate && record.weighted_tries() <= lagging) || precursors.contains(&point)
        })
    }

    /// The least tried points that still occur. With a seed, only one of the frequent ones.
    fn select_least_tried(&self, scope: &TrapScope, seed: Option<u64>) -> Wanted {
        let steady = self
            .within(scope)
            .filter(|(_, record)| !record.is_startup());
        let lowest = steady.map(|(_, record)| record.rank()).min().unwrap_or(0);
        let drawn = seed.and_then(|seed| self.draw_frequent(scope, seed));
        self.select(|point, record| {
            record.weighted_tries() <= lowest
                && (!record.is_frequent() || drawn.is_none_or(|chosen| chosen == point))
        })
    }

    /// Counts a miss for each point of the scope for which `was_awaited` holds.
    fn note_misses(
        &mut self,
        scope: &TrapScope,
        was_awaited: impl Fn(&String, &PointRecord) -> bool,
    ) {
        let places: Vec<String> = scope.sites.iter().map(Site::place).collect();
        for (point, record) in &mut self.points {
            if places.contains(&record.place) && was_awaited(point, record) {
                record.misses += 1;
            }
        }
    }
}

impl<H> PointTable<H> {
    /// Waits for the next point to strike, or for the point `recorded`. Returns `None` if no such
    /// point occurs in time.
    pub(crate) async fn await_point(
        &self,
        scope: &TrapScope,
        recorded: Option<&str>,
        settings: AimSettings,
    ) -> Option<Hit<H>> {
        if let Some(point) = recorded {
            let mut trap = self.set_trap(scope, Wanted::Point(point.to_owned()), Phase::Running);
            return timeout(REPLAY_WAIT, trap.wait_for_hit()).await.ok();
        }
        if settings.follows_event {
            return self.await_any_point(scope).await;
        }
        if self.with_points(scope.fault, |fault| fault.within(scope).next().is_none()) {
            // This trap matches nothing. It lets the table learn which points exist.
            let _watching = self.set_trap(scope, Wanted::Point(String::new()), Phase::Running);
            tokio::time::sleep(FIRST_WATCH).await;
        }
        if settings.is_cheap {
            let trap = self.set_trap(scope, Wanted::Point(String::new()), Phase::Running);
            return self.await_least_tried(trap, scope, None).await;
        }
        let (restart, rare) = self.with_points(scope.fault, |fault| {
            let rare =
                fault.select(|_, record| record.weighted_tries() == 0 && !record.is_frequent());
            (std::mem::take(&mut fault.last_restart), rare)
        });
        let serving_time = (restart + settings.recovery).min(SERVING_TIME_MAX);
        let mut trap = self.set_trap(scope, rare, Phase::Recovered);
        if let Ok(hit) = timeout(serving_time, trap.wait_for_hit()).await {
            return Some(hit);
        }
        let (strikes, lagging) = self.with_points(scope.fault, |fault| {
            (fault.strikes, fault.select_lagging(scope, settings.seed))
        });
        trap.retarget(lagging);
        // Most waits are short, but some must be long enough for points that occur rarely.
        let doublings = (strikes + 1).trailing_zeros().min(PATIENCE_DOUBLINGS_MAX);
        if let Ok(hit) = timeout(PATIENCE * (1 << doublings), trap.wait_for_hit()).await {
            return Some(hit);
        }
        self.await_least_tried(trap, scope, Some(settings.seed))
            .await
    }

    /// Waits for the least tried point that `seed` chooses, then for any of those, then for any point.
    async fn await_least_tried(
        &self,
        mut trap: Trap<'_, H>,
        scope: &TrapScope,
        seed: Option<u64>,
    ) -> Option<Hit<H>> {
        for seed in [seed, None] {
            let wanted =
                self.with_points(scope.fault, |fault| fault.select_least_tried(scope, seed));
            trap.retarget(wanted.clone());
            timeout(IDLE_WAIT, trap.wait_for_activity()).await.ok()?;
            if let Ok(hit) = timeout(LEAST_TRIED_WAIT, trap.wait_for_hit()).await {
                return Some(hit);
            }
            self.with_points(scope.fault, |fault| {
                fault.note_misses(scope, |point, record| {
                    !record.is_startup() && wanted.contains(point)
                });
            });
        }
        // A strike at any point tests more than no strike.
        trap.retarget(Wanted::Except(BTreeSet::new()));
        timeout(IDLE_WAIT, trap.wait_for_hit()).await.ok()
    }

    /// Waits for the first point in the scope, for as long as a replay does.
    pub(crate) async fn await_any_point(&self, scope: &TrapScope) -> Option<Hit<H>> {
        let mut trap = self.trap_next(scope, false);
        timeout(REPLAY_WAIT, trap.wait_for_hit()).await.ok()
    }

    /// While `first` is held, collects hits of other points that were tried no more often, or of the
    /// other `recorded` points in their order.
    pub(crate) async fn gather(
        &self,
        scope: &TrapScope,
        first: Hit<H>,
        recorded: &[String],
    ) -> Vec<Hit<H>> {
        let deadline = Instant::now()
            + if recorded.is_empty() {
                GATHER_TIME
            } else {
                REPLAY_GATHER_TIME
            };
        let limit = self.with_points(scope.fault, |fault| {
            fault
                .points
                .get(&first.point)
                .map_or(0, PointRecord::weighted_tries)
        });
        let mut hits = vec![first];
        while hits.len() < GATHERED_MAX && hits.len() != recorded.len() {
            let is_wanted = |point: &String, record: &PointRecord| {
                record.weighted_tries() < limit && hits.iter().all(|hit| hit.point != *point)
            };
            let wanted = match recorded.get(hits.len()) {
                Some(point) => Wanted::Point(point.clone()),
                None => self.with_points(scope.fault, |fault| fault.select(is_wanted)),
            };
            let mut trap = self.set_trap(scope, wanted, Phase::Running);
            match timeout_at(deadline, trap.wait_for_hit()).await {
                Ok(hit) => hits.push(hit),
                Err(_) => break,
            }
        }
        hits
    }

    /// Sets a trap for the restart that follows a strike at the point `struck`, if a startup point
    /// is due. `depth` is the number of strikes during earlier restarts of the same injection.
    ///
    /// If the node is to restart at once anyway, and its restarts make calls of their own, each gets a
    /// trap for new and rare points.
    pub(crate) fn trap_startup(
        &self,
        scope: &TrapScope,
        (struck, depth): (&str, usize),
        settings: AimSettings,
    ) -> Option<Trap<'_, H>> {
        let wanted = self.with_points(scope.fault, |fault| {
            let startup = || {
                (fault.within(scope).map(|(_, record)| record)).filter(|record| record.is_startup())
            };
            let lowest = startup().filter_map(PointRecord::startup_rank).min();
            let is_due = startup().any(|record| record.is_expected_after(struck));
            let is_turn = depth == 0 && fault.strikes % STARTUP_PERIOD == 0;
            match lowest.filter(|_| (is_due || is_turn) && depth < STARTUP_STRIKES_MAX) {
                Some(lowest) => Some(fault.select(|_, record| {
                    record.counted_tries() <= if record.is_startup() { lowest } else { 0 }
                })),
                None => (settings.is_healed_at_once && startup().next().is_some()).then(|| {
                    fault.select(|_, record| record.counted_tries() == 0 && record.misses > 0)
                }),
            }
        })?;
        Some(self.set_trap(scope, wanted, Phase::Starting))
    }

    /// Sets a trap that lets a node recover, and is hit by the first point of its ordinary work.
    pub(crate) fn trap_first_work(&self, scope: &TrapScope) -> Trap<'_, H> {
        let ordinary = self.with_points(scope.fault, |fault| {
            let points = fault
                .within(scope)
                .filter(|(_, record)| !record.is_startup());
            Wanted::AnyOf(points.map(|(point, _)| point.clone()).collect())
        });
        self.set_trap(scope, ordinary, Phase::Starting)
    }

    /// Notes that a node has restarted after a strike at `struck` without hitting its trap, and how
    /// long that took.
    pub(crate) fn note_restart(&self, trap: Trap<'_, H>, struck: &str, duration: Duration) {
        let Some((scope, wanted)) = trap.remove() else {
            return;
        };
        self.with_points(scope.fault, |fault| {
            fault.last_restart = duration;
            fault.note_misses(&scope, |point, record| {
                let is_expected = record.is_expected_after(struck)
                    || (record.is_startup() && record.counted_tries() > 0);
                is_expected && wanted.contains(point)
            });
        });
    }

    /// Sets a trap for a recorded point of a restart.
    pub(crate) fn trap_recorded_startup(&self, scope: &TrapScope, point: &str) -> Trap<'_, H> {
        self.set_trap(scope, Wanted::Point(point.to_owned()), Phase::Starting)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;
    use crate::points::{Moment, Occurrence, PointFilter, UnsyncedState};
    use tribunal_results::history::request::RequestKind;

    const DEFAULT: AimSettings = AimSettings {
        is_random: true,
        seed: 0,
        recovery: Duration::ZERO,
        is_healed_at_once: false,
        is_cheap: false,
        follows_event: false,
    };

    fn scope(actions: &[&str]) -> TrapScope {
        let actions = actions.iter().map(ToString::to_string).collect();
        TrapScope {
            fault: "test",
            sites: vec![Site::disk(&"n1".into())],
            filter: PointFilter {
                actions,
                moments: &[Moment::Before],
                ..PointFilter::default()
            },
            is_preferred: |occurrence| occurrence.name != "read",
            head_start: 2,
        }
    }

    fn offer(table: &PointTable<()>, name: &str) -> bool {
        let occurrence = Occurrence {
            site: Site::disk(&"n1".into()),
            name: name.into(),
            earlier_name: Some("call".into()),
            is_ambiguous: name == "opaque",
            text: String::new(),
            actions: vec![name.into()],
            paths: Vec::new(),
            moment: Moment::Before,
            kind: RequestKind::Write,
        };
        table.offer(&occurrence, || ())
    }

    /// A program that writes every millisecond, syncs every tenth write, and renames every 200th.
    fn busy_table() -> Arc<PointTable<()>> {
        table_with(&[(1, "write"), (10, "sync"), (200, "rename")])
    }

    /// A program that makes each call with the given period in milliseconds.
    fn table_with(calls: &'static [(u64, &str)]) -> Arc<PointTable<()>> {
        let table = Arc::new(PointTable::default());
        let program = Arc::clone(&table);
        tokio::spawn(async move {
            for i in 1..=u64::MAX {
                tokio::time::sleep(Duration::from_millis(1)).await;
                calls
                    .iter()
                    .any(|(period, call)| i % period == 0 && offer(&program, call));
            }
        });
        table
    }

    #[tokio::test(start_paused = true)]
    async fn rare_points_are_tried_about_as_often_as_frequent_ones() {
        let (table, mut tries) = (busy_table(), BTreeMap::new());
        for _ in 0..30 {
            let hit = table.await_point(&scope(&[]), None, DEFAULT).await.unwrap();
            *tries.entry(hit.point).or_insert(0) += 1;
        }
        assert!(
            tries.len() == 3 && tries.values().all(|count| *count >= 7),
            "{tries:?}"
        );
        assert_eq!(table.coverage(&scope(&[]))["tried"], 3);
    }

    #[tokio::test(start_paused = true)]
    async fn the_busiest_sync_replaces_a_frequent_point_until_it_is_struck() {
        let table = table_with(&[
            (1, "write"),
            (2, "fsync(log)"),
            (50, "fsync(meta)"),
            (700, "rename"),
        ]);
        let scope = scope(&[]);
        let hit = table.await_point(&scope, None, DEFAULT).await.unwrap();
        table.take_back(scope.fault, hit);
        assert_eq!(table.find_untried_sync(&scope, "rename"), None);
        assert_eq!(
            table.find_untried_sync(&scope, "write").unwrap(),
            "fsync(log)"
        );
        table
            .await_point(&scope, Some("fsync(log)"), DEFAULT)
            .await
            .unwrap();
        assert!(table.find_untried_sync(&scope, "fsync(log)").is_some());
        assert_eq!(table.find_untried_sync(&scope, "write"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn one_strike_gathers_the_preferred_points_and_a_later_one_the_others() {
        let (table, scope) = (
            table_with(&[(1, "read"), (2, "write"), (3, "sync")]),
            scope(&[]),
        );
        for expected in [
            &["sync", "write"][..],
            &["sync", "write"],
            &["read", "sync", "write"],
        ] {
            let first = table.await_point(&scope, None, DEFAULT).await.unwrap();
            let mut points = Vec::from_iter(
                table
                    .gather(&scope, first, &[])
                    .await
                    .into_iter()
                    .map(|hit| hit.point),
            );
            points.sort();
            assert_eq!(points, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn filters_and_recorded_points_restrict_the_strike() {
        let table = busy_table();
        for _ in 0..3 {
            assert_eq!(
                table
                    .await_point(&scope(&["sy*"]), None, DEFAULT)
                    .await
                    .unwrap()
                    .point,
                "sync"
            );
        }
        assert_eq!(table.coverage(&scope(&[]))["known"], 1);
        let replayed = table
            .await_point(&scope(&[]), Some("rename"), DEFAULT)
            .await;
        assert_eq!(replayed.unwrap().point, "rename");
        assert!(
            table
                .await_point(&scope(&["unlink"]), None, DEFAULT)
                .await
                .is_none()
        );
    }

    #[test]
    fn an_earlier_name_is_replayed_unless_a_point_has_it_now() {
        let table = PointTable::default();
        let _trap = table.trap_recorded_startup(&scope(&[]), "call");
        assert!(offer(&table, "write") && !offer(&table, "call"));
        let _trap = table.trap_recorded_startup(&scope(&[]), "call");
        assert!(!offer(&table, "write") && offer(&table, "call"));
    }

    #[test]
    fn a_strike_reports_that_its_point_is_ambiguous() {
        let table = PointTable::default();
        let _trap = table.trap_recorded_startup(&scope(&[]), "opaque");
        assert!(offer(&table, "opaque"));
        assert_eq!(
            table.coverage(&scope(&[]))["changes"][0][1]["is_ambiguous"],
            true
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_point_of_recovery_is_reached_through_the_crash_that_led_to_it() {
        let (table, scope) = (busy_table(), scope(&[]));
        let first = table
            .await_point(&scope, None, DEFAULT)
            .await
            .unwrap()
            .point;
        assert!(table.trap_startup(&scope, (&first, 0), DEFAULT).is_none());
        assert!(!offer(&table, "replay"));
        assert_eq!(
            table.coverage(&scope)["untried"],
            serde_json::json!(["rename", "replay", "sync"])
        );
        assert_eq!(
            table
                .await_point(&scope, None, DEFAULT)
                .await
                .unwrap()
                .point,
            first
        );
        let mut trap = table.trap_startup(&scope, (&first, 0), DEFAULT).unwrap();
        assert!(offer(&table, "replay"));
        assert_eq!(trap.wait_for_hit().await.point, "replay");
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_work_after_a_restart_is_not_its_recovery() {
        let (table, scope) = (busy_table(), scope(&[]));
        table.await_point(&scope, None, DEFAULT).await.unwrap();
        let _trap = table.trap_first_work(&scope);
        assert!(!offer(&table, "replay") && offer(&table, "sync"));
    }

    #[tokio::test(start_paused = true)]
    async fn the_points_and_outcomes_that_earlier_runs_lack_come_first() {
        let (table, scope) = (table_with(&[(1, "write"), (2, "sync")]), scope(&[]));
        let options = serde_json::json!({ "earlier": [
            ["write", { "strikes": 1 }],
            ["sync", { "strikes": 2, "possible": ["lost", "torn", "kept"], "tried": ["lost", "kept"] }],
        ]});
        table.prime("test", &serde_json::from_value(options).unwrap());
        for _ in 0..5 {
            assert_eq!(
                table
                    .await_point(&scope, None, DEFAULT)
                    .await
                    .unwrap()
                    .point,
                "sync"
            );
        }
        let choose = |seed| table.choose_outcome(("test", "sync"), UnsyncedState::Data, seed);
        let chosen = BTreeSet::from_iter((0..20).filter_map(choose));
        assert_eq!(serde_json::json!(chosen), serde_json::json!(["torn"]));
        assert_eq!(table.coverage(&scope)["changes"][0][1]["strikes"], 5);
        assert_eq!(table.coverage(&scope)["changes"], serde_json::json!([]));
    }

    #[tokio::test(start_paused = true)]
    #[ignore = "slow"]
    async fn the_seed_decides_which_call_of_an_update_is_struck_first() {
        let mut firsts = BTreeSet::new();
        for seed in 0..40 {
            let table = table_with(&[(5, "create"), (5, "write"), (5, "sync"), (5, "rename")]);
            let settings = AimSettings { seed, ..DEFAULT };
            let hit = table.await_point(&scope(&[]), None, settings).await;
            firsts.insert(hit.unwrap().point);
        }
        assert_eq!(firsts.len(), 4, "{firsts:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_recovered_node_serves_until_a_new_point_occurs() {
        let (table, scope) = (busy_table(), scope(&[]));
        table.await_point(&scope, None, DEFAULT).await.unwrap();
        let settings = AimSettings {
            recovery: Duration::from_secs(3),
            ..DEFAULT
        };
        let once = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            offer(&table, "checkpoint")
        };
        let (hit, is_held) = tokio::join!(table.await_point(&scope, None, settings), once);
        assert_eq!((&*hit.unwrap().point, is_held), ("checkpoint", true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_point_of_recovery_is_struck_when_it_first_occurs() {
        let (table, scope) = (busy_table(), scope(&[]));
        let first = table
            .await_point(&scope, None, DEFAULT)
            .await
            .unwrap()
            .point;
        assert!(!offer(&table, "replay"));
        let restart = (&*first, STARTUP_STRIKES_MAX);
        assert!(table.trap_startup(&scope, restart, DEFAULT).is_none());
        let settings = AimSettings {
            is_healed_at_once: true,
            ..DEFAULT
        };
        let _trap = table.trap_startup(&scope, restart, settings).unwrap();
        assert!(!offer(&table, "replay") && offer(&table, "extend"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_startup_point_that_never_recurs_does_not_stop_the_retries_of_others() {
        let (table, scope) = (table_with(&[(1, "write")]), scope(&[]));
        table.await_point(&scope, None, DEFAULT).await.unwrap();
        assert!(!offer(&table, "upgrade") && !offer(&table, "replay"));
        let trap = table.trap_startup(&scope, ("write", 0), DEFAULT);
        assert!(trap.is_some() && offer(&table, "upgrade"));
        let mut replays_struck = 0;
        for _ in 0..80 {
            table.await_point(&scope, None, DEFAULT).await.unwrap();
            if let Some(trap) = table.trap_startup(&scope, ("write", 0), DEFAULT) {
                replays_struck += u32::from(offer(&table, "replay"));
                table.note_restart(trap, "write", Duration::ZERO);
            }
        }
        assert!(replays_struck > 10, "{replays_struck}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_serves_for_as_long_as_its_restart_under_a_trap_took() {
        let (table, scope) = (table_with(&[(1, "write")]), scope(&[]));
        table.await_point(&scope, None, DEFAULT).await.unwrap();
        let trap = table.trap_recorded_startup(&scope, "replay");
        table.note_restart(trap, "write", Duration::from_secs(2));
        let start = Instant::now();
        table.await_point(&scope, None, DEFAULT).await.unwrap();
        assert_eq!(start.elapsed().as_secs(), 2);
    }
}
