//! Shows all operations of a run, on a page whose script fetches the visible time interval. If the
//! interval has too many operations, it is *thinned*: operations that would be drawn on the same
//! pixels as others are omitted.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;

use askama::Template;
use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde::{Deserialize, Serialize};
use tribunal_results::Nanos;
use tribunal_results::history::journal::index::{IndexedOperation, JournalIndex};
use tribunal_results::report::window::{
    self, SCRIPTS, TimelineOperation, TimelineWindow, kind_number,
};
use tribunal_results::run::RunDir;

use super::indexes::{self, Freshness, OperationLane, OperationsIndex, Timeline};
use super::run_cache::RunOverview;
use super::words::OperationWords;
use super::{PageError, SharedServerState, html_response, run, run_blocking, text_response};
use crate::record::without_key_suffix;

#[derive(Template)]
#[template(path = "serve/operations.html")]
struct OperationsPage {
    run: Arc<RunOverview>,
}

/// Serves `/run/SUITE/NAME/operations`: the timeline page.
pub(super) async fn show_operations(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
) -> Result<Response, PageError> {
    let (_, run) = run::find_run_async(site, suite, name).await?;
    html_response(&OperationsPage { run })
}

/// Serves `/operations.js`: the script of the timeline page.
pub(super) async fn serve_timeline_script() -> Response {
    with_report_scripts(include_str!("../../templates/serve/operations.js"))
}

/// Serves a page's script, preceded by the report's drawing scripts.
pub(super) fn with_report_scripts(script: &str) -> Response {
    let mut scripts = vec!["\"use strict\";"];
    scripts.extend(SCRIPTS);
    scripts.push(script);
    text_response("text/javascript; charset=utf-8", scripts.join("\n"))
}

/// The index of a run, or a response with the progress of building it.
async fn load_index(
    site: &SharedServerState,
    suite: String,
    name: String,
    freshness: Freshness,
) -> Result<Result<(RunDir, Arc<OperationsIndex>), Response>, PageError> {
    let (dir, _) = run::find_run_async(Arc::clone(site), suite, name).await?;
    Ok(match site.indexes.get_or_wait(&dir, freshness).await? {
        indexes::IndexState::Ready(loaded) => Ok((dir, loaded)),
        indexes::IndexState::Reading(read, total) => {
            let progress = Json(serde_json::json!({"read": read, "of": total}));
            Err((StatusCode::ACCEPTED, progress).into_response())
        }
    })
}

/// Serves `/run/SUITE/NAME/frame.json`: the timeline's data, without the operations.
pub(super) async fn serve_frame(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
) -> Result<Response, PageError> {
    Ok(
        match load_index(&site, suite, name, Freshness::Current).await? {
            Ok((_, loaded)) => Json(&loaded.frame).into_response(),
            Err(progress) => progress,
        },
    )
}

#[derive(Debug, Deserialize)]
pub(super) struct WindowQuery {
    from: u64,
    to: u64,
    pixels: usize,
    #[serde(default)]
    filter: String,
    /// An operation that must be included.
    op: Option<u64>,
}

#[derive(Serialize)]
struct WindowResponse {
    from: u64,
    to: u64,
    thinned: bool,
    /// How many operations of the whole run match the filter, if there is one.
    found: Option<usize>,
    #[serde(flatten)]
    window: TimelineWindow,
}

