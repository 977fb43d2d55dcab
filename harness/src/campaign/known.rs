//! Matches violations with known issues, and finds issues that expired or became more frequent.
//!
//! A known issue changes the exit code, never the result class of a run.

use std::collections::BTreeSet;

use jiff::civil::Date;
use tribunal_results::run::RunInfo;
use tribunal_results::statistics::MeasuredRate;
use tribunal_results::{Anomaly, ResultClass, RunVerdict, Signature};

use super::symptom::Symptom;
use crate::suite::known::KnownIssue;

/// Whether a result class counts as a failure; `None` if it is neither a pass nor a failure.
pub(crate) const fn failed(class: ResultClass) -> Option<bool> {
    match class {
        ResultClass::Pass => Some(false),
        ResultClass::Violation | ResultClass::Regression => Some(true),
        ResultClass::Inconclusive
        | ResultClass::Insufficient
        | ResultClass::HarnessError
        | ResultClass::Interrupted => None,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnownIssueStatus {
    Unseen,
    /// The issue occurred, and does not fail the command.
    Known,
    /// The issue occurred after its expiry date, so it fails the command.
    Expired,
    /// The issue occurred more often than allowed, so it fails the command.
    Risen,
}

#[derive(Clone, Debug)]
pub(crate) struct KnownIssueSummary<'a> {
    pub issue: &'a KnownIssue,
    /// The fraction of runs that showed the issue, among those that could have shown it. Runs
    /// without a verdict do not count.
    pub rate: MeasuredRate,
    pub state: KnownIssueStatus,
}

/// The signatures of a run. An anomaly gets that of an issue with `ANOMALY[PATTERN]` instead of its
/// own, if its message contains the pattern.
pub(crate) fn narrow_signatures(
    issues: &[&KnownIssue],
    info: &RunInfo,
    verdict: &RunVerdict,
) -> Vec<Signature> {
    let mut narrowed = Vec::new();
    for general in Signature::of_run(info, verdict) {
        let verdicts = verdict.verdicts.iter();
        let mut verdicts = verdicts.filter(|verdict| verdict.checker == general.checker);
        let mut anomalies = Vec::from_iter(Symptom::list(verdict));
        anomalies.retain(|(it, anomaly)| {
            it.checker == general.checker && anomaly.name == general.anomaly
        });
        // Anomalies that are not listed may have any message.
        let has_unlisted =
            verdicts.any(|verdict| verdict.anomalies_total > verdict.anomalies.len() as u64);
        if has_unlisted || anomalies.is_empty() {
            narrowed.push(general.clone());
        }
        for (symptom, anomaly) in anomalies {
            let mut known = issues.iter().map(|issue| &issue.signature);
            let matching = known.find(|signature| {
                signature.checker == general.checker
                    && signature.concerns(info)
                    && has_matching_pattern(signature, (&symptom, anomaly))
            });
            narrowed.push(matching.unwrap_or(&general).clone());
        }
    }
    narrowed.sort();
    narrowed.dedup();
    narrowed
}

/// Whether one of the issues describes this anomaly of a run.
pub(crate) fn is_known_anomaly(
    issues: &[KnownIssue],
    (symptom, anomaly): (&Symptom, &Anomaly),
    info: &RunInfo,
) -> bool {
    issues
        .iter()
        .map(|issue| &issue.signature)
        .any(|signature| {
            signature.checker == symptom.checker
                && signature.concerns(info)
                && (signature.is_of(anomaly) || has_matching_pattern(signature, (symptom, anomaly)))
        })
}

fn has_matching_pattern(signature: &Signature, (symptom, anomaly): (&Symptom, &Anomaly)) -> bool {
    signature.anomaly.ends_with(']') && symptom.matches(&signature.anomaly, anomaly)
}

/// Counts how often each issue occurred in `runs`, and determines its status. An issue gets the
/// status `Risen` if the whole 95 % confidence interval of its failure rate is above its
/// `max_rate`.
pub(crate) fn standings<'a>(
    issues: &'a [KnownIssue],
    runs: &[(&RunInfo, &RunVerdict)],
    today: Date,
) -> Vec<KnownIssueSummary<'a>> {
    let summarize = |issue: &'a KnownIssue| {
        let eligible = runs.iter().filter(|(info, verdict)| {
            issue.signature.concerns(info) && failed(verdict.class).is_some()
        });
        let (mut hits, mut trials) = (0, 0);
        for (info, verdict) in eligible {
            trials += 1;
            hits +=
                u64::from(narrow_signatures(&[issue], info, verdict).contains(&issue.signature));
        }
        let rate = MeasuredRate::of(hits, trials);
        let state = match issue.max_rate {
            _ if hits == 0 => KnownIssueStatus::Unseen,
            _ if today > issue.expires => KnownIssueStatus::Expired,
            // Comparing the lower bound of the confidence interval, not the rate itself, keeps a
            // few unlucky runs from failing the command.
            Some(max_rate) if rate.low > max_rate => KnownIssueStatus::Risen,
            _ => KnownIssueStatus::Known,
        };
        KnownIssueSummary { issue, rate, state }
    };
    issues.iter().map(summarize).collect()
}

