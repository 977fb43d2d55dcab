//! All operations of a run: a page whose script fetches what is in view. Short intervals have all
//! operations, and long ones those that a screen can distinguish.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;

use askama::Template;
use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde::{Deserialize, Serialize};
use tribunal_results::event::EventType;
use tribunal_results::journal::index::{IndexedOperation, JournalIndex};
use tribunal_results::report::window::{
    self, SCRIPTS, TimelineOperation as Drawn, TimelineWindow, kind_number,
};
use tribunal_results::run::RunDir;
use tribunal_results::{Nanos, OperationKind};

use super::indexes::{self, OperationLane, OperationsIndex, Timeline};
use super::shelf::RunOverview;
use super::{Refusal, SharedServerState, html, reading, run, text};

#[derive(Template)]
#[template(path = "serve/operations.html")]
struct OperationsPage {
    run: Arc<RunOverview>,
}

/// `/run/SUITE/NAME/operations`
pub(super) async fn page(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
) -> Result<Response, Refusal> {
    let (_, run) = run::named(site, suite, name).await?;
    html(&OperationsPage { run })
}

/// `/operations.js`
pub(super) async fn script() -> Response {
    with_report_scripts(include_str!("../../templates/serve/operations.js"))
}

/// A page's script, after those of the report, by which it draws.
pub(super) fn with_report_scripts(script: &str) -> Response {
    let mut all = vec!["\"use strict\";"];
    all.extend(SCRIPTS);
    all.push(script);
    text("text/javascript; charset=utf-8", all.join("\n"))
}

/// The index of a run, or a response that says how much of it is built.
async fn loaded(
    site: &SharedServerState,
    suite: String,
    name: String,
) -> Result<Result<(RunDir, Arc<OperationsIndex>), Response>, Refusal> {
    let (dir, run) = run::named(Arc::clone(site), suite, name).await?;
    Ok(match site.indexes.of(&dir, &run).await? {
        indexes::IndexState::Ready(loaded) => Ok((dir, loaded)),
        indexes::IndexState::Reading(read, of) => {
            let told = Json(serde_json::json!({"read": read, "of": of}));
            Err((StatusCode::ACCEPTED, told).into_response())
        }
    })
}

