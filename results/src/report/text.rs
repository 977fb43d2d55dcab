//! Formats numbers, times and evidence, in the same way for every report and the terminal.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::Value;

use crate::record::REFUSALS;
use crate::text::list_first;
use crate::verdict::RecoveryTimes;
use crate::verdict::active_faults::{ACTIVE_AT_THE_END, ActiveFaults};
use crate::verdict::outages::{Outage, Outages};
use crate::verdict::{AnswerCounts, Evidence};
use crate::{Nanos, ResultClass, RunVerdict};

pub use crate::text::clip;

/// A count with thousands separators: `12,406`.
pub fn count(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// A count with its noun in the singular or plural: `1 kill`, `9 kills`.
pub fn counted(n: u64, noun: &str) -> String {
    let plural = if n == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", count(n))
}

/// An instant, as seconds since the run's origin: `12.402 s`.
pub fn instant(time: Nanos) -> String {
    let ms = time / 1_000_000;
    format!("{}.{:03} s", ms / 1_000, ms % 1_000)
}

/// An instant to the microsecond: `12.402981 s`.
pub fn instant_fine(time: Nanos) -> String {
    let us = time / 1_000;
    format!("{}.{:06} s", us / 1_000_000, us % 1_000_000)
}

/// A duration with three digits and a suitable unit: `8.21 ms`.
pub fn duration(ns: Nanos) -> String {
    const UNITS: [(f64, &str); 4] = [(1e9, "s"), (1e6, "ms"), (1e3, "µs"), (1.0, "ns")];
    let ns = ns as f64;
    let (unit, name) = UNITS
        .into_iter()
        .find(|(unit, _)| ns >= *unit)
        .unwrap_or((1.0, "ns"));
    let value = ns / unit;
    match value {
        _ if unit == 1.0 || value >= 100.0 => format!("{value:.0} {name}"),
        _ if value >= 10.0 => format!("{value:.1} {name}"),
        _ => format!("{value:.2} {name}"),
    }
}

/// Formats a fraction from 0 to 1 as a whole percentage. A value that would merely round to 0 or
/// 100 is shown as `<1 %` or `>99 %`.
pub fn percent(fraction: f64) -> String {
    let percent = (fraction * 100.0).round();
    match percent {
        p if p <= 0.0 && fraction > 0.0 => "<1 %".into(),
        p if p >= 100.0 && fraction < 1.0 => ">99 %".into(),
        p => format!("{p:.0} %"),
    }
}

/// Formats a fraction from 0 to 1 as a percentage with two significant digits, even if it is below
/// one percent.
pub fn small_percent(fraction: f64) -> String {
    let percent = fraction * 100.0;
    if percent >= 10.0 {
        return format!("{percent:.0} %");
    }
    // The position of the first significant digit after the decimal point.
    let digits = (-percent.max(1e-12).log10()).ceil().clamp(0.0, 9.0);
    let digits = digits as usize + 1;
    format!("{percent:.digits$} %")
}

/// Escapes characters that move a terminal's cursor or change the text direction: `\n`, `\u{1b}`.
pub fn visible(text: &str) -> Cow<'_, str> {
    let is_hidden = |c: char| {
        c.is_control()
            || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if !text.contains(is_hidden) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match is_hidden(c) {
            true => out.extend(c.escape_default()),
            false => out.push(c),
        }
    }
    Cow::Owned(out)
}

/// Formats a statistic whose name ends with a unit of time, and returns its label and its value.
/// For example, the name `mean_lateness_us` and the value 74321 give `mean lateness` and `74.3 ms`.
/// Returns `None` if the name has no such unit.
pub fn quantity(name: &str, value: &Value) -> Option<(String, String)> {
    let (name, unit) = name.rsplit_once(['_', '-'])?;
    let unit = match unit {
        "ns" => 1,
        "us" => 1_000,
        "ms" => 1_000_000,
        _ => return None,
    };
    let number = value.as_i64()?;
    let sign = if number < 0 { "−" } else { "" };
    let time = duration(number.unsigned_abs().saturating_mul(unit));
    Some((name.replace('_', " "), format!("{sign}{time}")))
}