/// `/run/SUITE/NAME/window.json`: the operations in a time interval.
pub(super) async fn serve_window(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
    query: Result<Query<WindowQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, PageError> {
    let Query(query) = query.map_err(|e| PageError::BadRequest(e.body_text()))?;
    if query.to < query.from {
        return Err(PageError::BadRequest(
            "`to` must not be before `from`".into(),
        ));
    }
    match load_index(&site, suite, name, Freshness::Cached).await? {
        Ok((dir, loaded)) => {
            let answer = run_blocking(move || build_window(&dir, &loaded, &query)).await?;
            Ok(Json(answer).into_response())
        }
        Err(progress) => Ok(progress),
    }
}

fn build_window(
    dir: &RunDir,
    loaded: &OperationsIndex,
    query: &WindowQuery,
) -> Result<WindowResponse, PageError> {
    let timeline = &loaded.timeline;
    let index = &timeline.index;
    let file = File::open(dir.history()).map_err(|e| PageError::Failed(e.to_string()))?;
    let filter = OperationFilter::new(&query.filter, timeline, &file);
    let found =
        (filter.0.as_ref()).map(|matches| matches.iter().filter(|is_match| **is_match).count());
    // Always include the operations of anomalies and the selected operation, even if others are
    // omitted.
    let mut pinned = loaded.pinned.clone();
    pinned.extend(query.op.and_then(|op| index.place(op)));
    let visible = visible_operations(
        timeline,
        (query.from, query.to),
        query.pixels,
        &filter,
        &pinned,
    );
    // The description of each operation needs its own read from the history file, so descriptions
    // are left out if there are so many operations that some were omitted.
    let file = (!visible.thinned).then_some(file);
    let entries = visible
        .places
        .iter()
        .filter_map(|place| index.entry(*place));
    Ok(WindowResponse {
        from: query.from,
        to: query.to,
        thinned: visible.thinned,
        found,
        window: window::window(
            entries.map(|entry| timeline_operation(timeline, entry, file.as_ref())),
        ),
    })
}

#[derive(Debug, Deserialize)]
pub(super) struct OperationQuery {
    op: u64,
}

/// Serves `/run/SUITE/NAME/call.json`: one operation, including its description.
pub(super) async fn serve_operation(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
    query: Result<Query<OperationQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, PageError> {
    let Query(OperationQuery { op }) = query.map_err(|e| PageError::BadRequest(e.body_text()))?;
    let (dir, loaded) = match load_index(&site, suite, name, Freshness::Cached).await? {
        Ok(found) => found,
        Err(progress) => return Ok(progress),
    };
    let window = run_blocking(move || {
        let index = &loaded.timeline.index;
        let entry = index.place(op).and_then(|place| index.entry(place));
        let entry =
            entry.ok_or_else(|| PageError::NotFound(format!("event {op} is not an invocation")))?;
        let file = File::open(dir.history()).map_err(|e| PageError::Failed(e.to_string()))?;
        Ok(window::window([timeline_operation(
            &loaded.timeline,
            entry,
            Some(&file),
        )]))
    });
    Ok(Json(window.await?).into_response())
}

/// If an interval has at most this many operations, all of them are sent, with their descriptions.
const UNTHINNED_MAX: usize = 3_000;
/// The approximate maximum of operations in a response.
const SENT_MAX: usize = 60_000;

/// For each operation, whether it matches; `None` without a filter.
#[derive(Debug, Default)]
struct OperationFilter(Option<Vec<bool>>);

impl OperationFilter {
    fn new(text: &str, timeline: &Timeline, file: &File) -> Self {
        let collect = || {
            let entries = timeline.index.entries.iter();
            OperationWords::collect(
                entries.map(|entry| timeline_operation(timeline, entry, Some(file))),
            )
        };
        let find = || timeline.words.get_or_init(collect).find_matches(text);
        Self((!text.is_empty()).then(find))
    }

    fn matches(&self, place: u32) -> bool {
        (self.0.as_ref()).is_none_or(|matches| matches.get(place as usize) == Some(&true))
    }
}

#[derive(Debug)]
struct VisibleOperations {
    /// Positions in the index, ascending.
    pub places: Vec<u32>,
    /// Whether operations were omitted that would share their pixels with others.
    pub thinned: bool,
}

/// Selects the operations between `from` and `to` that can be told apart on a timeline that is
/// `pixels` wide. The operations in `pinned` are never omitted.
fn visible_operations(
    timeline: &Timeline,
    (from, to): (Nanos, Nanos),
    pixels: usize,
    filter: &OperationFilter,
    pinned: &[u32],
) -> VisibleOperations {
    let Timeline { index, lanes, .. } = timeline;
    // Try to take all operations first, and give up as soon as there are too many.
    let mut selected = Vec::new();
    for lane in lanes {
        selected.extend(
            overlapping_operations(index, lane, (from, to), filter).take(UNTHINNED_MAX + 1),
        );
        if selected.len() > UNTHINNED_MAX {
            break;
        }
    }
    let thinned = selected.len() > UNTHINNED_MAX;
    if thinned {
        selected.clear();
        let columns = pixels
            .clamp(100, SENT_MAX / 3 / lanes.len().max(1))
            .max(100);
        for lane in lanes {
            thin_lane(index, lane, (from, to), columns, filter, &mut selected);
        }
    }
    let overlaps = |place: &&u32| {
        let entry = index.entry(**place);
        entry.is_some_and(|e| e.from <= to && e.until >= from)
    };
    let places: BTreeSet<u32> = selected
        .into_iter()
        .chain(pinned.iter().filter(overlaps).copied())
        .collect();
    VisibleOperations {
        places: places.into_iter().collect(),
        thinned,
    }
}

/// Yields the index positions of a lane's operations that overlap the interval and match the filter.
fn overlapping_operations<'a>(
    index: &'a JournalIndex,
    lane: &'a OperationLane,
    (from, to): (Nanos, Nanos),
    filter: &'a OperationFilter,
) -> impl Iterator<Item = u32> + 'a {
    // All operations before `first` ended before `from`. A lane is sorted by start time, so the
    // scan can stop at the first operation that begins after `to`.
    let first = lane.max_ends.partition_point(|end| *end < from);
    let ids = lane.ids.get(first..).unwrap_or_default().iter();
    ids.filter_map(|id| Some((*id, index.entry(*id)?)))
        .take_while(move |(_, entry)| entry.from <= to)
        .filter(move |(id, entry)| entry.until >= from && filter.matches(*id))
        .map(|(id, _)| id)
}

