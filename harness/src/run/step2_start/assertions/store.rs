//! Selects the records for `assertions.jsonl`, and counts those that are left out.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use serde_json::{Map, Value as Json};
use tribunal_results::Nanos;
use tribunal_results::assertion::{Assertion, AssertionLine, OMISSION};

use super::parse::SdkRecord;

/// The limit in bytes for violations, and separately for other assertions, so that a flood of one
/// kind cannot displace the other.
const ASSERTION_BYTES_MAX: usize = 8 << 20;
const EVENT_BYTES_MAX: usize = 1 << 20;
/// Once this many violations are stored, an assertion that is violated again after a process
/// restart is no longer stored again.
const REPEATS_MAX: usize = 256;
/// How many unparsable records are remembered, to count each only once.
const UNPARSABLE_MAX: usize = 1 << 16;
/// Fields of a collected line that an event must not set.
const RESERVED: [&str; 4] = ["time", "start", "problem", OMISSION];

/// Where and when a record was read.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordOrigin {
    pub(super) time: Nanos,
    pub(super) start: u32,
    pub(super) offset: u64,
    /// Whether this part of the file was read before, possibly with other content.
    pub(super) is_reread: bool,
}

#[derive(Debug, Default)]
struct Quota {
    bytes: usize,
    dropped: u64,
}

#[derive(Debug, Default)]
pub(super) struct RecordStore {
    /// Lines that are not written yet.
    pub(super) pending: Vec<u8>,
    kept: HashSet<u64>,
    unparsable: HashSet<u64>,
    violations: Quota,
    violations_kept: usize,
    assertions: Quota,
    events: Quota,
    suspects: u64,
    first_suspect: Option<String>,
    noise: u64,
}

fn compute_hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl RecordStore {
    pub(super) fn add_record(&mut self, record: SdkRecord, origin: RecordOrigin) {
        match record {
            SdkRecord::Assertion(assertion) => self.add_assertion(*assertion, origin),
            SdkRecord::Event(fields) => self.add_event(fields, origin),
            SdkRecord::Suspect(text) => {
                let is_new =
                    self.register_unparsable(compute_hash((origin.start, origin.offset, &text)));
                self.suspects += u64::from(is_new || self.suspects == 0);
                self.first_suspect.get_or_insert(text);
            }
            SdkRecord::Noise => {
                let is_new = self.register_unparsable(compute_hash((origin.start, origin.offset)));
                self.noise += u64::from(is_new);
            }
        }
    }

    /// Remembers an unparsable record, and returns whether it is new.
    fn register_unparsable(&mut self, key: u64) -> bool {
        if self.unparsable.len() < UNPARSABLE_MAX {
            self.unparsable.insert(key)
        } else {
            !self.unparsable.contains(&key)
        }
    }

    fn add_assertion(&mut self, assertion: Assertion, origin: RecordOrigin) {
        let is_violated = assertion.is_violated();
        let flags = [assertion.hit, assertion.must_hit, assertion.condition];
        let key = compute_hash((
            &assertion.id,
            &assertion.message,
            &assertion.assert_type,
            flags,
        ));
        let key_in_start = compute_hash((key, origin.start));
        // A violation is kept once per process start, and any other assertion once per run.
        let is_repeat_wanted = is_violated && self.violations_kept < REPEATS_MAX;
        if self.kept.contains(if is_repeat_wanted {
            &key_in_start
        } else {
            &key
        }) {
            return;
        }
        let line = AssertionLine {
            assertion: Some(assertion),
            ..empty_line_at(origin)
        };
        let quota = if is_violated {
            &mut self.violations
        } else {
            &mut self.assertions
        };
        if append_within_quota(&mut self.pending, &line, quota, ASSERTION_BYTES_MAX) {
            self.kept.extend([key, key_in_start]);
            self.violations_kept += usize::from(is_violated);
        // Do not count a dropped record again when the same part of the file is read again.
        } else if !origin.is_reread || quota.dropped == 0 {
            quota.dropped += 1;
        }
    }

    fn add_event(&mut self, fields: Map<String, Json>, origin: RecordOrigin) {
        if self.events.dropped > 0 {
            self.events.dropped += u64::from(!origin.is_reread);
            return;
        }
        let rename = |(name, value): (String, Json)| {
            if RESERVED.contains(&name.as_str()) {
                (format!("event_{name}"), value)
            } else {
                (name, value)
            }
        };
        let line = AssertionLine {
            others: fields.into_iter().map(rename).collect(),
            ..empty_line_at(origin)
        };
        let content = serde_json::to_string(&line.others).unwrap_or_default();
        if self
            .kept
            .insert(compute_hash((origin.start, origin.offset, content)))
            && !append_within_quota(&mut self.pending, &line, &mut self.events, EVENT_BYTES_MAX)
        {
            self.events.dropped += 1;
        }
    }

    /// Records that assertion data was lost in a way that could hide a violation. This prevents the
    /// run from passing.
    pub(super) fn add_problem(&mut self, time: Nanos, problem: String) {
        let line = AssertionLine {
            time,
            problem: Some(problem),
            ..AssertionLine::default()
        };
        self.pending.extend(to_json_line(&line));
    }

    /// Records that harmless data was left out. This does not prevent the run from passing.
    pub(super) fn add_omission(&mut self, time: Nanos, omission: String) {
        let line = AssertionLine {
            time,
            others: [(OMISSION.to_owned(), Json::from(omission))].into(),
            ..AssertionLine::default()
        };
        self.pending.extend(to_json_line(&line));
    }

    /// Records the counts of everything that was left out.
    pub(super) fn add_summary(&mut self, time: Nanos) {
        if let Some(first) = self.first_suspect.take() {
            let count = self.suspects;
            let text = format!(
                "wrote unparsable records that could be failed assertions ({count}), first: {first}"
            );
            self.add_problem(time, text);
        }
        if let count @ 1.. = self.violations.dropped {
            self.add_problem(
                time,
                format!("violated more assertions than can be stored ({count} dropped)"),
            );
        }
        for (count, text) in [
            (
                self.assertions.dropped,
                "wrote more passing assertions than can be stored",
            ),
            (self.events.dropped, "wrote more events than can be stored"),
            (
                self.noise,
                "wrote unparsable records that are not failed assertions",
            ),
        ] {
            if count > 0 {
                self.add_omission(time, format!("{text} ({count} dropped)"));
            }
        }
    }
}

fn empty_line_at(origin: RecordOrigin) -> AssertionLine {
    AssertionLine {
        time: origin.time,
        start: origin.start,
        ..AssertionLine::default()
    }
}

fn to_json_line(line: &AssertionLine) -> Vec<u8> {
    // Cannot fail: all keys are strings.
    let mut bytes = serde_json::to_vec(line).unwrap_or_default();
    bytes.push(b'\n');
    bytes
}

/// Appends a line if the quota allows it, and returns whether it did.
fn append_within_quota(
    lines: &mut Vec<u8>,
    line: &AssertionLine,
    quota: &mut Quota,
    max_bytes: usize,
) -> bool {
    let bytes = to_json_line(line);
    let fits = quota.bytes + bytes.len() <= max_bytes;
    if fits {
        quota.bytes += bytes.len();
        lines.extend(bytes);
    }
    fits
}