/// Formats an amount of memory: `24 GB` for `24683768 kB` or `24576 MiB`. Other texts do not change.
pub fn memory(text: &str) -> Cow<'_, str> {
    const GB: u64 = 1 << 20;
    let kilobytes = text.split_once(' ').and_then(|(number, unit)| {
        let number: u64 = number.parse().ok()?;
        match unit {
            "kB" | "KiB" => Some(number),
            "MB" | "MiB" => number.checked_mul(1 << 10),
            _ => None,
        }
    });
    let tenths = kilobytes.map_or(0, |kb| kb.saturating_mul(10).saturating_add(GB / 2) / GB);
    match (tenths / 10, tenths % 10) {
        (0, _) => Cow::Borrowed(text),
        (whole @ 1..10, part @ 1..) => Cow::Owned(format!("{whole}.{part} GB")),
        (whole, part) => Cow::Owned(format!("{} GB", whole + u64::from(part >= 5))),
    }
}

/// Formats the proof that a fault took effect: `n2: new pid 412, old pid 397`.
pub fn proof(value: &Value) -> String {
    match value {
        Value::Object(map) => {
            let is_tally = map.values().all(Value::is_number);
            if is_tally && map.values().all(|count| *count == 0) {
                return "nothing".into();
            }
            // In a map of counters, omit the counters that are zero.
            let shown = map.iter().filter(|(_, value)| !is_tally || **value != 0);
            let parts = shown.map(|(name, value)| {
                if let Some((name, text)) = quantity(name, value) {
                    return format!("{name} {text}");
                }
                let (name, text) = (name.replace('_', " "), proof(value));
                match value {
                    Value::Object(_) => format!("{name}: {text}"),
                    _ => format!("{name} {text}"),
                }
            });
            let nested = map.values().any(Value::is_object);
            parts
                .collect::<Vec<_>>()
                .join(if nested { "; " } else { ", " })
        }
        Value::String(text) => text.clone(),
        Value::Bool(flag) => (if *flag { "yes" } else { "no" }).into(),
        other => other.to_string(),
    }
}

/// Joins the names with `separator`, or returns `none` if there are none.
pub fn listed<S: std::borrow::Borrow<str>>(names: &[S], separator: &str) -> String {
    match names {
        [] => "none".to_owned(),
        names => names.join(separator),
    }
}

/// The first `max` texts, followed by `and N more` if any were omitted.
pub fn some_of(texts: impl IntoIterator<Item = String>, max: usize) -> Vec<String> {
    let mut texts = texts.into_iter();
    let mut shown: Vec<String> = texts.by_ref().take(max).collect();
    let more = texts.count();
    shown.extend((more > 0).then(|| format!("and {more} more")));
    shown
}

/// A symbol for a result class, since colour alone would not be accessible.
pub const fn sign(class: ResultClass) -> &'static str {
    match class {
        ResultClass::Pass => "✓",
        ResultClass::Violation => "✗",
        ResultClass::Inconclusive => "?",
        ResultClass::Insufficient => "∅",
        ResultClass::Regression => "▼",
        ResultClass::HarnessError => "!",
        ResultClass::Interrupted => "■",
    }
}

/// Time that nodes spent waiting for a CPU is reported only if it exceeds this many nanoseconds,
/// since every process waits a little.
const CPU_WAIT_MIN: Nanos = 1_000_000_000;

/// Summarizes in one line how thoroughly a run exercised the system: its operations, faults,
/// concurrency and recovery times.
pub fn run_evidence_line(verdict: &RunVerdict) -> String {
    describe_evidence(
        &verdict.evidence,
        count_refusals(verdict),
        &ActiveFaults::of(verdict),
    )
}

/// What faults did to the service, as names with their facts. Each names up to `max` kinds of faults.
pub fn describe_outages(outages: &Outages, max: usize) -> Vec<(&'static str, String)> {
    let (total, rows, mut facts) = (outages.total(), outages.ranked(), Vec::new());
    let list = |describe: fn(&Outage) -> Option<String>| {
        let parts = rows
            .iter()
            .filter_map(|(fault, it)| Some(format!("{fault} {}", describe(it)?)));
        list_first(parts, max)
    };
    if total.failovers > 0 {
        let causes = list(|it| (it.failovers > 0).then(|| it.failovers.to_string()));
        facts.push((
            "failovers",
            format!("{} ({causes})", count(total.failovers)),
        ));
    }
    if total.takeover_ns.is_some() {
        let times = list(|it| it.takeover_ns.map(duration));
        facts.push((
            "takeovers",
            format!("longest until another client got the lock: {times}"),
        ));
    }
    facts.extend(total.overlap_ns.map(|time| match time {
        0 => (
            "overlap",
            "none: no holder that was cut off claimed its successor's lock".into(),
        ),
        _ => (
            "overlap",
            format!(
                "two running clients both claimed a lock for up to {}",
                duration(time)
            ),
        ),
    }));
    if total.faults > 0 {
        let times = list(|it| Some(duration(it.unavailable_ns)));
        facts.push(("outages", format!("longest without writes: {times}")));
    }
    facts
}