/// Appends a lane's visible operations to `kept`. Operations narrower than a pixel column would
/// cover each other, so only the first per column and those with a worse outcome are kept.
fn thin_lane(
    index: &JournalIndex,
    lane: &OperationLane,
    (from, to): (Nanos, Nanos),
    columns: usize,
    filter: &OperationFilter,
    kept: &mut Vec<u32>,
) {
    let width = ((to - from) / columns as u64).max(1);
    let mut last: Option<(u64, u8)> = None;
    let limit = kept.len() + 4 * columns;
    for place in overlapping_operations(index, lane, (from, to), filter) {
        let Some(entry) = index.entry(place) else {
            continue;
        };
        if entry.until - entry.from < width {
            let column = entry.from.saturating_sub(from) / width;
            match last {
                // Outcomes are numbered ok, fail, info, so a higher number is worse.
                Some((at, worst)) if at == column && entry.outcome <= worst => continue,
                _ => last = Some((column, entry.outcome)),
            }
        }
        // This limit can only be reached if several clients share a lane, so that its operations
        // overlap.
        if kept.len() >= limit {
            return;
        }
        kept.push(place);
    }
}

/// Converts an operation to the format of the page's script. Its description is read from the
/// history only if `file` is given.
fn timeline_operation<'a>(
    timeline: &'a Timeline,
    entry: &'a IndexedOperation,
    file: Option<&File>,
) -> TimelineOperation<'a> {
    let (index, kind) = (&timeline.index, entry.kind.name());
    let key = index.keys.name(entry.key);
    let described = match file.and_then(|file| entry.read(file)) {
        Some((operation, usage, outcome)) => {
            TimelineOperation::describe(&operation, &usage, &outcome)
        }
        None => TimelineOperation {
            asked: format!("{kind} {key}").trim_end().to_owned().into(),
            ..TimelineOperation::default()
        },
    };
    let show = |text: &str| without_key_suffix(&timeline.info, text).into_owned().into();
    TimelineOperation {
        index: entry.index,
        returned: (entry.returned > 0).then_some(entry.returned),
        from: entry.from,
        until: entry.until,
        outcome: entry.outcome,
        kind: kind_number(entry.kind),
        lane: timeline.lane_number(entry),
        process: entry.process,
        node: index.nodes.name(entry.node).into(),
        key: show(key),
        asked: show(&described.asked),
        ended: show(&described.ended),
        reason: show(&described.reason),
    }
}

