//! Plots the total balance of a bank's accounts over the run.

use super::text::instant;
use crate::verdict::proof::{Fact, FactKind, Proof, Quantity};
use crate::{Answer, Call, History, Nanos, Outcome, Scalar};

/// Width and height of the curve, without its labels.
const SIZE: (f64, f64) = (960.0, 110.0);

/// A bank's total balance over time, laid out for the page.
pub(super) struct TotalCurve {
    /// The points of the SVG polyline.
    pub(super) line: String,
    /// The labels of the y axis, each as a y position and a total. The first is the expected total,
    /// followed by the highest and lowest observed totals if they differ from it.
    pub(super) labels: Vec<(f64, i128)>,
    /// The time of the first read and of the last.
    pub(super) from: String,
    pub(super) until: String,
    pub(super) sentence: String,
}

/// Plots the totals that reads observed; `None` unless `proof` is about a wrong total.
pub(super) fn plot_total_balance(history: &History, proof: &Proof) -> Option<TotalCurve> {
    let is_total = |fact: &&Fact| {
        fact.quantity == Some(Quantity::Total)
            && matches!(fact.fact, FactKind::TooMuch | FactKind::TooLittle)
    };
    let fact = proof.facts.iter().find(is_total)?;
    let [_, Scalar::Int(expected)] = fact.values.as_slice() else {
        return None;
    };
    let expected = i128::from(*expected);
    let is_on_key = |call: &&Call| call.operation.key() == fact.key.as_ref();
    let mut reads: Vec<(Nanos, i128)> = (history.calls().iter().filter(is_on_key))
        .filter_map(observed_total)
        .collect();
    reads.sort_unstable();
    let ((from, _), (until, _)) = (*reads.first()?, *reads.last()?);
    let totals = || reads.iter().map(|(_, total)| *total).chain([expected]);
    let (min, max) = (totals().min()?, totals().max()?);
    let height = |total: i128| SIZE.1 * (max - total) as f64 / (max - min).max(1) as f64;
    let length = until.saturating_sub(from).max(1) as f64;
    let mut corners: Vec<String> = Vec::new();
    let mut previous_y = None;
    for (time, total) in &reads {
        let x = SIZE.0 * (time - from) as f64 / length;
        // Draw a step function: a total holds until a read observes a different one.
        for y in previous_y.into_iter().chain([height(*total)]) {
            let corner = format!("{x:.1},{y:.1}");
            if corners.last() != Some(&corner) {
                corners.push(corner);
            }
        }
        previous_y = Some(height(*total));
    }
    let wrong_reads = reads.iter().filter(|(_, total)| *total != expected).count();
    let mut labels = vec![(height(expected), expected)];
    let others = [max, min].map(|total| (height(total), total));
    // Omit labels that would overlap that of the expected total.
    let is_apart = |(y, _): &(f64, i128)| (y - height(expected)).abs() > 16.0;
    labels.extend(others.into_iter().filter(is_apart));
    Some(TotalCurve {
        line: corners.join(" "),
        labels,
        from: instant(from),
        until: instant(until),
        sentence: format!(
            "{wrong_reads} of {} reads saw a total other than {expected}",
            reads.len()
        ),
    })
}

/// The completion time of a read of all accounts, and the total that it observed.
fn observed_total(call: &Call) -> Option<(Nanos, i128)> {
    let Outcome::Ok(Answer::Balances(balances)) = &call.outcome else {
        return None;
    };
    let amounts = balances
        .iter()
        .map(|(_, balance)| i128::from(balance.unwrap_or(0)));
    Some((call.completed?.time, amounts.sum()))
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;
    use crate::history::journal;

    #[test]
    fn the_curve_has_a_step_where_a_read_found_another_total() {
        let mut text = String::from(r#"{"format":"tribunal-history","version":1,"nodes":["n1"]}"#);
        for (at, first) in [10, 10, 14, 7].into_iter().enumerate() {
            for (place, kind, value) in [(0, "invoke", ""), (1, "ok", r#","value":[[1,10],[2,_]]"#)]
            {
                let (index, value) = (2 * at + place, value.replace('_', &first.to_string()));
                let time = index * 1_000_000_000;
                write!(
                    text,
                    "\n{{\"index\":{index},\"time\":{time},\"process\":1,\"type\":\"{kind}\",\
                     \"f\":\"balances\",\"key\":\"b\"{value}}}"
                )
                .unwrap();
            }
        }
        let history = journal::read(text.as_bytes()).unwrap().history;
        let proof = |quantity| {
            let limits = (Some(20), Some(20));
            Proof::beyond(&history.calls()[2], quantity, 24, limits).unwrap()
        };
        assert!(plot_total_balance(&history, &proof(Quantity::Balance)).is_none());
        let curve = plot_total_balance(&history, &proof(Quantity::Total)).unwrap();
        let corners = "0.0,62.9 320.0,62.9 640.0,62.9 640.0,0.0 960.0,0.0 960.0,110.0";
        assert_eq!(curve.line, corners);
        let labels: Vec<i128> = curve.labels.iter().map(|(_, total)| *total).collect();
        assert_eq!(labels, [20, 24, 17]);
        assert_eq!(curve.sentence, "2 of 4 reads saw a total other than 20");
        assert_eq!(
            (curve.from.as_str(), curve.until.as_str()),
            ("1.000 s", "7.000 s")
        );
    }
}