pub(super) fn count_refusals(verdict: &RunVerdict) -> u64 {
    let stats = verdict.verdicts.iter().find(|part| part.checker == "stats");
    stats
        .and_then(|stats| stats.figures.get(REFUSALS)?.as_u64())
        .unwrap_or(0)
}

/// Formats a number of failures that includes `refusals`: `3 fail`, or `2 refused · 1 fail`.
pub fn describe_failures(failures: u64, refusals: u64) -> String {
    let others = count(failures.saturating_sub(refusals));
    match refusals {
        0 => format!("{others} fail"),
        _ => format!("{} refused · {others} fail", count(refusals)),
    }
}

fn describe_evidence(evidence: &Evidence, refusals: u64, active: &ActiveFaults) -> String {
    let total = evidence.total;
    let mut parts = vec![
        format!("{} ok", count(total.ok)),
        describe_failures(total.fail, refusals),
        format!("{} info", count(total.info)),
    ];
    parts.extend(describe_fault_counts(evidence, active).map(|(_, text)| text));
    if !(evidence.faults_bitten.is_empty()
        && evidence.faults_idle.is_empty()
        && active.0.is_empty())
    {
        let share = percent(evidence.overlap);
        parts.push(format!("{share} of operations overlapped a fault"));
    }
    parts.push(format!(
        "peak concurrency {}",
        count(evidence.concurrency_peak)
    ));
    let seen = evidence.cross_observations;
    // What the answers to custom operations show is unknown.
    if seen > 0 || !evidence.operations.keys().eq(["custom"]) {
        parts.push(format!(
            "{} that showed another client's effect",
            counted(seen, "answer")
        ));
    }
    if evidence.final_reads > 0 {
        parts.push(counted(evidence.final_reads, "final read"));
    }
    if let Some(sides) = &evidence.availability {
        let share = |side: AnswerCounts, verb: &str| {
            let answered = side.share().map(|share| percent(share) + verb);
            answered.unwrap_or_else(|| "not asked".into())
        };
        parts.push(format!(
            "during partitions: majority side {}, minority side {}",
            share(sides.majority, " answered"),
            share(sides.minority, "")
        ));
    }
    parts.extend(describe_recoveries(evidence));
    if evidence.stood_still > 0 {
        let time = duration(evidence.stood_still);
        parts.push(format!("this machine stalled for {time}"));
    }
    if evidence.waited_for_processor > CPU_WAIT_MIN {
        let time = duration(evidence.waited_for_processor);
        parts.push(format!("nodes waited up to {time} for the CPU"));
    }
    parts.join(" · ")
}

fn describe_recoveries(evidence: &Evidence) -> Option<String> {
    let measured = evidence.recoveries.iter().filter(|(_, r)| r.measured > 0);
    let times: Vec<String> = measured
        .map(|(fault, times)| format!("{fault}: {}", describe_recovery_times(times)))
        .collect();
    (!times.is_empty()).then(|| format!("recovery after {}", times.join(", ")))
}

pub fn describe_recovery_times(times: &RecoveryTimes) -> String {
    let (median, slowest) = (duration(times.median), duration(times.slowest));
    match times.unmeasured {
        0 => format!("median {median}, max {slowest}"),
        unmeasured => format!("median {median}, max {slowest} ({unmeasured} not measured)"),
    }
}

