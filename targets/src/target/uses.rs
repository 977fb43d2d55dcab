//! The ways in which applications use a client, beyond one call at a time. Suites list them in `supports`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value as Json, json};
use tribunal_results::text::join;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientUse {
    /// The client is kept after errors and timeouts.
    Reuse,
    /// Several processes call one client at once.
    Share,
    Cancel,
    /// A request for a lock may block.
    Wait,
    /// Some holds of a lock are shared.
    Readers,
}

impl ClientUse {
    pub const ALL: [Self; 5] = [
        Self::Reuse,
        Self::Share,
        Self::Cancel,
        Self::Wait,
        Self::Readers,
    ];
}

impl FromStr for ClientUse {
    type Err = serde_json::Error;

    fn from_str(word: &str) -> Result<Self, Self::Err> {
        Self::deserialize(json!(word))
    }
}

impl fmt::Display for ClientUse {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// A set of uses. It has `reuse` whenever it has `share` or `cancel`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientUses {
    words: BTreeSet<ClientUse>,
    /// The operations to cancel; `None` for all.
    cancelled: Option<BTreeSet<String>>,
}

impl FromIterator<ClientUse> for ClientUses {
    fn from_iter<I: IntoIterator<Item = ClientUse>>(words: I) -> Self {
        let mut words = BTreeSet::from_iter(words);
        if words.contains(&ClientUse::Share) || words.contains(&ClientUse::Cancel) {
            words.insert(ClientUse::Reuse);
        }
        Self {
            words,
            cancelled: None,
        }
    }
}

impl ClientUses {
    pub fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    pub fn has(&self, word: ClientUse) -> bool {
        self.words.contains(&word)
    }

    pub fn words(&self) -> impl Iterator<Item = ClientUse> + Clone + '_ {
        self.words.iter().copied()
    }

    pub fn cancels(&self, operation: &str) -> bool {
        let names = self.cancelled.as_ref();
        self.has(ClientUse::Cancel) && names.is_none_or(|it| it.contains(operation))
    }

    /// The operations that `cancel` names.
    pub fn named_operations(&self) -> impl Iterator<Item = &str> {
        self.cancelled.iter().flatten().map(String::as_str)
    }

    /// The uses that `keep` accepts, and those that they imply.
    #[must_use]
    pub fn filter(&self, mut keep: impl FnMut(ClientUse) -> bool) -> Self {
        let mut kept = Self::from_iter(self.words().filter(|it| keep(*it)));
        kept.cancelled = (self.cancelled.clone()).filter(|_| kept.has(ClientUse::Cancel));
        kept
    }

    /// Cancels no operations but these.
    #[must_use]
    pub fn cancelling_only<'a>(&self, operations: impl IntoIterator<Item = &'a str>) -> Self {
        let operations = operations.into_iter().filter(|it| self.cancels(it));
        let names = BTreeSet::from_iter(operations.map(str::to_owned));
        if names.is_empty() {
            return self.filter(|it| it != ClientUse::Cancel);
        }
        Self {
            words: self.words.clone(),
            cancelled: Some(names),
        }
    }

    /// Adds the words of this set to `other`.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self {
            words: &self.words | &other.words,
            cancelled: other.cancelled.clone(),
        }
    }

    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let common = self.filter(|it| other.has(it));
        match other.cancelled {
            Some(_) => common.cancelling_only(other.named_operations()),
            None => common,
        }
    }

    /// The `value` of an adapter's answer to `open` must repeat these uses. An older helper file would ignore them.
    ///
    /// # Errors
    /// Names the first use that is missing.
    pub fn check_confirmed(&self, value: Option<&Json>) -> Result<(), String> {
        let confirmed = value.and_then(Json::as_array);
        let is_missing = |word: &ClientUse| confirmed.is_none_or(|it| !it.contains(&json!(word)));
        let Some(word) = self.words().find(is_missing) else {
            return Ok(());
        };
        let remedy = match (confirmed, word) {
            (Some(_), ClientUse::Cancel) => "in Python, make `invoke` an `async def`",
            _ => {
                "replace the copy of the helper file, such as tribunal.py, by that of this release"
            }
        };
        Err(format!(
            "the answer to `open` does not confirm `{word}`; {remedy}, or remove the word from `supports`"
        ))
    }
}

