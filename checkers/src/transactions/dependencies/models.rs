//! Determines which consistency models each anomaly rules out (Adya 1999; Bailis et al. 2013;
//! Cerone & Gotsman 2018).

/// Lists the base consistency models, which require neither session order nor real-time order. Each
/// comes with a bit set of the models that it implies, where bit `i` stands for entry `i` of this
/// list.
const BASE: [(&str, u16); 10] = [
    ("read-uncommitted", READ_UNCOMMITTED),
    ("read-committed", 0b00_0000_0011),
    ("monotonic-atomic-view", 0b00_0000_0111),
    ("read-atomic", 0b00_0000_1111),
    ("transactional-causal", 0b00_0001_1111),
    ("prefix", 0b00_0011_1111),
    ("parallel-snapshot-isolation", 0b00_0101_1111),
    ("snapshot-isolation", 0b00_1111_1111),
    ("repeatable-read", 0b01_0000_0111),
    ("serializable", 0b11_1111_1111),
];
/// The *strengths* of a model, as prefixes of its name. They mean that the model requires no order
/// between transactions, session order, or real-time order, respectively.
const STRENGTHS: [&str; 3] = ["", "strong-session-", "strong-"];

const READ_UNCOMMITTED: u16 = 1;
const READ_COMMITTED: u16 = 1 << 1;
const MONOTONIC_ATOMIC_VIEW: u16 = 1 << 2;
const READ_ATOMIC: u16 = 1 << 3;
const CAUSAL: u16 = 1 << 4;
const PARALLEL_SNAPSHOT: u16 = 1 << 6;
const SNAPSHOT_ISOLATION: u16 = 1 << 7;
const REPEATABLE_READ: u16 = 1 << 8;
const SERIALIZABLE: u16 = 1 << 9;

/// Maps each anomaly to a bit set of the weakest consistency models that forbid it.
///
/// Adya (1999, section 4.2) assumes of every history that a transaction sees its own last write,
/// and none of its future writes. So even the weakest model forbids violations of these rules.
///
/// Anomalies of the levels below snapshot isolation are listed in [`FORBIDDEN_WITH_SESSIONS`]
/// instead, because they may depend on session order.
const FORBIDDEN_BY: [(&str, u16); 24] = [
    ("internal", READ_ATOMIC | REPEATABLE_READ),
    ("duplicate-elements", READ_UNCOMMITTED),
    ("phantom-value", READ_UNCOMMITTED),
    ("thin-air-read", READ_UNCOMMITTED),
    ("cyclic-versions", READ_UNCOMMITTED),
    ("incompatible-order", READ_COMMITTED),
    ("dirty-update", READ_COMMITTED),
    ("aborted-read", READ_COMMITTED),
    ("intermediate-read", READ_COMMITTED),
    ("future-read", READ_UNCOMMITTED),
    ("not-own-write", READ_UNCOMMITTED),
    ("not-last-own-write", READ_UNCOMMITTED),
    ("G1a", READ_COMMITTED),
    ("G1b", READ_COMMITTED),
    ("non-repeatable-read", READ_ATOMIC | REPEATABLE_READ),
    ("lost-update", PARALLEL_SNAPSHOT | REPEATABLE_READ),
    ("G0", READ_UNCOMMITTED),
    ("G1c", READ_COMMITTED),
    ("G-single", PARALLEL_SNAPSHOT | REPEATABLE_READ),
    ("G-nonadjacent", SNAPSHOT_ISOLATION | REPEATABLE_READ),
    ("G2-item", REPEATABLE_READ),
    ("G2", SERIALIZABLE),
    ("phantom", READ_ATOMIC),
    ("not-serializable", REPEATABLE_READ),
];

/// Like [`FORBIDDEN_BY`], for anomalies that may depend on session order.
const FORBIDDEN_WITH_SESSIONS: [(&str, u16); 4] = [
    ("cyclic-causality", READ_COMMITTED),
    ("non-monotonic-read", MONOTONIC_ATOMIC_VIEW),
    ("fractured-read", READ_ATOMIC | REPEATABLE_READ),
    ("causality-violation", CAUSAL | REPEATABLE_READ),
];

/// A bit set of consistency models, with one bit for each combination of a prefix in [`STRENGTHS`]
/// and a model in [`BASE`].
pub(crate) type ModelSet = u32;

