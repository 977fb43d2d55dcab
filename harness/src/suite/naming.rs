//! Names runs, derives their seeds, and selects them by patterns.

use std::collections::{HashMap, HashSet};

use const_fnv1a_hash::fnv1a_hash_str_64;
use tribunal_results::text::byte_prefix;
use wildmatch::WildMatch;

use super::expand::PlanDraft;
use super::plan::Plan;

/// Maximum length of a generated name, in bytes. It leaves room for a numeric suffix.
const GENERATED_NAME_MAX: usize = 90;

/// Gives plans unique names. A name starts with the one from the suite, or else with
/// `target[-bug]-workload-nemesis`. The values of matrix fields follow, and a number if necessary.
#[derive(Default)]
pub(super) struct PlanNamer {
    used: HashSet<String>,
    next_suffix: HashMap<String, usize>,
}

impl PlanNamer {
    /// Returns a unique name for the plan. `plan.name` is empty if the suite gives no name.
    pub(super) fn assign_name(&mut self, plan: &Plan, draft: &PlanDraft<'_>) -> String {
        let mut parts = Vec::new();
        let in_default = ["target", "workload", "nemesis"];
        if plan.name.is_empty() {
            parts.extend(in_default.map(|field| name_part_for_field(plan, field)));
        } else {
            parts.push(plan.name.clone());
        }
        let varied = draft.varied.iter().copied();
        let shown = varied.filter(|field| !plan.name.is_empty() || !in_default.contains(field));
        // Use the seed written in the suite rather than `plan.seed`, so that `--seed` does not
        // change the name.
        let label = |field| match draft
            .fields
            .get("seed")
            .and_then(|given| given.value.as_u64())
        {
            Some(seed) if field == "seed" => format!("seed{seed}"),
            _ => name_part_for_field(plan, field),
        };
        parts.extend(shown.map(label));
        parts.retain(|part| !part.is_empty());
        let name = parts.join("-");
        self.make_unique(if name == plan.name {
            name
        } else {
            truncate_name(&name)
        })
    }

    fn make_unique(&mut self, name: String) -> String {
        if self.used.insert(name.clone()) {
            return name;
        }
        let short = truncate_name(&name);
        let next_suffix = self.next_suffix.entry(short.clone()).or_insert(2);
        loop {
            let numbered = format!("{short}-{next_suffix}");
            *next_suffix += 1;
            if self.used.insert(numbered.clone()) {
                return numbered;
            }
        }
    }
}

fn truncate_name(name: &str) -> String {
    byte_prefix(name, GENERATED_NAME_MAX).to_owned()
}

/// What a field adds to the name of a plan.
fn name_part_for_field(plan: &Plan, field: &str) -> String {
    match field {
        "target" => match &plan.target.bug {
            Some(bug) => format!("{}-{bug}", plan.target.target),
            None => plan.target.target.clone(),
        },
        "workload" => plan.workload.workload.clone(),
        "nemesis" if plan.nemesis.kinds().next().is_none() => "none".into(),
        "nemesis" => plan.nemesis.listed_kinds().join("+"),
        "nodes" => format!("nodes{}", plan.nodes),
        "clients" => format!("clients{}", plan.clients),
        "rate" => format!("rate{}", plan.rate),
        "time" => format!("time{}", plan.time),
        "timeout" => format!("timeout{}", plan.timeout),
        "ready" => format!("ready{}", plan.ready),
        "recovery" => format!("recovery{}", plan.recovery),
        "fabric" => plan.fabric.to_string(),
        "seed" => format!("seed{}", plan.seed),
        "expect" if plan.expect.is_empty() => "valid".into(),
        "expect" => plan.expect.join("+"),
        _ => String::new(),
    }
}

/// Derives the default seed of a run from the names of the suite and the run. The seed has only 32
/// bits, so that it is short enough to type.
pub(super) fn default_seed(suite: &str, name: &str) -> u64 {
    let hash = fnv1a_hash_str_64(&format!("{suite}/{name}"));
    (hash >> 32) ^ (hash & 0xffff_ffff)
}

