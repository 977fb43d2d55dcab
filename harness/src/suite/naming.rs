//! Names runs, derives their seeds, and selects them by patterns.

use std::collections::{HashMap, HashSet};

use const_fnv1a_hash::fnv1a_hash_str_64;
use wildmatch::WildMatch;

use super::expand::PlanDraft;
use super::plan::Plan;

/// The length of a generated name, in characters: there is room for a number behind it.
const MADE_UP_MAX: usize = 90;

/// Gives plans unique names, in order: the name in the suite, or else
/// `target[-bug]-workload-nemesis`; then what a matrix varies; then a number if necessary.
#[derive(Default)]
pub(super) struct PlanNamer {
    taken: HashSet<String>,
    next: HashMap<String, usize>,
}

impl PlanNamer {
    /// `plan.name` is empty if the suite gives no name.
    pub(super) fn assign(&mut self, plan: &Plan, draft: &PlanDraft<'_>) -> String {
        let mut parts = Vec::new();
        let in_default = ["target", "workload", "nemesis"];
        if plan.name.is_empty() {
            parts.extend(in_default.map(|field| label(plan, field)));
        } else {
            parts.push(plan.name.clone());
        }
        let varied = draft.varied.iter().copied();
        let shown = varied.filter(|field| !plan.name.is_empty() || !in_default.contains(field));
        // The name does not depend on `--seed`.
        let label = |field| match draft
            .fields
            .get("seed")
            .and_then(|given| given.value.as_u64())
        {
            Some(seed) if field == "seed" => format!("seed{seed}"),
            _ => label(plan, field),
        };
        parts.extend(shown.map(label));
        parts.retain(|part| !part.is_empty());
        let name = parts.join("-");
        self.unique(if name == plan.name {
            name
        } else {
            shortened(&name)
        })
    }

    fn unique(&mut self, name: String) -> String {
        if self.taken.insert(name.clone()) {
            return name;
        }
        let short = shortened(&name);
        let next = self.next.entry(short.clone()).or_insert(2);
        loop {
            let numbered = format!("{short}-{next}");
            *next += 1;
            if self.taken.insert(numbered.clone()) {
                return numbered;
            }
        }
    }
}

fn shortened(name: &str) -> String {
    name.chars().take(MADE_UP_MAX).collect()
}

/// What a field adds to the name of a plan.
fn label(plan: &Plan, field: &str) -> String {
    match field {
        "target" => match &plan.target.bug {
            Some(bug) => format!("{}-{bug}", plan.target.target),
            None => plan.target.target.clone(),
        },
        "workload" => plan.workload.workload.clone(),
        "nemesis" if plan.nemesis.kinds().next().is_none() => "none".into(),
        "nemesis" => plan.nemesis.kinds().collect::<Vec<_>>().join("+"),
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

/// The default seed of a run, by the names of suite and run: 32 bits, since people type it.
pub(super) fn seed(suite: &str, name: &str) -> u64 {
    let hash = fnv1a_hash_str_64(&format!("{suite}/{name}"));
    (hash >> 32) ^ (hash & 0xffff_ffff)
}

/// The names that match `only`, and the patterns that match none. Patterns are separated by commas,
/// or by new lines if names contain commas.
pub(crate) fn selected<'a>(only: &'a str, names: &[String]) -> (HashSet<String>, Vec<&'a str>) {
    let matches = |pattern: &str| {
        // A full name selects that run only, even if others contain it.
        let whole = names.iter().any(|name| name == pattern);
        let chosen = names.iter().filter(move |name| match whole {
            true => *name == pattern,
            false => selects(pattern, name),
        });
        chosen.cloned().collect::<Vec<_>>()
    };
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
    let (mut all, mut useless) = (HashSet::new(), Vec::new());
    for pattern in patterns {
        let chosen = matches(pattern);
        useless.extend(chosen.is_empty().then_some(pattern));
        all.extend(chosen);
    }
    (all, useless)
}

/// A pattern with `*` or `?` must match the whole name; another must occur in it.
fn selects(pattern: &str, name: &str) -> bool {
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
        assert!(selects("kill", "lock-manager-lock-kill"));
        assert!(!selects("pause", "lock-manager-lock-kill"));
    }

    #[test]
    fn a_pattern_with_wildcards_must_match_the_whole_name() {
        assert!(selects("lock*kill", "lock-manager-lock-kill"));
        assert!(selects("*-ki?l", "lock-manager-lock-kill"));
        assert!(selects("*a*b*", "xxaxxbaxb"));
        assert!(!selects("lock*", "the-lock"));
        assert!(!selects("lock?", "lock"));
        assert!(selects("*[a]{b}", "x[a]{b}"));
        assert!(!selects("*[a]", "xa"));
    }

    #[test]
    fn several_patterns_select_what_any_of_them_selects() {
        let names = ["kill", "kill-all", "pause", "a, b"].map(String::from);
        let selected = |only| {
            let (all, useless) = selected(only, &names);
            let chosen = names.iter().filter(|name| all.contains(*name)).cloned();
            (chosen.collect::<Vec<_>>().join(" | "), useless.join(" | "))
        };
        let of = |chosen: &str, useless: &str| (chosen.to_owned(), useless.to_owned());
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
        let given = ["a", "a-2", "a", "a"].map(|name| names.unique(name.into()));
        assert_eq!(given, ["a", "a-2", "a-3", "a-4"]);
    }

    #[test]
    fn a_seed_depends_on_suite_and_name_and_stays_the_same() {
        assert_eq!(seed("demo", "a"), 1_243_395_816);
        assert_ne!(seed("demo", "a"), seed("demo", "b"));
        assert_ne!(seed("demo", "a"), seed("lock", "a"));
    }
}
