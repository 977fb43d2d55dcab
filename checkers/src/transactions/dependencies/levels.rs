//! Resolves the names of isolation levels. A name is a consistency model from the table in
//! [`super::models`], an intermediate level that lies between two of those models, or an alias.
//!
//! The names are those of Adya (*Weak Consistency*, 1999: `PL-1` to `PL-3`, `PL-SS`), Bailis et al.
//! (*Highly Available Transactions*, 2013), Liu et al. (*ROLA*, 2019) and Elle.

use super::models;
use crate::history::normal::ReadMeaning;

/// Whether an isolation level allows an anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LevelStance {
    /// No history with the anomaly satisfies the level.
    Forbids,
    /// Some histories with the anomaly satisfy the level, and others do not.
    Depends,
    /// The anomaly does not violate the level.
    Allows,
}

/// An isolation level that is not in the table of consistency models, but lies between two that are.
struct IntermediateLevel {
    name: &'static str,
    /// The strongest model in the table of consistency models that this level implies.
    implies: &'static str,
    /// The weakest model in the table of consistency models that implies this level.
    implied_by: &'static str,
    /// The anomalies that this level forbids, in addition to those that the weaker model `implies`
    /// forbids.
    forbids: &'static [&'static str],
}

const INTERMEDIATE: [IntermediateLevel; 7] = [
    IntermediateLevel {
        name: "cursor-stability",
        implies: "read-committed",
        implied_by: "parallel-snapshot-isolation",
        forbids: &["lost-update"],
    },
    IntermediateLevel {
        name: "monotonic-view",
        implies: "monotonic-atomic-view",
        implied_by: "parallel-snapshot-isolation",
        forbids: &[],
    },
    IntermediateLevel {
        name: "monotonic-snapshot-read",
        implies: "monotonic-atomic-view",
        implied_by: "snapshot-isolation",
        forbids: &[],
    },
    IntermediateLevel {
        name: "update-atomic",
        implies: "read-atomic",
        implied_by: "parallel-snapshot-isolation",
        forbids: &["lost-update"],
    },
    // Without predicate reads, the next two levels are equivalent to parallel snapshot isolation.
    IntermediateLevel {
        name: "consistent-view",
        implies: "parallel-snapshot-isolation",
        implied_by: "parallel-snapshot-isolation",
        forbids: &[],
    },
    IntermediateLevel {
        name: "forward-consistent-view",
        implies: "parallel-snapshot-isolation",
        implied_by: "parallel-snapshot-isolation",
        forbids: &[],
    },
    IntermediateLevel {
        name: "update-serializable",
        implies: "parallel-snapshot-isolation",
        implied_by: "serializable",
        forbids: &[],
    },
];

/// The implications between intermediate levels that do not follow from their bounds.
const INTERMEDIATE_IMPLICATIONS: [(&str, &str); 2] = [
    ("update-atomic", "cursor-stability"),
    ("monotonic-snapshot-read", "monotonic-view"),
];

/// Maps each alias to the canonical name of its level. One-copy, view and conflict serializability
/// are treated as one level, because clients cannot tell them apart.
const ALIASES: [(&str, &str); 29] = [
    ("PL-1", "read-uncommitted"),
    ("PL-2", "read-committed"),
    ("PL-CS", "cursor-stability"),
    ("PL-2L", "monotonic-view"),
    ("PL-MSR", "monotonic-snapshot-read"),
    ("PL-2+", "consistent-view"),
    ("PL-FCV", "forward-consistent-view"),
    ("PL-2.99", "repeatable-read"),
    ("PL-SI", "snapshot-isolation"),
    ("PL-3U", "update-serializable"),
    ("PL-3", "serializable"),
    ("PL-SS", "strict-serializable"),
    ("ROLA", "update-atomic"),
    ("causal", "transactional-causal"),
    ("causal-cerone", "transactional-causal"),
    ("generalized-snapshot-isolation", "snapshot-isolation"),
    ("conflict-serializable", "serializable"),
    ("view-serializable", "serializable"),
    ("1SR", "serializable"),
    ("session-serializable", "strong-session-serializable"),
    ("strong-session-1SR", "strong-session-serializable"),
    ("strong-serializable", "strict-serializable"),
    ("strong-1SR", "strict-serializable"),
    ("strict-1SR", "strict-serializable"),
    ("strong-session-PL-1", "strong-session-read-uncommitted"),
    ("strong-session-PL-2", "strong-session-read-committed"),
    ("strong-PL-1", "strong-read-uncommitted"),
    ("strong-PL-2", "strong-read-committed"),
    ("prefix-consistency", "prefix"),
];