/// Matches run names against the patterns in `only`. Returns the names that match, and the patterns
/// that match no name. Patterns are separated by commas, or by new lines if names contain commas.
pub(crate) fn match_run_names<'a>(
    only: &'a str,
    names: &[String],
) -> (HashSet<String>, Vec<&'a str>) {
    let matches = |pattern: &str| {
        // A full name selects that run only, even if others contain it.
        let is_full_name = names.iter().any(|name| name == pattern);
        let chosen = names.iter().filter(move |name| match is_full_name {
            true => *name == pattern,
            false => matches_pattern(pattern, name),
        });
        chosen.cloned().collect::<Vec<_>>()
    };
    // Split a line at commas only if it matches nothing as a whole.
    let patterns = only
        .split('\n')
        .flat_map(|line| match matches(line).is_empty() {
            true => line
                .split(',')
                .map(str::trim)
                .filter(|it| !it.is_empty())
                .collect(),
            false => vec![line],
        });
    let (mut matched, mut unmatched) = (HashSet::new(), Vec::new());
    for pattern in patterns {
        let chosen = matches(pattern);
        unmatched.extend(chosen.is_empty().then_some(pattern));
        matched.extend(chosen);
    }
    (matched, unmatched)
}

/// A pattern with `*` or `?` must match the whole name; any other must be a substring.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    if !pattern.contains(['*', '?']) {
        return name.contains(pattern);
    }
    WildMatch::new(pattern).matches(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_without_wildcards_selects_by_part() {
        assert!(matches_pattern("kill", "lock-manager-lock-kill"));
        assert!(!matches_pattern("pause", "lock-manager-lock-kill"));
    }

    #[test]
    fn a_pattern_with_wildcards_must_match_the_whole_name() {
        assert!(matches_pattern("lock*kill", "lock-manager-lock-kill"));
        assert!(matches_pattern("*-ki?l", "lock-manager-lock-kill"));
        assert!(matches_pattern("*a*b*", "xxaxxbaxb"));
        assert!(!matches_pattern("lock*", "the-lock"));
        assert!(!matches_pattern("lock?", "lock"));
        assert!(matches_pattern("*[a]{b}", "x[a]{b}"));
        assert!(!matches_pattern("*[a]", "xa"));
    }

    #[test]
    fn several_patterns_select_what_any_of_them_selects() {
        let names = ["kill", "kill-all", "pause", "a, b"].map(String::from);
        let selected = |only| {
            let (matched, unmatched) = match_run_names(only, &names);
            let chosen = names.iter().filter(|name| matched.contains(*name)).cloned();
            (
                chosen.collect::<Vec<_>>().join(" | "),
                unmatched.join(" | "),
            )
        };
        let of = |chosen: &str, unmatched: &str| (chosen.to_owned(), unmatched.to_owned());
        assert_eq!(selected("kill"), of("kill", ""), "a whole name");
        assert_eq!(selected("kill,pau"), of("kill | pause", ""));
        assert_eq!(selected("kill-*\npause"), of("kill-all | pause", ""));
        assert_eq!(selected("a, b"), of("a, b", ""), "a name with a comma");
        assert_eq!(selected("pause, stop"), of("pause", "stop"));
        assert_eq!(selected("").0.matches('|').count(), 3, "all");
    }

    #[test]
    fn taken_names_are_numbered_past_those_that_exist() {
        let mut names = PlanNamer::default();
        let given = ["a", "a-2", "a", "a"].map(|name| names.make_unique(name.into()));
        assert_eq!(given, ["a", "a-2", "a-3", "a-4"]);
    }

    #[test]
    fn a_seed_depends_on_suite_and_name_and_stays_the_same() {
        assert_eq!(default_seed("demo", "a"), 1_243_395_816);
        assert_ne!(default_seed("demo", "a"), default_seed("demo", "b"));
        assert_ne!(default_seed("demo", "a"), default_seed("lock", "a"));
    }

    #[test]
    fn a_name_is_truncated_by_bytes_between_characters() {
        let name = |length: usize| format!("a{}", "店".repeat(length));
        assert_eq!(truncate_name(&name(33)), name(29));
    }
}