/// Returns the names of all consistency models: first the base models, then those with session
/// order, then those with real-time order. Each group starts with its weakest model.
pub(super) fn model_names() -> impl Iterator<Item = String> {
    all_models().map(model_name)
}

/// Whether an anomaly contradicts this model; `None` if either name is unknown.
pub(super) fn model_forbids(level: &str, anomaly: &str) -> Option<bool> {
    let bit = model_names().position(|name| name == level)?;
    let excluded = ruled_out_models(anomaly);
    (excluded != 0).then_some(excluded & (1 << bit) != 0)
}

pub(super) fn named_model_implies(stronger: &str, weaker: &str) -> bool {
    let find = |name: &str| all_models().find(|model| model_name(*model) == name);
    find(stronger)
        .zip(find(weaker))
        .is_some_and(|(stronger, weaker)| model_implies(stronger, weaker))
}

/// Splits a model's name into its prefix, such as `strong-session-`, and its base name. The prefix
/// is returned as an index into [`STRENGTHS`].
pub(super) fn split_level(level: &str) -> (usize, &str) {
    let session = level.strip_prefix("strong-session-").map(|base| (1, base));
    let strong = || level.strip_prefix("strong-").map(|base| (2, base));
    session.or_else(strong).unwrap_or((0, level))
}

/// Splits off the suffix `-process` or `-realtime` of an anomaly's name. Returns the order that the
/// suffix stands for, as an index into [`STRENGTHS`], and the rest of the name.
pub(super) fn split_anomaly(anomaly: &str) -> (usize, &str) {
    let session = anomaly.strip_suffix("-process").map(|name| (1, name));
    let strong = || anomaly.strip_suffix("-realtime").map(|name| (2, name));
    session.or_else(strong).unwrap_or((0, anomaly))
}

/// Returns the consistency models that a history with this anomaly violates. The set is empty if
/// the anomaly's name is unknown.
pub(crate) fn ruled_out_models(anomaly: &str) -> ModelSet {
    let (strength, name) = split_anomaly(anomaly);
    let find_in = |table: &[(&str, u16)]| {
        let mut rows = table.iter();
        rows.find(|(known, _)| *known == name).map(|row| row.1)
    };
    let (weakest, strength) = match (find_in(&FORBIDDEN_BY), find_in(&FORBIDDEN_WITH_SESSIONS)) {
        (Some(weakest), _) => (weakest, strength),
        (_, Some(weakest)) => (weakest, strength.max(1)),
        _ => (0, strength),
    };
    let mut models = 0;
    // A model is ruled out if it implies a model that forbids the anomaly, and preserves at least
    // the order (session or real-time) that the anomaly depends on.
    for (bit, (_, implied)) in BASE.iter().enumerate() {
        if implied & weakest != 0 {
            for level in strength..STRENGTHS.len() {
                models |= 1 << (level * BASE.len() + bit);
            }
        }
    }
    models
}

/// The strongest models that none of the anomalies rules out.
pub(crate) fn strongest_models_left<'a>(
    anomalies: impl IntoIterator<Item = &'a str>,
) -> Vec<String> {
    let excluded = anomalies
        .into_iter()
        .fold(0, |excluded, anomaly| excluded | ruled_out_models(anomaly));
    let is_possible = |model: &ModelIndex| excluded & model_bit(*model) == 0;
    let has_stronger = |model: &ModelIndex| {
        let mut others = all_models().filter(is_possible);
        others.any(|stronger| stronger != *model && model_implies(stronger, *model))
    };
    let strongest = all_models()
        .filter(is_possible)
        .filter(|model| !has_stronger(model));
    strongest.map(model_name).collect()
}

/// Returns the names of the weakest consistency models that an anomaly rules out. The list is empty
/// if the anomaly's name is unknown.
pub(crate) fn weakest_models_ruled_out(anomaly: &str) -> Vec<String> {
    let excluded = ruled_out_models(anomaly);
    let forbids = |model: &ModelIndex| excluded & model_bit(*model) != 0;
    let has_weaker = |model: &ModelIndex| {
        let mut others = all_models().filter(forbids);
        others.any(|weaker| weaker != *model && model_implies(*model, weaker))
    };
    let weakest = all_models()
        .filter(forbids)
        .filter(|model| !has_weaker(model));
    weakest.map(model_name).collect()
}