/// Anomalies of which a weak level forbids some instances but not all. For example, a level that
/// requires atomic visibility forbids a cycle with anti-dependencies only if the cycle shows that a
/// transaction was partly visible.
const PARTLY_FORBIDDEN: [(&str, &str); 5] = [
    ("monotonic-atomic-view", "G-single"),
    ("read-atomic", "G-single"),
    ("transactional-causal", "G-single"),
    ("prefix", "G-single"),
    ("prefix", "G-nonadjacent"),
];

/// Levels that let a later transaction read an older version than an earlier one did.
pub(crate) const LEVELS_WITH_UNORDERED_VERSIONS: [&str; 4] = [
    "read-uncommitted",
    "read-committed",
    "monotonic-atomic-view",
    "read-atomic",
];

/// What a read shows at a level.
pub(crate) fn read_meaning(level: &str) -> ReadMeaning {
    if stance(level, "G1a") == Some(LevelStance::Allows) {
        ReadMeaning::Dirty
    } else if stance(level, "lost-update") == Some(LevelStance::Forbids) {
        ReadMeaning::Final
    } else {
        ReadMeaning::Committed
    }
}

/// The names of all supported isolation levels.
pub fn levels() -> impl Iterator<Item = String> {
    let between = INTERMEDIATE.iter().map(|level| level.name.to_owned());
    models::model_names().chain(between)
}

/// The names that other tools and papers use for levels, each with its canonical name.
pub fn other_names() -> impl Iterator<Item = (&'static str, &'static str)> {
    ALIASES.into_iter()
}

/// Resolves a name or an alias to the canonical name of a level; `None` if it is unknown.
pub fn level_called(name: &str) -> Option<String> {
    // Elle's names are Clojure keywords.
    let name = name.strip_prefix(':').unwrap_or(name);
    let mut aliases = ALIASES.iter();
    let alias = aliases.find(|(alias, _)| alias.eq_ignore_ascii_case(name));
    let name = alias.map_or(name, |(_, canonical)| canonical);
    levels().find(|level| level.eq_ignore_ascii_case(name))
}

/// Returns the name under which the table of consistency models lists `level`. This is `level`
/// itself, except for `transactional-causal`, which maps to the model that also preserves session
/// order.
pub fn tabled(level: &str) -> &str {
    match level {
        "transactional-causal" => "strong-session-transactional-causal",
        _ => level,
    }
}

/// Returns whether a level forbids or allows an anomaly; `None` if either is unknown. `level` must
/// be a canonical name.
pub fn stance(level: &str, anomaly: &str) -> Option<LevelStance> {
    let Some(between) = INTERMEDIATE.iter().find(|between| between.name == level) else {
        return match models::model_forbids(level, anomaly)? {
            true => Some(LevelStance::Forbids),
            false if is_partly_forbidden(level, anomaly) => Some(LevelStance::Depends),
            false => Some(LevelStance::Allows),
        };
    };
    // An intermediate level lies between a weaker and a stronger model. It forbids every anomaly
    // that the weaker one forbids, and allows every anomaly that the stronger one allows.
    let weaker = stance(between.implies, anomaly)?;
    let stronger = stance(between.implied_by, anomaly)?;
    Some(match (weaker, stronger) {
        (LevelStance::Forbids, _) => LevelStance::Forbids,
        _ if between.forbids.contains(&anomaly) => LevelStance::Forbids,
        (_, LevelStance::Allows) => LevelStance::Allows,
        _ => LevelStance::Depends,
    })
}

/// Like [`stance`], for an anomaly that `rw-register` or `list-append` inferred. An unknown level
/// forbids everything.
pub(crate) fn inferred_stance(level: &str, anomaly: &str) -> LevelStance {
    let ((strength, base), (needed, _)) =
        (models::split_level(level), models::split_anomaly(anomaly));
    match stance(tabled(level), anomaly).unwrap_or(LevelStance::Forbids) {
        // `rw-register` infers the version order from the order of the readers. These levels
        // let a later reader see an older version, so the inferred order may be wrong, and the
        // anomaly alone does not prove a violation.
        LevelStance::Forbids
            if strength > 0 && needed > 0 && LEVELS_WITH_UNORDERED_VERSIONS.contains(&base) =>
        {
            LevelStance::Depends
        }
        stance => stance,
    }
}

