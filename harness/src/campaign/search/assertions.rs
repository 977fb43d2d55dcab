//! Derives behaviours from the assertions inside the system under test.
//!
//! A *behaviour* is the search's unit of coverage. Each `sometimes` assertion that held counts as
//! one, and so does each `reachable` assertion that was reached. For numeric guidance, each power
//! of two that the value reaches is a separate behaviour, which rewards runs that reach new
//! extremes.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::Nanos;
use tribunal_results::assertion::AssertionLine;
use tribunal_results::run::RunDir;

use crate::record;

/// The JSON field that holds search guidance in a line of the Antithesis SDK's output.
const GUIDANCE: &str = "antithesis_guidance";

/// Search guidance: two numbers whose difference should grow or shrink, or a set of conditions.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Guidance {
    id: String,
    maximize: bool,
    guidance_data: Json,
}

impl Guidance {
    /// Describes the guidance as a behaviour: either the difference of its two numbers, rounded to
    /// a power of two, or the set of conditions that were true at the same time.
    fn to_behaviour(&self) -> Option<String> {
        let number = |name| self.guidance_data.get(name)?.as_f64();
        if let (Some(left), Some(right)) = (number("left"), number("right")) {
            let gap = if self.maximize {
                left - right
            } else {
                right - left
            };
            // Rounding makes only a doubling of the difference count as a new behaviour.
            let magnitude = gap.abs().max(1.0).log2().floor().exp2().copysign(gap);
            return Some(format!("\"{}\" differs by about {magnitude}", self.id));
        }
        let conditions = self.guidance_data.as_object()?.iter();
        let holds = conditions.filter(|(_, holds)| **holds == Json::Bool(true));
        let names: Vec<&str> = holds.map(|(name, _)| name.as_str()).collect();
        (!names.is_empty()).then(|| format!("\"{}\" sees {}", self.id, names.join(" and ")))
    }
}

/// Reads the behaviours of a run's assertions, each with the time of its first occurrence.
pub(super) fn read_behaviours(dir: &RunDir) -> BTreeMap<String, Option<Nanos>> {
    let mut seen = BTreeMap::new();
    for log in record::assertion_logs(dir) {
        for line in log.lines.iter().filter_map(|line| AssertionLine::of(line)) {
            let time = line.time;
            if let Some(behaviour) = behaviour_from_line(line) {
                let first = seen.entry(behaviour).or_insert(Some(time));
                *first = (*first).min(Some(time));
            }
        }
    }
    seen
}

/// Returns the behaviour that an assertion line shows, if any.
fn behaviour_from_line(mut line: AssertionLine) -> Option<String> {
    if let Some(guidance) = line.others.remove(GUIDANCE) {
        return Guidance::deserialize(guidance).ok()?.to_behaviour();
    }
    let assertion = line.assertion.filter(|it| it.hit && !it.is_violated())?;
    match assertion.assert_type.as_str() {
        "sometimes" if assertion.condition => Some(format!("\"{}\" is true", assertion.message)),
        "reachability" => Some(format!("\"{}\" is reached", assertion.message)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assertions_and_guidance_become_behaviours() {
        let parse = |body: &str| {
            let line = format!(r#"{{"time":7,"start":1,{body}}}"#);
            behaviour_from_line(AssertionLine::of(&line).unwrap())
        };
        let assertion = |kind: &str, condition: bool| {
            parse(&format!(
                r#""antithesis_assert":{{"id":"a","message":"two lead","assert_type":"{kind}","must_hit":true,"hit":true,"condition":{condition}}}"#
            ))
        };
        assert_eq!(
            assertion("sometimes", true).as_deref(),
            Some("\"two lead\" is true")
        );
        assert_eq!(assertion("sometimes", false), None);
        assert_eq!(assertion("always", true), None);
        assert_eq!(
            assertion("reachability", true).as_deref(),
            Some("\"two lead\" is reached")
        );
        let gap = |left: i64, maximize: bool| {
            parse(&format!(
                r#""antithesis_guidance":{{"id":"lag","maximize":{maximize},"guidance_data":{{"left":{left},"right":3}}}}"#
            ))
            .unwrap()
        };
        assert_eq!(gap(103, true), "\"lag\" differs by about 64");
        assert_eq!(gap(103, false), "\"lag\" differs by about -64");
        assert_eq!(gap(130, true), gap(103, true));
        let both =
            r#""antithesis_guidance":{"id":"x","guidance_data":{"a":true,"b":false,"c":true}}"#;
        assert_eq!(parse(both).as_deref(), Some("\"x\" sees a and c"));
    }
}