/// Identifies a consistency model by the index of its name prefix in [`STRENGTHS`], and the index
/// of its base model in [`BASE`].
type ModelIndex = (usize, usize);

fn all_models() -> impl Iterator<Item = ModelIndex> {
    (0..STRENGTHS.len()).flat_map(|s| (0..BASE.len()).map(move |b| (s, b)))
}

fn model_bit((strength, base): ModelIndex) -> ModelSet {
    1 << (strength * BASE.len() + base)
}

/// Whether every history that satisfies the first model satisfies the second.
fn model_implies((s, b): ModelIndex, (t, c): ModelIndex) -> bool {
    let base = BASE.get(b);
    s >= t && base.is_some_and(|(_, implied)| implied & (1 << c) != 0)
}

fn model_name((strength, base): ModelIndex) -> String {
    let prefix = STRENGTHS.get(strength).copied().unwrap_or_default();
    let base = BASE.get(base).map(|(name, _)| *name).unwrap_or_default();
    match (prefix, base) {
        ("strong-", "serializable") => "strict-serializable".to_owned(),
        _ => format!("{prefix}{base}"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(
        clippy::unwrap_used,
        reason = "tests may use `unwrap`: a panic only fails the test"
    )]

    use super::{
        BASE, FORBIDDEN_BY, FORBIDDEN_WITH_SESSIONS, model_forbids, model_names, ruled_out_models,
        strongest_models_left,
    };

    /// The models and how they imply each other, without strengths.
    #[test]
    fn stronger_models_imply_weaker_ones() {
        let chains = [
            &[
                "serializable",
                "snapshot-isolation",
                "prefix",
                "transactional-causal",
            ][..],
            &[
                "snapshot-isolation",
                "parallel-snapshot-isolation",
                "transactional-causal",
            ],
            &[
                "transactional-causal",
                "read-atomic",
                "read-committed",
                "read-uncommitted",
            ],
            &["serializable", "repeatable-read", "read-committed"],
        ];
        let implied = |name: &str| BASE.iter().find(|base| base.0 == name).unwrap().1;
        for pair in chains.iter().flat_map(|chain| chain.windows(2)) {
            let (strong, weak) = (implied(pair[0]), implied(pair[1]));
            assert!(strong != weak && strong & weak == weak, "{pair:?}");
        }
        for (bit, (name, implied)) in BASE.iter().enumerate() {
            assert_ne!(implied & (1 << bit), 0, "{name} implies itself");
        }
    }

    #[test]
    fn levels_forbid_their_anomalies() {
        assert_eq!(model_names().count(), 30);
        assert_eq!(model_forbids("serializable", "G2-item"), Some(true));
        assert_eq!(
            model_forbids("serializable", "G2-item-realtime"),
            Some(false)
        );
        assert_eq!(
            model_forbids("strict-serializable", "G2-item-realtime"),
            Some(true)
        );
        assert_eq!(model_forbids("snapshot-isolation", "G2-item"), Some(false));
        assert_eq!(
            model_forbids("strong-session-serializable", "G0-process"),
            Some(true)
        );
        assert_eq!(model_forbids("serializable", "no-such"), None);
        assert_eq!(model_forbids("no-such", "G0"), None);
    }

    /// Covers Elle's anomalies, except those of predicates (Kingsbury & Alvaro 2020).
    #[test]
    fn knows_every_anomaly_of_elle() {
        for name in [
            "internal",
            "future-read",
            "G1a",
            "G1b",
            "dirty-update",
            "duplicate-elements",
            "incompatible-order",
            "lost-update",
            "cyclic-versions",
        ] {
            assert_eq!(
                model_forbids("strict-serializable", name),
                Some(true),
                "{name}"
            );
            assert_eq!(model_forbids("serializable", name), Some(true), "{name}");
        }
        // For each cycle: the weakest model that it rules out, and one that it does not.
        for (cycle, excluded, left) in [
            ("G0", "read-uncommitted", None),
            ("G1c", "read-committed", Some("read-uncommitted")),
            ("G-single", "snapshot-isolation", Some("read-committed")),
            ("G-single", "repeatable-read", Some("read-committed")),
            (
                "G-nonadjacent",
                "snapshot-isolation",
                Some("read-committed"),
            ),
            ("G2-item", "repeatable-read", Some("snapshot-isolation")),
        ] {
            assert_eq!(model_forbids(excluded, cycle), Some(true), "{cycle}");
            if let Some(left) = left {
                assert_eq!(model_forbids(left, cycle), Some(false), "{cycle}");
            }
            for (suffix, level) in [
                ("-process", "strong-session-serializable"),
                ("-realtime", "strict-serializable"),
            ] {
                let name = format!("{cycle}{suffix}");
                assert_eq!(model_forbids(level, &name), Some(true), "{name}");
                assert_eq!(model_forbids("serializable", &name), Some(false), "{name}");
            }
        }
    }

    #[test]
    fn every_anomaly_rules_out_strict_serializability() {
        use crate::checker::Checker;
        let all = [
            crate::transactions::list_append::ListAppendChecker.anomalies(),
            crate::transactions::rw_register::RwRegisterChecker.anomalies(),
            crate::transactions::phantoms::PhantomsChecker.anomalies(),
            crate::transactions::isolation::MONOTONIC_ATOMIC_VIEW.anomalies(),
            crate::transactions::isolation::READ_ATOMIC.anomalies(),
            crate::transactions::isolation::TRANSACTIONAL_CAUSAL.anomalies(),
        ]
        .concat();
        for anomaly in &all {
            assert_ne!(ruled_out_models(anomaly), 0, "{anomaly}");
            let left = strongest_models_left([*anomaly]);
            assert!(
                !left.contains(&"strict-serializable".to_owned()),
                "{anomaly}"
            );
        }
        for (known, _) in FORBIDDEN_BY.iter().chain(&FORBIDDEN_WITH_SESSIONS) {
            assert!(all.contains(known), "nothing finds {known}");
        }
        for unknown in ["no-such", "G1-predicate", "G-single-predicate"] {
            assert_eq!(ruled_out_models(unknown), 0, "{unknown}");
        }
        assert_eq!(strongest_models_left([]), ["strict-serializable"]);
    }

    #[test]
    fn the_strongest_models_left_are_those_of_the_literature() {
        let cases: &[(&str, &[&str])] = &[
            ("G0", &[]),
            ("duplicate-elements", &[]),
            ("phantom-value", &[]),
            ("G0-process", &["serializable"]),
            ("G0-realtime", &["strong-session-serializable"]),
            ("G1a", &["strong-read-uncommitted"]),
            ("G1b", &["strong-read-uncommitted"]),
            ("incompatible-order", &["strong-read-uncommitted"]),
            ("dirty-update", &["strong-read-uncommitted"]),
            ("G1c", &["strong-read-uncommitted"]),
            ("G1c-process", &["serializable", "strong-read-uncommitted"]),
            (
                "G1c-realtime",
                &["strong-session-serializable", "strong-read-uncommitted"],
            ),
            ("internal", &["strong-monotonic-atomic-view"]),
            ("lost-update", &["strong-prefix"]),
            ("G-single", &["strong-prefix"]),
            ("G-single-process", &["serializable", "strong-prefix"]),
            (
                "G-single-realtime",
                &["strong-session-serializable", "strong-prefix"],
            ),
            (
                "G-nonadjacent",
                &["strong-prefix", "strong-parallel-snapshot-isolation"],
            ),
            (
                "G-nonadjacent-process",
                &[
                    "serializable",
                    "strong-prefix",
                    "strong-parallel-snapshot-isolation",
                ],
            ),
            (
                "G-nonadjacent-realtime",
                &[
                    "strong-session-serializable",
                    "strong-prefix",
                    "strong-parallel-snapshot-isolation",
                ],
            ),
            ("cyclic-versions", &[]),
            ("non-repeatable-read", &["strong-monotonic-atomic-view"]),
            (
                "fractured-read",
                &["serializable", "strong-monotonic-atomic-view"],
            ),
            (
                "causality-violation",
                &["serializable", "strong-read-atomic"],
            ),
            (
                "non-monotonic-read",
                &["serializable", "strong-read-committed"],
            ),
            ("G2-item", &["strong-snapshot-isolation"]),
            (
                "G2-item-process",
                &["serializable", "strong-snapshot-isolation"],
            ),
            (
                "G2-item-realtime",
                &["strong-session-serializable", "strong-snapshot-isolation"],
            ),
        ];
        for (anomaly, left) in cases {
            assert_eq!(strongest_models_left([*anomaly]), *left, "{anomaly}");
        }
    }
}