/// Whether `stronger` is known to imply `weaker` in histories without predicate reads. Both must be
/// canonical names.
pub fn level_implies(stronger: &str, weaker: &str) -> bool {
    let find = |level: &str| INTERMEDIATE.iter().find(|between| between.name == level);
    let lower_bound = match stronger {
        "repeatable-read" => "serializable",
        _ => find(stronger).map_or(tabled(stronger), |between| between.implies),
    };
    let upper_bound = find(weaker).map_or(tabled(weaker), |between| between.implied_by);
    stronger == weaker
        || INTERMEDIATE_IMPLICATIONS.contains(&(stronger, weaker))
        || models::named_model_implies(lower_bound, upper_bound)
}

/// Whether an anomaly contradicts a level; `None` if either name is unknown.
pub fn forbids(level: &str, anomaly: &str) -> Option<bool> {
    stance(level, anomaly).map(|stance| stance == LevelStance::Forbids)
}

/// Whether `level` forbids some instances of the anomaly but not all: see [`PARTLY_FORBIDDEN`].
fn is_partly_forbidden(level: &str, anomaly: &str) -> bool {
    let (strength, base) = models::split_level(level);
    let (needed, name) = models::split_anomaly(anomaly);
    strength >= needed && PARTLY_FORBIDDEN.contains(&(base, name))
}

#[cfg(test)]
mod tests {
    use super::LevelStance::{Allows, Depends, Forbids};
    use super::{ALIASES, INTERMEDIATE, level_called, levels, stance};

    /// Covers every name that Elle accepts for an isolation level.
    #[test]
    fn every_alias_resolves() {
        for (alias, canonical) in ALIASES {
            assert!(levels().any(|level| level == canonical), "{canonical}");
            assert_eq!(level_called(alias).as_deref(), Some(canonical));
            assert_eq!(
                level_called(&alias.to_lowercase()).as_deref(),
                Some(canonical)
            );
        }
        for name in [
            "consistent-view",
            "cursor-stability",
            "monotonic-atomic-view",
            "read-committed",
            "parallel-snapshot-isolation",
            "strong-session-snapshot-isolation",
        ] {
            assert_eq!(level_called(name).as_deref(), Some(name));
            assert_eq!(level_called(&format!(":{name}")).as_deref(), Some(name));
        }
        assert_eq!(level_called("no-such"), None);
    }

    #[test]
    fn an_intermediate_level_lies_between_its_bounds() {
        let weight = |level: &str, anomaly: &str| match stance(level, anomaly) {
            Some(Forbids) => 2,
            Some(Depends) => 1,
            Some(Allows) => 0,
            None => panic!("{level}, {anomaly}"),
        };
        for between in &INTERMEDIATE {
            for anomaly in ["G0", "G1a", "G1c", "internal", "lost-update", "G-single"]
                .into_iter()
                .chain([
                    "G-nonadjacent",
                    "G2-item",
                    "G1c-process",
                    "G-single-realtime",
                ])
            {
                let [weaker, own, stronger] = [between.implies, between.name, between.implied_by]
                    .map(|level| weight(level, anomaly));
                // A weaker level is never stricter about an anomaly than a stronger one.
                assert!(
                    weaker <= own && (own <= stronger),
                    "{} {anomaly}",
                    between.name
                );
            }
        }
    }

    #[test]
    fn levels_forbid_what_adya_defines() {
        for (level, anomaly, expected) in [
            ("consistent-view", "G-single", Forbids),
            ("consistent-view", "G-nonadjacent", Allows),
            ("consistent-view", "G2-item", Allows),
            ("cursor-stability", "lost-update", Forbids),
            ("cursor-stability", "G-single", Depends),
            ("cursor-stability", "G2-item", Allows),
            ("monotonic-atomic-view", "G1c", Forbids),
            ("monotonic-atomic-view", "G-single", Depends),
            ("update-serializable", "G2-item", Depends),
            ("forward-consistent-view", "G2-item", Allows),
            ("read-atomic", "G-single", Depends),
            ("read-atomic", "G-single-process", Allows),
            ("strong-session-read-atomic", "G-single-process", Depends),
            ("read-committed", "G-single", Allows),
            ("read-uncommitted", "future-read", Forbids),
        ] {
            assert_eq!(stance(level, anomaly), Some(expected), "{level} {anomaly}");
        }
    }
}