#[cfg(test)]
mod tests {
    use super::super::indexes::tests::{history, read_timeline};
    use super::*;

    fn timeline(operations: u64) -> (tempfile::NamedTempFile, Timeline) {
        let file = history(operations);
        let timeline = read_timeline(file.path(), 4);
        (file, timeline)
    }

    #[test]
    fn operations_are_selected_by_interval_and_filter() {
        let (file, timeline) = timeline(100);
        let cases: [(_, _, &[u32]); 8] = [
            ((3_400, 5_200), "", &[2, 3, 4]),
            ((3_501, 3_999), "", &[]),
            ((0, u64::MAX), "k3 fail", &[]),
            ((0, 30_000), "k4 fail write n1", &[4, 14, 24]),
            ((0, 30_000), "K4, failed", &[4, 14, 24]),
            ((0, 30_000), "P0", &[0, 4, 8, 12, 16, 24, 28]),
            ((0, u64::MAX), "42", &[42]),
            ((0, 30_000), "nonsense", &[]),
        ];
        for (span, text, expected) in cases {
            let filter = OperationFilter::new(text, &timeline, file.as_file());
            let visible = visible_operations(&timeline, span, 1_000, &filter, &[]);
            assert_eq!(visible.places, expected, "{text}");
        }
    }

    #[test]
    fn thinning_keeps_the_worst_outcome_per_column_and_pinned_operations() {
        let (_file, timeline) = timeline(100_000);
        let span = (0, timeline.index.end);
        let pinned = [50_000, 50_001, 50_002, 50_003];
        let whole =
            visible_operations(&timeline, span, 1_000, &OperationFilter::default(), &pinned);
        assert!(whole.thinned);
        assert!(
            whole.places.len() > 4 * 1_000 && whole.places.len() < 13_000,
            "{}",
            whole.places.len()
        );
        assert!(pinned.iter().all(|place| whole.places.contains(place)));
        // Each column covers 100 operations, so that each lane has all outcomes in it.
        let worst = |from: u64| {
            let inside = whole.places.iter().filter_map(|p| timeline.index.entry(*p));
            inside
                .filter(|e| (from..from + 100_000).contains(&e.from))
                .map(|e| e.outcome)
                .max()
        };
        assert!((1..900).all(|column| worst(column * 100_000) == Some(2)));
        let near = visible_operations(
            &timeline,
            (50_000_000, 50_900_000),
            1_000,
            &OperationFilter::default(),
            &[],
        );
        assert!(!near.thinned);
        assert_eq!(near.places.len(), 901);
    }

    #[test]
    fn texts_come_from_the_file() {
        let (file, timeline) = timeline(20);
        let opened = File::open(file.path()).unwrap();
        let of = |place: u32| {
            timeline_operation(
                &timeline,
                timeline.index.entry(place).unwrap(),
                Some(&opened),
            )
        };
        assert_eq!(
            (of(2).asked.as_ref(), of(2).ended.as_ref()),
            ("write k2 = 2", "")
        );
        assert_eq!(of(4).ended, "failed (unspecified)");
        assert_eq!(
            (of(19).returned, of(19).ended.as_ref()),
            (None, "unknown (open)")
        );
        assert_eq!(
            timeline_operation(&timeline, timeline.index.entry(2).unwrap(), None).asked,
            "write k2"
        );
    }
}