/// Returns the tickets of the known issues that explain a violation. Returns an empty list if any
/// anomaly is new, or could be new.
pub(crate) fn tickets(
    summaries: &[KnownIssueSummary<'_>],
    info: &RunInfo,
    verdict: &RunVerdict,
) -> Vec<String> {
    let known = |signature: &Signature| {
        let mut accepted = summaries
            .iter()
            .filter(|summary| summary.state == KnownIssueStatus::Known);
        accepted.find(|summary| summary.issue.signature == *signature)
    };
    let issues = Vec::from_iter(summaries.iter().map(|summary| summary.issue));
    let signatures = narrow_signatures(&issues, info, verdict);
    // A checker lists only a limited number of anomalies. The unlisted ones could be of any kind
    // that this checker can report, so each of those kinds must be a known issue.
    let unlisted = verdict.verdicts.iter().filter(|v| !v.names_are_complete());
    let mut possible = unlisted.map(|v| (v, tribunal_checkers::find(&v.checker)));
    let nothing_hidden = possible.all(|(v, checker)| {
        let signature_for = |anomaly: &&str| Signature {
            checker: v.checker.clone(),
            anomaly: (*anomaly).to_owned(),
            workload: info.workload.clone(),
            target: info.target.clone(),
            bug: info.bug.clone(),
        };
        checker.is_some_and(|checker| {
            checker
                .anomalies()
                .iter()
                .all(|a| known(&signature_for(a)).is_some())
        })
    });
    // Collecting into an `Option` gives `None` if any signature has no known issue.
    let tickets: Option<Vec<String>> = signatures
        .iter()
        .map(|signature| Some(known(signature)?.issue.ticket.clone()))
        .collect();
    let mut tickets = tickets.filter(|_| nothing_hidden).unwrap_or_default();
    tickets.sort();
    tickets.dedup();
    tickets
}

/// The tickets of the issues that a run has shown, even if it also has a new violation.
pub(crate) fn list_shown_tickets<'a>(
    issues: &'a [KnownIssue],
    info: &RunInfo,
    verdict: &RunVerdict,
) -> BTreeSet<&'a str> {
    let is_shown =
        |issue: &&KnownIssue| narrow_signatures(&[issue], info, verdict).contains(&issue.signature);
    let shown = issues.iter().filter(is_shown);
    shown.map(|issue| issue.ticket.as_str()).collect()
}

/// Returns the issues whose expiry date is `today` or later.
pub(crate) fn unexpired(issues: &[KnownIssue], today: Date) -> Vec<KnownIssue> {
    let live = issues.iter().filter(|issue| today <= issue.expires);
    live.cloned().collect()
}

/// Like [`tickets`], for a single run: ignores the allowed rates of the issues.
pub(crate) fn tickets_alone(
    unexpired: &[KnownIssue],
    info: &RunInfo,
    verdict: &RunVerdict,
) -> Vec<String> {
    let summarize = |issue| KnownIssueSummary {
        issue,
        rate: MeasuredRate::of(0, 0),
        state: KnownIssueStatus::Known,
    };
    let standings: Vec<KnownIssueSummary<'_>> = unexpired.iter().map(summarize).collect();
    tickets(&standings, info, verdict)
}

