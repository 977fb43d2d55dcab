//! From what a model's rule found to the verdict of its checker.

use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::{RunRecord, Scalar, Verdict};

use super::{DifferentiatedHistory, NormalFormError, normalize};
use crate::checker::{Budget, CheckerEntry, CheckerRule};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain;

#[derive(Debug)]
pub(crate) struct BudgetMeter {
    budget: Budget,
    spent: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BudgetExhausted;

impl BudgetMeter {
    pub(crate) const fn new(budget: Budget) -> Self {
        Self { budget, spent: 0 }
    }

    /// Spends steps.
    ///
    /// # Errors
    /// If there are not so many left.
    pub(crate) const fn spend(&mut self, steps: usize) -> Result<(), BudgetExhausted> {
        self.spent = self.spent.saturating_add(steps as u64);
        if self.spent > self.budget.steps {
            return Err(BudgetExhausted);
        }
        Ok(())
    }

    /// Asks for memory that is held for the whole time.
    ///
    /// # Errors
    /// If the budget has not so many bytes.
    pub(crate) const fn hold(&self, bytes: u64) -> Result<(), BudgetExhausted> {
        if bytes > self.budget.bytes {
            return Err(BudgetExhausted);
        }
        Ok(())
    }

    pub(crate) const fn spent(&self) -> u64 {
        self.spent
    }
}

/// The contradictions that a rule found; it tells at most as many as a verdict lists.
#[derive(Debug, Default)]
pub(crate) struct BadPatterns<'a> {
    /// The key that each is about, and the contradiction.
    pub(crate) told: Vec<(Option<Scalar>, AnomalyFinding<'a>)>,
    pub(crate) total: u64,
}

impl<'a> BadPatterns<'a> {
    /// Adds one, which is put into words only if it will be listed.
    pub(crate) fn add(&mut self, tell: impl FnOnce() -> (Option<Scalar>, AnomalyFinding<'a>)) {
        self.total += 1;
        if self.told.len() < ANOMALIES_LISTED_MAX {
            self.told.push(tell());
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.total == 0
    }
}

pub(crate) type BadPatternSearch = for<'a> fn(
    &DifferentiatedHistory<'a>,
    &mut BudgetMeter,
) -> Result<BadPatterns<'a>, BudgetExhausted>;

impl CheckerRule for BadPatternSearch {
    fn judge(row: &CheckerEntry<Self>, record: &RunRecord, budget: Budget) -> Verdict {
        let name = row.name;
        let sessions = match normalize(&record.history) {
            Ok(sessions) => sessions,
            Err(unfit) => return refuse(name, unfit),
        };
        let mut meter = BudgetMeter::new(budget);
        let cross = sessions.cross_reads();
        let operations = explain::count(sessions.ops.len(), "operation");
        let width = explain::count(sessions.sessions.len(), "session");
        let verdict = match (row.rule)(&sessions, &mut meter) {
            Ok(found) if !found.is_empty() => invalid(name, found),
            Err(BudgetExhausted) => {
                let text =
                    format!("the budget ran out before all of {operations} in {width} was judged");
                Verdict::unknown(name, "budget", text)
            }
            Ok(_) if cross == 0 => {
                let text = "no session read what another had written, so there is nothing to judge";
                Verdict::unknown(name, "vacuous", text)
            }
            Ok(_) => {
                let are = explain::are(sessions.ops.len());
                Verdict::valid(
                    name,
                    format!("{operations} in {width} {are} consistent with {name}"),
                )
            }
        };
        verdict
            .figure("sessions", sessions.sessions.len())
            .figure("keys", sessions.lines.len())
            .figure("operations", sessions.ops.len())
            .figure("cross-observations", cross)
            .figure("steps", meter.spent)
    }
}

pub(crate) fn invalid(name: &str, found: BadPatterns<'_>) -> Verdict {
    let mut anomalies: Vec<_> = found
        .told
        .into_iter()
        .map(|(key, contradiction)| contradiction.about(key.as_ref()))
        .collect();
    // The clearest first: few calls, then early ones.
    anomalies.sort_by_key(|a| (a.calls.len(), a.span.1, a.calls.first().copied()));
    Verdict::invalid(name, anomalies, found.total)
}

/// The verdict on a history that has no normal form.
pub(crate) fn refuse(name: &str, unfit: NormalFormError<'_>) -> Verdict {
    match unfit {
        NormalFormError::Unwritten(bad) => {
            let mut found = BadPatterns::default();
            for (key, contradiction) in bad {
                found.add(|| (Some(key), contradiction));
            }
            invalid(name, found)
        }
        NormalFormError::Ambiguous(read) => {
            let text = format!(
                "{}, a value that was written more than once, so it is unknown which write it \
                 saw; give every write its own value",
                explain::done(read)
            );
            Verdict::unknown(name, "ambiguous", text)
        }
        NormalFormError::Cas(cas) => {
            let text = format!(
                "{}: this model covers only reads and writes",
                explain::returned(cas)
            );
            Verdict::unknown(name, "unsupported", text)
        }
    }
}