/// `/run/SUITE/NAME/frame.json`: everything but the operations.
pub(super) async fn frame(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
) -> Result<Response, Refusal> {
    Ok(match loaded(&site, suite, name).await? {
        Ok((_, loaded)) => Json(&loaded.frame).into_response(),
        Err(progress) => progress,
    })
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

/// `/run/SUITE/NAME/window.json`: the operations in a stretch of time.
pub(super) async fn stretch(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
    asked: Result<Query<WindowQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, Refusal> {
    let Query(asked) = asked.map_err(|e| Refusal::Wrong(e.body_text()))?;
    if asked.to < asked.from {
        return Err(Refusal::Wrong(
            "a stretch of time ends after it begins".into(),
        ));
    }
    match loaded(&site, suite, name).await? {
        Ok((dir, loaded)) => {
            let answer = reading(move || Ok(answer(&dir, &loaded, &asked))).await?;
            Ok(Json(answer).into_response())
        }
        Err(progress) => Ok(progress),
    }
}

fn answer(dir: &RunDir, loaded: &OperationsIndex, asked: &WindowQuery) -> WindowResponse {
    let timeline = &loaded.timeline;
    let index = &timeline.index;
    let filter = OperationFilter::of(&asked.filter, index);
    let found = (!filter.is_empty()).then(|| {
        index
            .entries
            .iter()
            .filter(|entry| filter.takes(entry))
            .count()
    });
    let mut pinned = loaded.pinned.clone();
    pinned.extend(asked.op.and_then(|op| index.place(op)));
    let seen = visible_operations(
        timeline,
        (asked.from, asked.to),
        asked.pixels,
        &filter,
        &pinned,
    );
    // Each text is read from the file separately.
    let file = if seen.thinned {
        None
    } else {
        File::open(dir.history()).ok()
    };
    let entries = seen.places.iter().filter_map(|place| index.entry(*place));
    WindowResponse {
        from: asked.from,
        to: asked.to,
        thinned: seen.thinned,
        found,
        window: window::window(
            entries.map(|entry| timeline_operation(timeline, entry, file.as_ref())),
        ),
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct OperationQuery {
    op: u64,
}

/// `/run/SUITE/NAME/call.json`: one operation with its texts.
pub(super) async fn call(
    State(site): State<SharedServerState>,
    Path((suite, name)): Path<(String, String)>,
    which: Result<Query<OperationQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, Refusal> {
    let Query(OperationQuery { op }) = which.map_err(|e| Refusal::Wrong(e.body_text()))?;
    let (dir, loaded) = match loaded(&site, suite, name).await? {
        Ok(found) => found,
        Err(progress) => return Ok(progress),
    };
    let window = reading(move || {
        let index = &loaded.timeline.index;
        let entry = index.place(op).and_then(|place| index.entry(place));
        let entry = entry.ok_or_else(|| Refusal::Missing(format!("event {op} invokes nothing")))?;
        let file = File::open(dir.history()).map_err(|e| Refusal::Failed(e.to_string()))?;
        Ok(window::window([timeline_operation(
            &loaded.timeline,
            entry,
            Some(&file),
        )]))
    });
    Ok(Json(window.await?).into_response())
}

/// Up to this many operations are sent in full, with their texts.
const WHOLE_MAX: usize = 3_000;
/// The approximate maximum of operations in a response.
const SENT_MAX: usize = 60_000;

/// Each word must match the key, kind, process, node or outcome of an operation.
#[derive(Debug, Default)]
struct OperationFilter(Vec<FilterTerm>);

#[derive(Debug)]
struct FilterTerm {
    key: Option<u32>,
    node: Option<u32>,
    kind: Option<OperationKind>,
    process: Option<u64>,
    outcome: Option<u8>,
}

impl OperationFilter {
    fn of(text: &str, index: &JournalIndex) -> Self {
        let outcome = |word: &str| match EventType::from_name(word)? {
            EventType::Invoke => None,
            ended => Some(ended.outcome_number()),
        };
        let words = text.split_whitespace().take(16).map(|word| FilterTerm {
            key: index.keys.find(word),
            node: index.nodes.find(word),
            kind: OperationKind::from_name(word),
            process: word.strip_prefix('p').and_then(|n| n.parse().ok()),
            outcome: outcome(word),
        });
        Self(words.collect())
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn takes(&self, entry: &IndexedOperation) -> bool {
        self.0.iter().all(|word| {
            word.key == Some(entry.key)
                || word.kind == Some(entry.kind)
                || word.outcome == Some(entry.outcome)
                || word.node == Some(entry.node)
                || word.process == Some(entry.process)
        })
    }
}

#[derive(Debug)]
struct VisibleOperations {
    /// Positions in the index, ascending.
    pub places: Vec<u32>,
    /// Whether operations were omitted that would share their pixels with others.
    pub thinned: bool,
}

/// The operations between `from` and `to` that such a screen can show, and all pinned ones.
fn visible_operations(
    timeline: &Timeline,
    (from, to): (Nanos, Nanos),
    pixels: usize,
    filter: &OperationFilter,
    pinned: &[u32],
) -> VisibleOperations {
    let Timeline { index, lanes } = timeline;
    let mut all = Vec::new();
    for lane in lanes {
        all.extend(overlapping(index, lane, (from, to), filter).take(WHOLE_MAX + 1));
        if all.len() > WHOLE_MAX {
            break;
        }
    }
    let thinned = all.len() > WHOLE_MAX;
    if thinned {
        all.clear();
        let columns = pixels
            .clamp(100, SENT_MAX / 3 / lanes.len().max(1))
            .max(100);
        for lane in lanes {
            thin(index, lane, (from, to), columns, filter, &mut all);
        }
    }
    let overlaps = |place: &&u32| {
        let entry = index.entry(**place);
        entry.is_some_and(|e| e.from <= to && e.until >= from)
    };
    let places: BTreeSet<u32> = all
        .into_iter()
        .chain(pinned.iter().filter(overlaps).copied())
        .collect();
    VisibleOperations {
        places: places.into_iter().collect(),
        thinned,
    }
}

fn overlapping<'a>(
    index: &'a JournalIndex,
    lane: &'a OperationLane,
    (from, to): (Nanos, Nanos),
    filter: &'a OperationFilter,
) -> impl Iterator<Item = u32> + 'a {
    let first = lane.reach.partition_point(|end| *end < from);
    let ids = lane.ids.get(first..).unwrap_or_default().iter();
    ids.filter_map(|id| Some((*id, index.entry(*id)?)))
        .take_while(move |(_, entry)| entry.from <= to)
        .filter(move |(_, entry)| entry.until >= from && filter.takes(entry))
        .map(|(id, _)| id)
}

/// Of operations that are narrower than a pixel column, keeps the first in each column, and those
/// with a worse outcome than all before them: the others would be drawn on the same pixels.
fn thin(
    index: &JournalIndex,
    lane: &OperationLane,
    (from, to): (Nanos, Nanos),
    columns: usize,
    filter: &OperationFilter,
    kept: &mut Vec<u32>,
) {
    let width = ((to - from) / columns as u64).max(1);
    let mut last: Option<(u64, u8)> = None;
    let room = kept.len() + 4 * columns;
    for place in overlapping(index, lane, (from, to), filter) {
        let Some(entry) = index.entry(place) else {
            continue;
        };
        if entry.until - entry.from < width {
            let column = entry.from.saturating_sub(from) / width;
            match last {
                Some((at, worst)) if at == column && entry.outcome <= worst => continue,
                _ => last = Some((column, entry.outcome)),
            }
        }
        // There are only that many if clients share a lane.
        if kept.len() >= room {
            return;
        }
        kept.push(place);
    }
}

/// An operation as the script expects it. Its texts are only read if the file is given.
fn timeline_operation<'a>(
    timeline: &'a Timeline,
    entry: &'a IndexedOperation,
    file: Option<&File>,
) -> Drawn<'a> {
    let (index, kind) = (&timeline.index, entry.kind.name());
    let key = index.keys.name(entry.key);
    let mut drawn = Drawn {
        index: entry.index,
        returned: (entry.returned > 0).then_some(entry.returned),
        from: entry.from,
        until: entry.until,
        outcome: entry.outcome,
        kind: kind_number(entry.kind),
        lane: timeline.lane(entry),
        process: entry.process,
        node: index.nodes.name(entry.node).into(),
        key: key.into(),
        asked: format!("{kind} {key}").trim_end().to_owned().into(),
        ..Drawn::default()
    };
    if let Some((asked, outcome)) = file.and_then(|file| entry.read(file)) {
        drawn.asked = asked.to_string().into();
        if let Some(outcome) = outcome {
            drawn.ended = outcome.to_string().into();
            let reason = outcome.reason().map(|reason| reason.text.clone());
            drawn.reason = reason.unwrap_or_default().into();
        }
    }
    drawn
}

#[cfg(test)]
mod tests {
    use super::super::indexes::tests::history;
    use super::*;
    use std::sync::atomic::AtomicU64;

    fn timeline(operations: u64) -> (tempfile::NamedTempFile, Timeline) {
        let file = history(operations);
        let timeline = Timeline::read(file.path(), 4, &AtomicU64::new(0)).unwrap();
        (file, timeline)
    }

    fn places(timeline: &Timeline, span: (Nanos, Nanos), filter: &str) -> Vec<u32> {
        visible_operations(
            timeline,
            span,
            1_000,
            &OperationFilter::of(filter, &timeline.index),
            &[],
        )
        .places
    }

    #[test]
    fn a_stretch_shows_what_overlaps_it_and_a_filter_what_it_names() {
        let (_file, timeline) = timeline(100);
        assert_eq!(places(&timeline, (3_400, 5_200), ""), [2, 3, 4]);
        assert_eq!(places(&timeline, (3_501, 3_999), ""), [] as [u32; 0]);
        assert_eq!(places(&timeline, (0, u64::MAX), "k3 fail"), [] as [u32; 0]);
        assert_eq!(
            places(&timeline, (0, 30_000), "k4 fail write n1"),
            [4, 14, 24]
        );
        assert_eq!(
            places(&timeline, (0, 30_000), "p0"),
            [0, 4, 8, 12, 16, 24, 28]
        );
        assert_eq!(places(&timeline, (0, 30_000), "nonsense"), [] as [u32; 0]);
    }

    #[test]
    fn of_many_every_column_keeps_its_worst_and_what_is_pinned_stays() {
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
        assert_eq!((of(19).returned, of(19).ended.as_ref()), (None, ""));
        assert_eq!(
            timeline_operation(&timeline, timeline.index.entry(2).unwrap(), None).asked,
            "write k2"
        );
    }
}
