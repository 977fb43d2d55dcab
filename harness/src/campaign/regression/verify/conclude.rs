//! Puts the verdict of a verification into words.

use tribunal_results::options::HumanDuration;
use tribunal_results::report::text::{counted, small_percent};
use tribunal_results::text::summarize_output;

use super::Verification;
use super::longer_faults::LongerFaults;
use crate::campaign::engine::RunOutput;
use crate::campaign::fix_verdict::{FixProof, FixStatus, FixVerdict};
use crate::program::paths::relative_to_cwd;

impl Verification<'_> {
    /// Each way in which the trials differed from those that measured the rate.
    fn list_deviations(&self) -> Vec<String> {
        let (jobs, measured_jobs) = (self.engine.job_count(), self.failure.measured.jobs);
        let mut deviations = Vec::new();
        if self.failure.measured.involved.is_none() {
            deviations.push("the file does not record the operations that led to its anomaly, so the trials may have lacked some".into());
        }
        if self.failure.conditions.settings.is_empty() {
            deviations.push("the file does not record the settings of its suite, so a weaker test may have gone unnoticed".into());
        }
        if !self.lead_time.is_zero() {
            deviations.push(format!(
                "trials were slower than with the bug, so they began with up to {} of extra load",
                HumanDuration(self.lead_time)
            ));
        }
        if !self.awaited.is_empty() {
            deviations.push(
                "the system reacted more slowly than with the bug, so the faults waited for it"
                    .into(),
            );
        }
        if jobs < measured_jobs {
            deviations.push(format!(
                "the rate was measured with {measured_jobs} trials at once; with {jobs}, a race may be rarer"
            ));
        }
        deviations
    }

    /// `reach` says how far the trials with longer faults went.
    fn prove_fix(&self, reach: Option<String>) -> FixProof {
        let measured = &self.failure.measured;
        let points = self.sweep.as_ref().map(|it| format!(", {}", it.describe()));
        let mut limits = self.list_deviations();
        limits.extend(self.shown_gaps.values().cloned());
        limits.extend(reach);
        limits.push("only the scenario of this failure was tried".into());
        FixProof {
            trials: format!(
                "no failure in {} ({} effective){}",
                counted(self.trials, "trial"),
                self.effective as u64,
                points.unwrap_or_default()
            ),
            confidence: format!(
                "the bug struck in {} of {}; at a rate of {} or more, the chance of a miss is below 1 %",
                measured.failures,
                counted(measured.trials, "trial"),
                small_percent(measured.rate().low)
            ),
            limits,
        }
    }

    fn explain_changes(&self) -> String {
        format!(
            "the test has changed since the failure: {}; restore the suite, or update this file if the change cannot hide the bug",
            self.failure.changes.join("; ")
        )
    }

    /// The verdict that follows from the trials of the recorded faults, and its explanation.
    pub(super) fn judge(&self) -> (FixStatus, String) {
        let (measured, trials) = (&self.measured, counted(self.trials, "trial"));
        match &self.witness {
            Some((status @ (FixStatus::StillFails | FixStatus::FailsDifferently), run)) => {
                (*status, self.describe_failure(run).to_owned())
            }
            // The faults of the other trials may have missed, too.
            Some((status, run)) if run.has_failed_audit() => (*status, run.verdict.claim.clone()),
            _ if !self.failure.changes.is_empty() => (FixStatus::Undecided, self.explain_changes()),
            _ if self.is_sufficient() && !measured.can_prove_fix() => {
                let text = format!(
                    "no failure in {trials}, but the bug struck in only {} of {}, which cannot prove a fix; if you have fixed it, delete this file",
                    measured.failures, measured.trials
                );
                (FixStatus::Undecided, text)
            }
            // The user may have stopped the trials before a sweep, or before one of them failed.
            _ if self.is_sufficient() && !self.engine.is_stopped() => {
                (FixStatus::Fixed, String::new())
            }
            _ => {
                let (effective, needed) = (self.effective as u64, measured.trials_wanted());
                let doubt = if self.engine.is_stopped() {
                    "the trials were cut short"
                } else {
                    &self.doubt
                };
                let text = format!("{trials}, {effective} effective, {needed} needed: {doubt}");
                (FixStatus::Undecided, text)
            }
        }
    }

    fn describe_failure<'r>(&self, run: &'r RunOutput) -> &'r str {
        let anomalies = self.failure.find_anomalies(&run.verdict);
        anomalies
            .first()
            .map_or(&run.verdict.claim, |anomaly| &anomaly.sentence)
    }

    /// Also returns the run that shows a violation.
    pub(super) fn conclude(
        mut self,
        longer: LongerFaults<'_>,
        new_rate: Option<String>,
    ) -> (FixVerdict, Option<RunOutput>) {
        let (status, explanation) = self.judge();
        let mut verdict = FixVerdict::new(self.file.into(), self.failure.seed, status, explanation);
        let reach = longer.describe_reach();
        let mut shown = self.witness.take().map(|(_, run)| run);
        if let Some((length, run)) = longer.recurrence {
            verdict.status = FixStatus::StillFails;
            verdict.explanation = format!(
                "only with {}, so a longer timeout may hide the bug; if the system need not survive those, set `longest_fault` in this file: {}",
                length.describe(),
                self.describe_failure(&run)
            );
            let others = longer.new_problem.map(|(_, run)| run);
            (shown.replace(run).iter().chain(&others)).for_each(RunOutput::remove);
        } else if status == FixStatus::Fixed {
            let proof = self.prove_fix(reach);
            (verdict.explanation, verdict.proof) = (proof.describe(), Some(proof));
            shown.take().iter().for_each(RunOutput::remove);
            if let Some((length, run)) = longer.new_problem {
                let claim = summarize_output(&run.verdict.claim);
                verdict.new_problem = Some(format!("with {}: {claim}", length.describe()));
                shown = Some(run);
            }
        }
        verdict.run = (shown.as_ref()).map(|run| relative_to_cwd(&run.directory).to_owned());
        let failed = shown.filter(|_| verdict.status != FixStatus::Undecided);
        verdict.tickets = failed
            .iter()
            .flat_map(|run| run.verdict.known.clone())
            .collect();
        (verdict.new_rate, verdict.totals) = (new_rate, self.totals);
        (verdict, failed)
    }
}