impl fmt::Display for ClientUses {
    /// Such as `reuse+cancel(release)`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.words().map(|word| match (word, &self.cancelled) {
            (ClientUse::Cancel, Some(names)) => format!("cancel({})", join(names, ",")),
            _ => word.to_string(),
        });
        formatter.write_str(if self.is_empty() { "none" } else { "" })?;
        formatter.write_str(&join(words, "+"))
    }
}

impl Serialize for ClientUses {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.words().map(|word| match (word, &self.cancelled) {
            (ClientUse::Cancel, Some(names)) => json!({ "cancel": names }),
            _ => json!(word),
        }))
    }
}

impl<'de> Deserialize<'de> for ClientUses {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct NamedCancel {
            cancel: BTreeSet<String>,
        }
        let (mut words, mut cancelled) = (Vec::new(), None::<BTreeSet<String>>);
        for entry in Vec::<Json>::deserialize(deserializer)? {
            if !entry.is_object() {
                words.push(ClientUse::deserialize(entry).map_err(D::Error::custom)?);
                continue;
            }
            let named = NamedCancel::deserialize(entry).ok();
            let named = named.filter(|it| !it.cancel.is_empty()).ok_or_else(|| {
                D::Error::custom("expected a word, or operations as in `{ cancel: [release] }`")
            })?;
            words.push(ClientUse::Cancel);
            cancelled.get_or_insert_default().extend(named.cancel);
        }
        Ok(Self {
            cancelled,
            ..Self::from_iter(words)
        })
    }
}

impl JsonSchema for ClientUses {
    fn schema_name() -> Cow<'static, str> {
        "ClientUses".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let names = json!({ "description": "The only operations whose calls are cancelled.", "type": "array", "items": { "type": "string" }, "minItems": 1 });
        let named = json!({
            "type": "object", "properties": { "cancel": names }, "required": ["cancel"], "additionalProperties": false,
        });
        json_schema!({ "type": "array", "items": { "anyOf": [{ "enum": ClientUse::ALL }, named] } })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::table_rows;

    fn parse(text: &str) -> ClientUses {
        serde_yaml::from_str(text).unwrap()
    }

    #[test]
    fn an_intersection_has_what_both_imply() {
        let table = r#"
            [share] | [cancel] | ["reuse"]
            [cancel, wait] | [{cancel: [a]}] | ["reuse",{"cancel":["a"]}]
            [{cancel: [a, b]}] | [cancel, readers] | ["reuse",{"cancel":["a","b"]}]
            [{cancel: [a]}] | [{cancel: [b]}] | ["reuse"]
            [wait, readers] | [] | []"#;
        for [first, second, expected] in table_rows(table) {
            for (a, b) in [(first, second), (second, first)] {
                let common = parse(a).intersection(&parse(b));
                assert_eq!(json!(common).to_string(), expected);
                assert_eq!(parse(expected), common);
            }
        }
    }

    #[test]
    fn unknown_words_and_unconfirmed_ones_are_errors() {
        for text in ["[shared]", "[{wait: [a]}]", "[{cancel: []}]", "reuse"] {
            assert!(serde_yaml::from_str::<ClientUses>(text).is_err(), "{text}");
        }
        let check = |value| parse("[cancel]").check_confirmed(Some(&value));
        assert!(check(Json::Null).unwrap_err().contains("helper file"));
        assert!(check(json!(["reuse"])).unwrap_err().contains("async"));
        assert_eq!(check(json!(["cancel", "reuse"])), Ok(()));
        assert_eq!(ClientUses::default().check_confirmed(None), Ok(()));
    }
}
