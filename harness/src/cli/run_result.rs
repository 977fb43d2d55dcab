//! Describes the result of one run for the terminal.

use tribunal_checkers::catalogue::glossary;
use tribunal_results::report::account::{Account, EntryKind};
use tribunal_results::report::text::{
    count, describe_outages, instant, run_evidence_line, some_of, visible,
};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::text::join;
use tribunal_results::verdict::gap::{BROKEN_SETUP, Gap, GapKind};
use tribunal_results::verdict::outages::Outages;
use tribunal_results::{Anomaly, ResultClass, RunVerdict, Validity};

use super::output::{BAD, Block, GOOD, NextStep, OutputDetail, UNSURE, relative_to_cwd};
use crate::campaign::symptom::list_narrow_signatures;
use crate::judge::Diagnosis;
use crate::judge::pass::PassSummary;
use crate::record;
use crate::run::RunOutcome;
use crate::run::directory::system_name;

/// Maximum number of facts (steps of the explanation) of an anomaly. The report has all of them.
const FACTS_MAX: usize = 6;
/// Maximum number of signatures of each kind. The verdict has all of them.
const SIGNATURES_MAX: usize = 4;
/// A brief result has this many candidate faults,
const CANDIDATES_MAX: usize = 2;
/// the outages of this many kinds of faults,
pub(super) const OUTAGES_MAX: usize = 3;
/// and this many characters of a log line, or of an anomaly's typical causes.
const LINE_CHARS_MAX: usize = 160;

pub(super) struct RunResult<'a> {
    pub(super) dir: &'a RunDir,
    pub(super) info: &'a RunInfo,
    pub(super) verdict: &'a RunVerdict,
    pub(super) detail: OutputDetail,
}

pub(super) fn print_run(run: &RunOutcome, detail: OutputDetail) {
    RunResult::of(run, detail).describe().print();
    say!();
}

impl<'a> RunResult<'a> {
    pub(super) const fn of(run: &'a RunOutcome, detail: OutputDetail) -> Self {
        Self {
            dir: &run.dir,
            info: &run.info,
            verdict: &run.verdict,
            detail,
        }
    }

    /// The verdict, the report, and what to do next.
    pub(super) fn describe(&self) -> Block {
        let mut block = self.describe_with_report();
        if let Some(step) = self
            .next_step()
            .filter(|_| self.detail == OutputDetail::Brief)
        {
            block.add_next_step(&step);
        }
        block
    }

    /// For a command that takes the next step itself.
    pub(super) fn describe_with_report(&self) -> Block {
        let (mut block, info) = (self.describe_verdict(), self.info);
        block.add_path("report", &self.dir.report());
        if self.detail == OutputDetail::Full {
            let times = info
                .phases
                .iter()
                .map(|(name, ms)| format!("{name} {:.2} s", ms / 1e3));
            let (times, overhead) = (join(times, ", "), info.overhead_ms / 1e3);
            block.add_field("time", format!("{times} ({overhead:.2} s overhead)"));
            if let Some(anomaly) = self.verdict.headline() {
                block.add_field(
                    "explain",
                    format!("tribunal explain {}", visible(&anomaly.name)),
                );
            }
            let directory = relative_to_cwd(self.dir.path()).display().to_string();
            info.replay_of(&directory)
                .iter()
                .for_each(|command| block.add_field("replay", command));
            block.add_field("reproduce", &info.reproduce);
        }
        block
    }

    pub(super) fn describe_verdict(&self) -> Block {
        let (mut block, verdict) = (Block::default(), self.verdict);
        let label = (verdict.class, verdict.class.name());
        if verdict.class == ResultClass::Pass && verdict.expected.is_empty() {
            let workload = tribunal_workloads::find(&self.info.workload);
            let summary = PassSummary::new(workload, &verdict.verdicts, &verdict.evidence);
            block.add_headline(label, &self.info.plan, &summary.to_headline(), self.detail);
            self.add_scope(&mut block, &summary);
            add_outages(&mut block, &Outages::of(verdict), self.detail);
        } else {
            block.add_headline(label, &self.info.plan, &verdict.claim, self.detail);
        }
        if let Some(anomaly) = verdict.headline() {
            self.add_anomaly(&mut block, anomaly);
        }
        if let Some(finding) = &self.info.finding {
            block.add_field("finding", format!("{GOOD}✓{GOOD:#} {}", visible(finding)));
        }
        self.add_gaps(&mut block);
        if self.detail == OutputDetail::Full {
            self.add_evidence(&mut block);
        }
        for signature in verdict.signatures.iter().take(SIGNATURES_MAX) {
            block.add_field("signature", visible(signature));
        }
        for signature in list_narrow_signatures(self.info, verdict)
            .iter()
            .take(SIGNATURES_MAX)
        {
            block.add_field("symptom", visible(&signature.to_string()));
        }
        for gate in &verdict.gates {
            let style = gate
                .met
                .map_or(UNSURE, |is_met| if is_met { GOOD } else { BAD });
            block.add_field(
                "gate",
                format!("{style}{}{style:#} {}", gate.sign(), gate.words()),
            );
        }
        block
    }