/// Returns the result class that a run contributes to the exit code. A violation that known issues
/// explain counts as a pass.
pub(crate) fn counted(verdict: &RunVerdict) -> ResultClass {
    match verdict.known.is_empty() {
        true => verdict.class,
        false => ResultClass::Pass,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn info() -> RunInfo {
        RunInfo {
            target: "store".into(),
            workload: "register".into(),
            ..RunInfo::default()
        }
    }

    fn verdict(class: &str, names: &[&str], total: usize) -> RunVerdict {
        let anomalies = names
            .iter()
            .map(|name| json!({"name": name, "sentence": ""}));
        let verdict = json!({
            "checker": "linearizable", "validity": "invalid", "summary": "",
            "anomalies": anomalies.collect::<Vec<_>>(), "anomalies_total": total,
        });
        RunVerdict {
            class: serde_json::from_value(class.into()).unwrap(),
            verdicts: vec![serde_json::from_value(verdict).unwrap()],
            ..RunVerdict::default()
        }
    }

    fn issue(anomaly: &str, max_rate: Option<f64>) -> KnownIssue {
        KnownIssue {
            signature: format!("linearizable/{anomaly}/register/store")
                .parse()
                .unwrap(),
            ticket: format!("T-{anomaly}"),
            owner: "ann".into(),
            expires: "2026-06-30".parse().unwrap(),
            max_rate,
        }
    }

    fn day(text: &str) -> Date {
        text.parse().unwrap()
    }

    #[test]
    fn a_violation_is_known_only_if_all_of_it_is() {
        let (info, issues) = (info(), [issue("stale-read", None)]);
        let known = verdict("violation", &["stale-read", "stale-read"], 2);
        let both = verdict("violation", &["stale-read", "other"], 2);
        let hidden = verdict("violation", &["stale-read"], 99);
        let runs = [(&info, &known), (&info, &both)];
        let standings = standings(&issues, &runs, day("2026-06-30"));
        assert_eq!(tickets(&standings, &info, &known), ["T-stale-read"]);
        assert!(tickets(&standings, &info, &both).is_empty());
        assert!(tickets(&standings, &info, &hidden).is_empty());
        let passed = verdict("pass", &[], 0);
        assert!(tickets(&standings, &info, &passed).is_empty());
    }

    #[test]
    fn a_pattern_accepts_one_exit_and_hides_no_other() {
        let info = info();
        let issues = [issue(
            "unexpected-exit[cache.n? exited*Bad file format]",
            None,
        )];
        let is_known = |sentences: &[&str], total: usize| {
            let mut run = verdict(
                "violation",
                &vec!["unexpected-exit"; sentences.len()],
                total,
            );
            for (anomaly, sentence) in run.verdicts[0].anomalies.iter_mut().zip(sentences) {
                anomaly.sentence = (*sentence).into();
            }
            let summaries = standings(&issues, &[(&info, &run)], day("2026-06-30"));
            let accepted = tickets(&summaries, &info, &run);
            assert_eq!(accepted, tickets_alone(&issues, &info, &run));
            !accepted.is_empty()
        };
        let refusal =
            "cache.n1 exited unexpectedly at 3.764 s: exit code 1\n# Bad file format reading";
        let crash = "cache.n1 exited unexpectedly at 4.000 s: signal 11 (SIGSEGV)";
        assert!(is_known(&[refusal, refusal], 2));
        assert!(!is_known(&[refusal, crash], 2));
        assert!(!is_known(&[refusal.replace("cache", "db").as_str()], 1));
        assert!(!is_known(&[refusal], 99));
    }

    #[test]
    fn an_issue_counts_again_after_its_last_day() {
        let (info, issues) = (info(), [issue("stale-read", None)]);
        let known = verdict("violation", &["stale-read"], 1);
        let state = |today| standings(&issues, &[(&info, &known)], day(today))[0].state;
        assert_eq!(state("2026-06-30"), KnownIssueStatus::Known);
        assert_eq!(state("2026-07-01"), KnownIssueStatus::Expired);
        let expired = standings(&issues, &[(&info, &known)], day("2026-07-01"));
        assert!(tickets(&expired, &info, &known).is_empty());
    }

    #[test]
    fn a_single_run_ignores_the_allowed_rate() {
        let (info, issues) = (info(), [issue("stale-read", Some(0.01))]);
        let live = unexpired(&issues, day("2026-06-30"));
        let alone =
            |names: &[&str]| tickets_alone(&live, &info, &verdict("violation", names, names.len()));
        assert_eq!(alone(&["stale-read"]), ["T-stale-read"]);
        assert!(alone(&["stale-read", "other"]).is_empty());
        assert!(unexpired(&issues, day("2026-07-01")).is_empty());
    }

    #[test]
    fn an_issue_has_risen_only_if_the_rise_is_significant() {
        let (info, issues) = (info(), [issue("stale-read", Some(0.1))]);
        let known = verdict("violation", &["stale-read"], 1);
        let (passed, nothing) = (verdict("pass", &[], 0), verdict("inconclusive", &[], 0));
        let state = |hits: usize, passes: usize| {
            let mut runs = vec![(&info, &known); hits];
            runs.extend(vec![(&info, &passed); passes]);
            runs.extend([(&info, &nothing); 50]);
            standings(&issues, &runs, day("2026-01-01"))[0].state
        };
        // 1 of 2 is 50 %, but may well be 1.3 %; 5 of 10 is at least 18.7 %.
        assert_eq!(state(1, 1), KnownIssueStatus::Known);
        assert_eq!(state(5, 5), KnownIssueStatus::Risen);
        assert_eq!(state(0, 5), KnownIssueStatus::Unseen);
    }
}
