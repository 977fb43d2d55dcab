//! JUnit XML: one suite for each workload and profile, one case for each run.

use std::collections::BTreeMap;
use std::time::Duration;

use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use super::ReportError;
use super::text::{describe_outages, listed, run_evidence_line};
use crate::run::RunInfo;
use crate::text::join;
use crate::verdict::outages::Outages;
use crate::{ResultClass, RunVerdict};

/// Renders the JUnit XML for these runs.
///
/// Results about the system (violation, inconclusive, insufficient) are failures; results about
/// Tribunal (harness error, interrupted) are errors. The `type` names the result class. A violation
/// that is a known issue is skipped, with its ticket. All other facts about a run appear twice: as
/// properties of the suite, named after the case, and as output of the case. Jenkins' schema allows
/// no properties of cases.
pub fn render(runs: &[(&RunInfo, &RunVerdict)]) -> Result<String, ReportError> {
    render_cases(&Vec::from_iter(
        runs.iter()
            .map(|(info, verdict)| JunitCase::of_run(info, verdict)),
    ))
}

/// A result with the name of its case.
#[derive(Clone, Debug)]
pub struct JunitCase {
    pub name: String,
    pub info: RunInfo,
    pub verdict: RunVerdict,
    /// Why it neither passed nor failed.
    pub skipped: Option<String>,
    /// Further properties.
    pub facts: Vec<(&'static str, String)>,
}

impl JunitCase {
    /// It is named after the plan and the seed.
    pub fn of_run(info: &RunInfo, verdict: &RunVerdict) -> Self {
        let tickets = verdict.known.join(", ");
        Self {
            name: format!("{}@{}", info.plan, info.seed),
            info: info.clone(),
            verdict: verdict.clone(),
            skipped: (!tickets.is_empty())
                .then(|| format!("known issue {tickets}: {}", verdict.claim)),
            facts: describe_outages(&Outages::of(verdict), usize::MAX),
        }
    }

    fn list_properties(&self) -> impl Iterator<Item = (&'static str, String)> {
        // The property `overlap` is the share of the operations under faults.
        let facts = self.facts.iter().map(|(name, text)| match *name {
            "overlap" => ("lock-overlap", text.clone()),
            name => (name, text.clone()),
        });
        run_properties(&self.info, &self.verdict).chain(facts)
    }
}

/// Like [`render`], with cases of any name.
pub fn render_cases(cases: &[JunitCase]) -> Result<String, ReportError> {
    let mut suites: BTreeMap<String, TestSuite> = BTreeMap::new();
    let mut total = Duration::ZERO;
    for case @ JunitCase { info, .. } in cases {
        let name = suite_name(info);
        let suite = suites
            .entry(name.clone())
            .or_insert_with(|| TestSuite::new(name.clone()));
        suite.add_test_case(test_case(&name, case));
        for (property, value) in case.list_properties() {
            let property = format!("{}.{property}", case.name);
            suite.add_property((property.as_str(), value.as_str()));
        }
        let time = suite.time.unwrap_or_default() + run_duration(info);
        suite.set_time(time);
        total += run_duration(info);
    }
    let mut report = Report::new("tribunal");
    report.set_time(total);
    report.add_test_suites(suites.into_values());
    // The JUnit schema allows no `skipped` count on the root. quick-junit also lets through U+FFFE
    // and U+FFFF, which are invalid in XML.
    let skipped = cases.iter().filter(|it| it.skipped.is_some());
    let skipped = format!(" skipped=\"{}\"", skipped.count());
    let xml = report.to_string()?.replacen(&skipped, "", 1);
    Ok(xml.replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}"))
}

/// Returns the name of the JUnit test suite: `workload × profile`. If the run has no profile, the
/// name of its Tribunal suite is used in place of the profile.
fn suite_name(info: &RunInfo) -> String {
    let label = info.profile.as_ref().unwrap_or(&info.suite);
    format!("{} × {label}", info.workload)
}

fn test_case(suite: &str, result: &JunitCase) -> TestCase {
    let mut case = TestCase::new(result.name.as_str(), test_status(result));
    case.set_classname(suite);
    case.set_time(run_duration(&result.info));
    // Jenkins' schema allows no properties on cases, so repeat them as output.
    let lines = result
        .list_properties()
        .map(|(name, value)| format!("{name}: {value}"));
    case.set_system_out(join(lines, "\n"));
    case
}

/// The JUnit properties of a run, as names and values. They say where the run is stored, how to
/// repeat it, and how thoroughly it exercised the system.
fn run_properties(
    info: &RunInfo,
    verdict: &RunVerdict,
) -> impl Iterator<Item = (&'static str, String)> {
    let evidence = &verdict.evidence;
    let effective: u64 = evidence.faults_bitten.values().sum();
    let gaps = Vec::from_iter(
        verdict
            .gaps()
            .iter()
            .map(|gap| format!("[{}] {gap}", gap.kind)),
    );
    [
        ("seed", info.seed.to_string()),
        ("bundle", info.directory.clone()),
        ("evidence", run_evidence_line(verdict)),
        ("suite", info.suite.clone()),
        ("target", info.target.clone()),
        ("faults", listed(&info.faults, "+")),
        ("class", verdict.class.name().to_owned()),
        ("reason", verdict.reason.clone()),
        ("signature", verdict.signatures.join(" ")),
        ("operations.ok", evidence.total.ok.to_string()),
        ("operations.fail", evidence.total.fail.to_string()),
        ("operations.info", evidence.total.info.to_string()),
        ("faults.bitten", effective.to_string()),
        ("overlap", format!("{:.3}", evidence.overlap)),
        ("reproduce", info.reproduce.clone()),
    ]
    .into_iter()
    .chain((!gaps.is_empty()).then(|| ("gaps", gaps.join("; "))))
}

fn test_status(
    JunitCase {
        info,
        verdict,
        skipped,
        ..
    }: &JunitCase,
) -> TestCaseStatus {
    if let Some(reason) = skipped {
        let mut status = TestCaseStatus::skipped();
        status.set_message(reason.as_str());
        return status;
    }
    let kind = match verdict.class {
        ResultClass::Pass => return TestCaseStatus::success(),
        ResultClass::Violation
        | ResultClass::Inconclusive
        | ResultClass::Insufficient
        | ResultClass::Regression => NonSuccessKind::Failure,
        ResultClass::HarnessError | ResultClass::Interrupted => NonSuccessKind::Error,
    };
    let mut status = TestCaseStatus::non_success(kind);
    let mut lines = vec![verdict.claim.clone()];
    if let Some(anomaly) = verdict.headline() {
        lines.push(format!("{}: {}", anomaly.name, anomaly.sentence));
        lines.extend(anomaly.abridged_facts(20).cloned());
    }
    lines.extend(info.error.clone());
    lines.push(format!("evidence: {}", run_evidence_line(verdict)));
    lines.extend(info.replay().map(|replay| format!("replay: {replay}")));
    lines.push(format!("reproduce: {}", info.reproduce));
    status
        .set_type(verdict.class.name())
        .set_message(verdict.claim.as_str())
        .set_description(lines.join("\n"));
    status
}

fn run_duration(info: &RunInfo) -> Duration {
    let ms: f64 = info.phases.iter().map(|(_, ms)| ms).sum();
    Duration::try_from_secs_f64(ms / 1_000.0).unwrap_or_default()
}