/// Says how many faults took effect, were active at the end, had no effect or were skipped. Each text
/// comes with the name of its fault.
pub fn describe_fault_counts<'a>(
    evidence: &'a Evidence,
    active: &'a ActiveFaults,
) -> impl Iterator<Item = (&'a str, String)> {
    let describe = |counts: &'a BTreeMap<String, u64>, state: &'static str| {
        let nonzero = counts.iter().filter(|(_, n)| **n > 0);
        nonzero.map(move |(name, &n)| {
            let text = format!("{} × {name} {state}", count(n));
            (name.as_str(), text.trim_end().to_owned())
        })
    };
    let skipped = describe(&evidence.faults_skipped, "skipped").map(|(name, text)| match evidence
        .skip_reasons
        .get(name)
    {
        Some(reason) => (name, format!("{text}: {}", visible(reason))),
        None => (name, text),
    });
    describe(&evidence.faults_bitten, "")
        .chain(describe(&active.0, ACTIVE_AT_THE_END))
        .chain(describe(&evidence.faults_idle, "without effect"))
        .chain(skipped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::OutcomeCounts;

    #[test]
    fn times_and_counts_have_three_digits_and_a_unit() {
        assert_eq!(count(1_234_567), "1,234,567");
        assert_eq!(count(u64::MAX), "18,446,744,073,709,551,615");
        assert_eq!(counted(1, "kill"), "1 kill");
        assert_eq!(instant(12_402_900_000), "12.402 s");
        assert_eq!(instant_fine(12_402_900_000), "12.402900 s");
        assert_eq!(duration(0), "0 ns");
        assert_eq!(duration(8_214_000), "8.21 ms");
        assert_eq!(duration(145_000), "145 µs");
        assert_eq!(percent(0.001), "<1 %");
        assert_eq!(percent(0.999), ">99 %");
        let shares = [0.025, 0.000_356, 0.95, 1.0].map(small_percent);
        assert_eq!(shares, ["2.5 %", "0.036 %", "95 %", "100 %"]);
        assert_eq!(clip("äöü", 2), "äö…");
        assert_eq!(clip("äöü", 3), "äöü");
    }

    #[test]
    fn nothing_that_moves_a_cursor_reaches_a_terminal() {
        assert_eq!(
            visible("\u{1b}[31mred\r\u{202e}"),
            "\\u{1b}[31mred\\r\\u{202e}"
        );
        assert_eq!(visible("k → 5 é 🦀"), "k → 5 é 🦀");
    }

    #[test]
    fn a_proof_reads_as_text() {
        let value = serde_json::json!({
            "n2": { "new_pid": 412, "old_pid": 397 },
            "n3": { "was_stopped": true, "kernel_state": "T" },
        });
        assert_eq!(
            proof(&value),
            "n2: new pid 412, old pid 397; n3: kernel state T, was stopped yes"
        );
        let counters =
            |cut| serde_json::json!({ "links_bit": cut, "total": { "bytes_lost": 0, "cut": cut } });
        assert_eq!(proof(&counters(2)), "links bit 2; total: cut 2");
        assert_eq!(proof(&counters(0)), "links bit 0; total: nothing");
        let times =
            serde_json::json!({ "last_moved_by_ns": -1_500_000, "mean_lateness_us": 74_321 });
        assert_eq!(
            proof(&times),
            "last moved by −1.50 ms, mean lateness 74.3 ms"
        );
    }

    #[test]
    fn memory_is_formatted_in_gigabytes() {
        for (text, expected) in [
            ("24576 MiB", "24 GB"),
            ("24683768 kB", "24 GB"),
            ("1572864 kB", "1.5 GB"),
            ("2097152 kB", "2 GB"),
            ("512 MiB", "512 MiB"),
            ("x86_64", "x86_64"),
        ] {
            assert_eq!(memory(text), expected);
        }
    }

    #[test]
    fn the_evidence_line_names_what_happened_and_leaves_out_what_did_not() {
        let evidence = Evidence {
            total: OutcomeCounts {
                ok: 12_406,
                fail: 3,
                info: 1,
            },
            faults_bitten: BTreeMap::from([("kill".into(), 9)]),
            faults_skipped: BTreeMap::from([("disk".into(), 2), ("pause".into(), 1)]),
            skip_reasons: BTreeMap::from([("pause".into(), "no eligible node".into())]),
            overlap: 0.71,
            concurrency_peak: 5,
            cross_observations: 1,
            stood_still: 2_500_000_000,
            waited_for_processor: 3_500_000_000,
            ..Evidence::default()
        };
        assert!(
            describe_evidence(&evidence, 2, &ActiveFaults::default())
                .starts_with("12,406 ok · 2 refused · 1 fail · 1 info")
        );
        assert_eq!(
            describe_evidence(&evidence, 0, &ActiveFaults::default()),
            "12,406 ok · 3 fail · 1 info · 9 × kill · 2 × disk skipped · 1 × pause skipped: no \
             eligible node · 71 % of operations overlapped a fault · peak concurrency 5 · 1 answer that \
             showed another client's effect · this machine stalled for 2.50 s · nodes waited up to 3.50 s for the CPU"
        );
    }
}