    fn add_scope(&self, block: &mut Block, summary: &PassSummary<'_>) {
        let mut text = system_name(self.info).to_owned();
        text.extend(self.info.bug.iter().map(|bug| format!(" with bug {bug}")));
        if !summary.properties.is_empty() {
            text += &format!(": {}", summary.properties.join(", "));
        }
        text.extend(summary.remarks.iter().map(|remark| format!("; {remark}")));
        block.add_field("checked", visible(&text));
        if let Some(hashes) = self
            .verdict
            .verdicts
            .iter()
            .find(|it| it.figures.contains_key("positions-compared"))
        {
            block.add_field("replicas", visible(&hashes.summary));
        }
    }

    fn add_anomaly(&self, block: &mut Block, anomaly: &Anomaly) {
        let is_full = self.detail == OutputDetail::Full;
        let account = record::read_account(self.dir);
        let has_account =
            account.is_informative() && (self.verdict.class == ResultClass::Violation || is_full);
        if has_account {
            self.add_account(block, &account);
        }
        // The headline and the events tell all of a stale read. Its proof would repeat their calls.
        let omits_proof = !is_full && has_account && anomaly.name == "stale-read";
        let is_about_call = |fact: &str| {
            fact.strip_prefix('p')
                .is_some_and(|it| it.starts_with(char::is_numeric))
        };
        let facts = anomaly
            .own_facts()
            .iter()
            .filter(|it| !(omits_proof && is_about_call(it)))
            .map(|fact| visible(fact).into_owned());
        for fact in some_of(facts, FACTS_MAX) {
            block.add_line(format!("  · {fact}"));
        }
        // An expected anomaly needs no diagnosis, and the typical causes need faults or concurrency.
        let is_explained = Diagnosis::of(self.verdict) == Some(Diagnosis::OneClient);
        if (self.verdict.class != ResultClass::Violation || is_explained) && !is_full {
            return;
        }
        let entry = glossary::find(&anomaly.name).map(|(entry, _)| entry);
        entry
            .iter()
            .for_each(|entry| block.add_field("why", entry.what));
        if is_full || !account.has(EntryKind::Fault) {
            self.add_candidates(block, anomaly);
        }
        if let Some(entry) = entry.filter(|_| anomaly.candidate_text().lines.is_empty())
            && let Some(causes) = entry.causes_without_faults(self.info.nodes.len())
        {
            let causes = clip_at_word(&causes, self.detail.limit(LINE_CHARS_MAX));
            block.add_field("look for", causes);
        }
        let once = self.verdict.once();
        if account.summary.is_none()
            && let Some(common) = record::common(self.dir, &once.verdict)
        {
            block.add_field(
                "in common",
                visible(&record::without_key_suffix(self.info, &common)),
            );
        }
        if is_full {
            once.finders()
                .iter()
                .for_each(|finders| block.add_field("found by", visible(finders)));
            if let Some((caption, lines)) = record::draw_requests(self.dir, self.info, anomaly) {
                block.add_field("requests", caption);
                lines
                    .iter()
                    .for_each(|line| block.add_line(format!("    {line}")));
            }
        }
    }

    fn add_account(&self, block: &mut Block, account: &Account) {
        if let Some((text, _)) = &account.summary {
            block.add_line(format!("  {}", visible(text)));
        }
        block.add_field("events", account.caption());
        for entry in &account.entries {
            let mut text = record::without_key_suffix(self.info, &entry.to_string()).into_owned();
            if entry.kind == EntryKind::Log {
                // The headline may have quoted this line.
                if self
                    .verdict
                    .claim
                    .contains(entry.text.trim_end_matches('…'))
                {
                    continue;
                }
                text = clip_at_word(&text, self.detail.limit(LINE_CHARS_MAX));
            }
            block.add_line(format!("  {:>9}  {text}", instant(entry.time)));
        }
    }

    fn add_candidates(&self, block: &mut Block, anomaly: &Anomaly) {
        let candidates = anomaly.candidate_text();
        let Some(heading) = candidates.heading else {
            return;
        };
        block.add_line(format!("  {}", visible(heading)));
        let max = self.detail.limit(CANDIDATES_MAX);
        for fault in candidates.lines.iter().take(max) {
            block.add_line(format!("  · {}", visible(fault)));
        }
        if candidates.lines.len() > max {
            block.add_line("  · more in the report");
        }
    }

