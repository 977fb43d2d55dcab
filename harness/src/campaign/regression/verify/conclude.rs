//! Puts the verdict of a verification into words.

use tribunal_results::options::HumanDuration;
use tribunal_results::report::text::{counted, small_percent};

use super::Verification;
use crate::campaign::engine::RunOutput;
use crate::campaign::fix_verdict::{FixProof, FixStatus, FixVerdict};
use crate::program::paths::relative_to_cwd;

impl Verification<'_> {
    /// Each way in which the trials differed from those that measured the rate.
    fn list_deviations(&self) -> Vec<String> {
        let (jobs, measured_jobs) = (self.engine.jobs.count(), self.failure.measured.jobs);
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

    fn prove_fix(&self) -> FixProof {
        let measured = &self.failure.measured;
        let points = self.sweep.as_ref().map(|it| format!(", {}", it.describe()));
        let mut limits = self.list_deviations();
        limits.extend(self.shown_gaps.values().cloned());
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

    pub(super) fn conclude(mut self) -> (FixVerdict, Option<RunOutput>) {
        let (measured, trials) = (&self.failure.measured, counted(self.trials, "trial"));
        let (status, explanation) = match &self.witness {
            Some((status @ (FixStatus::StillFails | FixStatus::FailsDifferently), run)) => {
                let anomalies = self.failure.find_anomalies(&run.verdict);
                (
                    *status,
                    anomalies
                        .first()
                        .map_or(&run.verdict.claim, |it| &it.sentence)
                        .clone(),
                )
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
                self.witness.take().iter().for_each(|(_, run)| run.remove());
                (FixStatus::Fixed, self.prove_fix().describe())
            }
            _ => {
                let (effective, needed) =
                    (self.effective as u64, self.failure.measured.trials_wanted());
                (
                    FixStatus::Undecided,
                    format!(
                        "{trials}, {effective} effective, {needed} needed: {}",
                        self.doubt
                    ),
                )
            }
        };
        let proof = (status == FixStatus::Fixed).then(|| self.prove_fix());
        let run = self.witness.map(|(_, run)| run);
        let directory = run
            .as_ref()
            .map(|run| relative_to_cwd(&run.directory).to_owned());
        let failed = run.filter(|_| status != FixStatus::Undecided);
        let tickets = failed
            .as_ref()
            .map(|run| run.verdict.known.clone())
            .unwrap_or_default();
        (
            FixVerdict {
                file: self.file.to_owned(),
                status,
                explanation,
                run: directory,
                tickets,
                proof,
                totals: self.totals,
            },
            failed,
        )
    }
}
