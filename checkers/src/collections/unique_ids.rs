//! `unique-ids`: a generator never returns the same identifier twice.

use rustc_hash::FxHashSet;
use serde_json::json;
use tribunal_results::verdict::proof::Proof;
use tribunal_results::{
    Answer, Assumptions, Call, History, OperationKind, Outcome, Scalar, Verdict,
};

use crate::checker::define_checker;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, ElementListing, ObjectFold, PerObjectFold, RankedFindings};
use crate::history::intern::ScalarInterner;

define_checker! {
    UniqueIdsChecker, "unique-ids";
    about: "no identifier is returned twice (Jepsen's `unique-ids`)",
    anomalies: &ANOMALIES,
    blind_to: "identifiers that no client received; the order of identifiers",
    check: |record, _| check_history(&record.history, &record.assume),
    fold: |assume, _| Box::new(PerObjectFold::<UniqueIdsFold>::new(check_history, assume)),
}

const ANOMALIES: [&str; 1] = ["duplicate-id"];

fn check_history(history: &History, _: &Assumptions) -> Verdict {
    let mut generators = UniqueIdsTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    for (key, calls) in tally::group_by_key(history, &[OperationKind::Generate]) {
        generators.check_generator(key, &calls, &mut findings);
    }
    generators.into_verdict(findings)
}

#[derive(Default)]
struct UniqueIdsFold(FxHashSet<Scalar>);

impl ObjectFold for UniqueIdsFold {
    const KINDS: &[OperationKind] = &[OperationKind::Generate];

    fn returned(&mut self, index: usize, history: &History, _: &Assumptions) -> bool {
        let issued = history.calls().get(index).and_then(returned_id);
        issued.is_some_and(|id| !self.0.insert(id.clone()))
    }
}

const fn returned_id(call: &Call) -> Option<&Scalar> {
    match &call.outcome {
        Outcome::Ok(Answer::Value(id)) => id.as_ref(),
        _ => None,
    }
}

#[derive(Default)]
struct UniqueIdsTally<'a> {
    attempted: usize,
    acknowledged: usize,
    duplicated: ElementListing<'a>,
    range: Option<(&'a Scalar, &'a Scalar)>,
}

impl<'a> UniqueIdsTally<'a> {
    fn check_generator(
        &mut self,
        key: &'a Scalar,
        calls: &[&'a Call],
        findings: &mut RankedFindings,
    ) {
        let mut numbers = ScalarInterner::with_expected_len(calls.len());
        // For each distinct ID: the first call that got it, and whether it was already reported.
        let mut issued: Vec<(&Call, bool)> = Vec::with_capacity(calls.len());
        self.attempted += calls.len();
        for call in calls {
            let Some(id) = returned_id(call) else {
                continue;
            };
            self.acknowledged += 1;
            let (low, high) = self.range.unwrap_or((id, id));
            self.range = Some((low.min(id), high.max(id)));
            let Some((first, again)) = issued.get_mut(numbers.intern(id) as usize) else {
                issued.push((call, false));
                continue;
            };
            if !std::mem::replace(again, true) {
                self.duplicated.add(key, id);
            }
            let first = *first;
            findings.add("duplicate-id", || describe_duplicate(key, id, first, call));
        }
    }

    fn into_verdict(self, findings: RankedFindings) -> Verdict {
        let verdict = findings.into_verdict_or(NAME, || {
            if self.acknowledged < 2 {
                let text = "fewer than two identifiers were issued, so there is nothing to compare";
                return Verdict::unknown(NAME, "vacuous", text);
            }
            let ids = explain::pluralize(self.acknowledged, "identifier");
            Verdict::valid(NAME, format!("{ids}, each issued once"))
        });
        let range = self.range.map(|(low, high)| json!([low, high]));
        verdict
            .figure("attempted-count", self.attempted)
            .figure("acknowledged-count", self.acknowledged)
            .figure("duplicated-count", self.duplicated.len())
            .figure("duplicated", self.duplicated.into_json())
            .figure("range", range)
    }
}

fn describe_duplicate<'a>(
    key: &'a Scalar,
    id: &Scalar,
    first: &'a Call,
    again: &'a Call,
) -> ProvenFinding<'a> {
    let sentence = format!(
        "{key} gave the identifier {id} to p{first_client} at {first_time} and to p{second_client} \
         at {second_time}",
        first_client = first.process,
        first_time = explain::format_seconds(explain::end_time(first)),
        second_client = again.process,
        second_time = explain::format_seconds(explain::end_time(again)),
    );
    let calls = [first, again];
    ProvenFinding::new(key, sentence, calls, Proof::repeated(calls, id))
}