    /// The gaps that have a line of their own in the result.
    pub(super) fn list_shown_gaps(&self) -> Vec<Gap> {
        let (verdict, mut gaps) = (self.verdict, self.verdict.gaps());
        let is_brief = self.detail == OutputDetail::Brief;
        match verdict.class {
            // All other gaps follow from the error.
            ResultClass::HarnessError => gaps.clear(),
            // The gaps that are less important than a broken set-up follow from it.
            _ if is_broken_setup(&gaps) => {
                gaps = Vec::from_iter(gaps.into_iter().take_while(|gap| !is_setup_gap(gap)))
            }
            // The first gap is the headline.
            ResultClass::Insufficient | ResultClass::Inconclusive
                if gaps.iter().any(|gap| gap.is_required) =>
            {
                gaps.remove(0);
            }
            // After an anomaly, only hazards and the exceptions of nodes still matter.
            ResultClass::Violation if is_brief && verdict.headline().is_some() => {
                gaps.retain(|gap| matches!(gap.kind, GapKind::Hazard | GapKind::NodeFailure));
            }
            // An expected anomaly may have ended the run before it had enough evidence.
            ResultClass::Pass if is_brief => gaps.retain(|gap| !gap.is_required),
            _ => {}
        }
        gaps.sort_by_key(|gap| (!gap.is_required, gap.kind != GapKind::Hazard));
        gaps
    }

    fn add_gaps(&self, block: &mut Block) {
        let verdict = self.verdict;
        if verdict.class == ResultClass::HarnessError {
            return;
        }
        for gap in self.list_shown_gaps() {
            block.add_gap(&gap, self.detail);
        }
        // A checker that is not valid has the example in its summary.
        let mut valid = verdict
            .verdicts
            .iter()
            .filter(|it| it.validity == Validity::Valid);
        if let Some(refused) = valid.find_map(|it| it.figures.get("bad-answers")?.as_str()) {
            block.add_field("refused", format!("{UNSURE}{}{UNSURE:#}", visible(refused)));
        }
        let shown = record::read_account(self.dir).summary.map_or(1, |it| it.1);
        let others = verdict.count_anomalies_once().saturating_sub(shown);
        if verdict.class == ResultClass::Violation && others > 0 {
            let mut later = verdict
                .verdicts
                .iter()
                .filter(|it| !it.anomalies.is_empty())
                .skip(1);
            let crash = later
                .find(|it| it.checker == "crash-log")
                .and_then(|it| it.anomalies.first());
            let crash = crash
                .and_then(|it| it.sentence.lines().next())
                .map(|it| format!(", including: {}", visible(it)));
            block.add_field(
                "also",
                format!(
                    "{} in this run{}",
                    describe_more_anomalies(others),
                    crash.unwrap_or_default()
                ),
            );
        }
    }

    fn add_evidence(&self, block: &mut Block) {
        let verdict = self.verdict;
        let word = |validity| match validity {
            Validity::Valid => "held",
            Validity::Invalid => "broken",
            Validity::Unknown => "not shown",
        };
        let (safety, liveness) = (word(verdict.safety()), word(verdict.liveness()));
        block.add_field("safety", format!("{safety} · liveness {liveness}"));
        block.add_field("evidence", run_evidence_line(verdict));
    }

    fn next_step(&self) -> Option<NextStep> {
        let purpose = match self.verdict.class {
            ResultClass::Pass | ResultClass::Interrupted => return None,
            ResultClass::Violation if self.verdict.headline().is_some() => {
                return Some(NextStep::shrink(self.dir.path()));
            }
            _ if is_broken_setup(&self.verdict.gaps()) => {
                "correct the suite's requests or the system, and run again"
            }
            ResultClass::Insufficient | ResultClass::Inconclusive => {
                "close the gap of the first line, and run again"
            }
            ResultClass::HarnessError => "remove the cause of the error, and run again",
            ResultClass::Violation | ResultClass::Regression => "repeat the run",
        };
        Some(NextStep::new(purpose, self.info.reproduce.clone()))
    }
}

fn add_outages(block: &mut Block, outages: &Outages, detail: OutputDetail) {
    for (name, text) in describe_outages(outages, detail.limit(OUTAGES_MAX)) {
        block.add_field(name, visible(&text));
    }
}

fn clip_at_word(text: &str, max: usize) -> String {
    let mut ends = text.match_indices(' ').map(|(at, _)| at);
    match ends.rfind(|at| *at <= max).filter(|_| text.len() > max) {
        Some(end) => format!("{} …", &text[..end]),
        None => text.to_owned(),
    }
}

fn describe_more_anomalies(number: u64) -> String {
    let noun = if number == 1 { "anomaly" } else { "anomalies" };
    format!("{} more {noun}", count(number))
}

pub(super) fn is_broken_setup(gaps: &[Gap]) -> bool {
    gaps.iter().any(is_setup_gap)
}

fn is_setup_gap(gap: &Gap) -> bool {
    gap.subject.as_deref() == Some(BROKEN_SETUP)
}
