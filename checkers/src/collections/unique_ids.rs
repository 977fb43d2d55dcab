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

earlier_names!(collections::unique_ids);

define_checker! {
    UniqueIdsChecker, "unique-ids";
    about: "no identifier is returned twice (Jepsen's `unique-ids`)",
    anomalies: &ANOMALIES,
    blind_to: "identifiers that no client received; the order of identifiers",
    check: |record, _| judge(&record.history, &record.assume),
    fold: |assume, _| Box::new(PerObjectFold::<UniqueIdsFold>::new(judge, assume)),
}

const ANOMALIES: [&str; 1] = ["duplicate-id"];

fn judge(history: &History, _: &Assumptions) -> Verdict {
    let mut account = UniqueIdsTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    for (key, calls) in tally::by_key(history, &[OperationKind::Generate]) {
        account.take(key, &calls, &mut findings);
    }
    account.verdict(findings)
}

#[derive(Default)]
struct UniqueIdsFold(FxHashSet<Scalar>);

impl ObjectFold for UniqueIdsFold {
    const KINDS: &[OperationKind] = &[OperationKind::Generate];

    fn returned(&mut self, place: usize, history: &History, _: &Assumptions) -> bool {
        let given = history.calls().get(place).and_then(id);
        given.is_some_and(|id| !self.0.insert(id.clone()))
    }
}

const fn id(call: &Call) -> Option<&Scalar> {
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
    fn take(&mut self, key: &'a Scalar, calls: &[&'a Call], findings: &mut RankedFindings) {
        let mut numbers = ScalarInterner::expecting(calls.len());
        let mut given: Vec<(&Call, bool)> = Vec::with_capacity(calls.len());
        self.attempted += calls.len();
        for call in calls {
            let Some(id) = id(call) else {
                continue;
            };
            self.acknowledged += 1;
            let (low, high) = self.range.unwrap_or((id, id));
            self.range = Some((low.min(id), high.max(id)));
            let Some((first, again)) = given.get_mut(numbers.number(id) as usize) else {
                given.push((call, false));
                continue;
            };
            if !std::mem::replace(again, true) {
                self.duplicated.add(key, id);
            }
            let first = *first;
            findings.add("duplicate-id", || duplicate(key, id, first, call));
        }
    }

    fn verdict(self, findings: RankedFindings) -> Verdict {
        let verdict = findings.verdict(NAME, || {
            if self.acknowledged < 2 {
                let text = "fewer than two identifiers were given, so there is nothing to compare";
                return Verdict::unknown(NAME, "vacuous", text);
            }
            let ids = explain::count(self.acknowledged, "identifier");
            Verdict::valid(NAME, format!("{ids}, each given once"))
        });
        let range = self.range.map(|(low, high)| json!([low, high]));
        verdict
            .figure("attempted-count", self.attempted)
            .figure("acknowledged-count", self.acknowledged)
            .figure("duplicated-count", self.duplicated.len())
            .figure("duplicated", self.duplicated.json())
            .figure("range", range)
    }
}

fn duplicate<'a>(
    key: &'a Scalar,
    id: &Scalar,
    first: &'a Call,
    again: &'a Call,
) -> ProvenFinding<'a> {
    let sentence = format!(
        "{key} gave the identifier {id} to p{} at {} and to p{} at {}",
        first.process,
        explain::seconds(explain::ended(first)),
        again.process,
        explain::seconds(explain::ended(again)),
    );
    let calls = [first, again];
    ProvenFinding::new(key, sentence, calls, Proof::repeated(calls, id))
}
