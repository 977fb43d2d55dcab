//! Recognizes the words and fields with which servers usually report errors, refusals and absence.
//!
//! They are guesses, so they can only make an answer unclear. No outcome becomes definite through them.

use serde_json::Value as Json;

use super::body_pattern::{BodyPattern, escape_step, is_blank};
use super::reply::{CONFIRMATIONS, ReplyShape, is_outcome_field, parse_flag};
use crate::text::{clip, unquoted};

/// The most fields of a body that are examined.
const FIELDS_MAX: usize = 64;
/// A longer text is data, not a message. In bytes.
pub(super) const MESSAGE_MAX: usize = 400;
/// The longest text that a pattern quotes whole, in bytes.
const QUOTED_MAX: usize = 60;
/// The most words that a pattern quotes of another text.
const PHRASE_WORDS_MAX: usize = 6;

#[rustfmt::skip]
const ERROR_FIELDS: [&str; 7] = ["error", "errors", "err", "errmsg", "errorcode", "errormessage", "exception"];
#[rustfmt::skip]
const STATUS_FIELDS: [&str; 9] = ["status", "code", "result", "outcome", "state", "message", "msg", "reason", "detail"];
/// Fields that are null or 0 if nothing has happened.
#[rustfmt::skip]
const EFFECT_FIELDS: [&str; 7] = ["token", "changed", "changes", "updated", "modified", "affected", "rows"];
#[rustfmt::skip]
const ERROR_WORDS: [&str; 35] = [
    "error", "err", "fail", "failed", "failure", "not", "no", "cannot", "unable", "unavailable", "timeout",
    "timed", "busy", "retry", "again", "redirect", "rejected", "refused", "denied", "declined", "conflict",
    "mismatch", "invalid", "wrong", "readonly", "follower", "lost", "leader", "election", "electing",
    "starting", "loading", "overloaded", "throttled", "later",
];
/// Without their spaces, since servers also write `NOT_FOUND` and `ErrNoKey`.
#[rustfmt::skip]
const ABSENCE_PHRASES: [&str; 20] = [
    "notfound", "nosuch", "notexist", "doesntexist", "notset", "notpresent", "nokey", "novalue", "nodata",
    "nomessage", "noitem", "noentry", "unknownkey", "missing", "absent", "empty", "noresult", "nomore",
    "norow", "norecord",
];
/// These confirm an update, like the `CONFIRMATIONS`. The others are in doubt until the history decides.
#[rustfmt::skip]
const SUCCESS_WORDS: [&str; 10] = [
    "true", "acquired", "granted", "released", "renewed", "swapped", "queued", "enqueued", "committed", "noerror",
];
/// With one of these, "not found" means that the request has failed.
#[rustfmt::skip]
const CLUSTER_WORDS: [&str; 13] = [
    "leader", "primary", "master", "quorum", "route", "node", "peer", "shard", "replica", "token", "timeout",
    "timedout", "cannot",
];

/// A value in a body: the body itself, or one of its fields or items.
pub(super) struct BodyField<'a> {
    pointer: String,
    /// In lower case, and only its letters.
    name: String,
    pub(super) value: &'a Json,
}

impl BodyField<'_> {
    fn is_named(&self, names: &[&str]) -> bool {
        names.contains(&self.name.as_str())
    }

    fn is_code(&self) -> bool {
        self.is_named(&["code", "status", "statuscode"])
    }

    /// The text of the field, if it is one in which servers say how a request ended.
    fn message(&self) -> Option<&str> {
        let is_status = self.pointer.is_empty() || self.is_named(&STATUS_FIELDS);
        let text = self.value.as_str().filter(|text| text.len() <= MESSAGE_MAX);
        text.filter(|_| is_status)
    }

    /// Whether the field only says which role the answering node has.
    fn is_role(&self) -> bool {
        let is_role = |text: &str| matches!(&*to_letters(text), "leader" | "follower");
        self.name == "state" && self.message().is_some_and(is_role)
    }

    pub(super) fn is_message(&self) -> bool {
        self.message().is_some()
    }

    /// Whether the field is a flag such as `"ok": true`, beside which a message is only a remark.
    pub(super) fn confirms_success(&self) -> bool {
        *self.value == true && is_outcome_field(&self.name, ReplyShape::Data)
    }

    pub(super) fn reports_error(&self) -> bool {
        if self.is_named(&ERROR_FIELDS) {
            !is_blank(self.value) && !self.value.as_str().is_some_and(is_confirmation)
        } else if let Some(code) = self.value.as_u64().filter(|_| self.is_code()) {
            (400..600).contains(&code) && code != 404
        } else {
            let is_error = |text: &str| has_error_word(text) && !is_confirmation(text);
            self.message().is_some_and(is_error) && !self.is_role()
        }
    }

    pub(super) fn denies_success(&self, shape: ReplyShape) -> bool {
        let is_unset = self.value.is_null() || parse_flag(self.value) == Some(false);
        is_unset && is_outcome_field(&self.name, shape)
    }

    /// Whether some servers decline an update in this way. Others confirm one in the same way.
    pub(super) fn may_refuse(&self, is_alone: bool) -> bool {
        let is_result = is_alone || self.is_named(&STATUS_FIELDS) || self.is_named(&EFFECT_FIELDS);
        match self.value {
            _ if self.is_named(&ERROR_FIELDS) => false,
            Json::Bool(flag) => !flag,
            Json::Number(code) if self.is_code() => !matches!(code.as_u64(), Some(0 | 200..300)),
            Json::Number(number) => is_result && number.as_f64() <= Some(0.0),
            Json::String(text)
                if self.name.starts_with("redirect") || self.name.starts_with("leader") =>
            {
                !text.is_empty()
            }
            Json::String(text) if self.message().is_some() && is_prose(text) => {
                !is_confirmation(text)
            }
            other => is_result && (is_blank(other) || parse_flag(other) == Some(false)),
        }
    }

    pub(super) fn to_pattern(&self) -> BodyPattern {
        describe_value(&self.pointer, self.value)
    }
}

/// The body, its fields, and theirs down to `depth`.
pub(super) fn list_fields(body: &Json, depth: usize) -> Vec<BodyField<'_>> {
    let mut fields = vec![BodyField {
        pointer: String::new(),
        name: String::new(),
        value: body,
    }];
    let mut level = 0..1;
    for _ in 0..depth {
        for parent in level.clone() {
            let (pointer, value) = (fields[parent].pointer.clone(), fields[parent].value);
            let children = list_children(value).map(|(name, value)| BodyField {
                pointer: format!("{pointer}/{}", escape_step(&name)),
                name: to_letters(&name),
                value,
            });
            fields.extend(children.take(FIELDS_MAX.saturating_sub(fields.len())));
        }
        level = level.end..fields.len();
    }
    fields
}

fn list_children(value: &Json) -> impl Iterator<Item = (String, &Json)> {
    let fields = value.as_object().into_iter().flatten();
    let items = value.as_array().into_iter().flatten().enumerate();
    let fields = fields.map(|(name, field)| (name.clone(), field));
    fields.chain(items.map(|(position, item)| (position.to_string(), item)))
}

fn to_letters(text: &str) -> String {
    let letters = text.chars().filter(char::is_ascii_alphabetic);
    letters.map(|c| c.to_ascii_lowercase()).collect()
}

/// Whether a text consists of words, unlike a version, an id or an address.
pub(super) fn is_prose(text: &str) -> bool {
    let is_usual = |c: char| c.is_alphabetic() || " _-.,:!'()<>".contains(c);
    text.len() <= MESSAGE_MAX && text.chars().all(is_usual) && to_letters(text).len() > 1
}

fn is_confirmation(text: &str) -> bool {
    let word = to_letters(text);
    SUCCESS_WORDS.contains(&word.as_str()) || CONFIRMATIONS.contains(&word.as_str())
}

/// Words end at other characters than letters, and before the capitals in `ErrWrongLeader`.
pub(super) fn has_error_word(text: &str) -> bool {
    let (mut spaced, mut is_after_lower) = (String::new(), false);
    for c in text.chars() {
        spaced.extend((is_after_lower && c.is_uppercase()).then_some(' '));
        spaced.push(c.to_ascii_lowercase());
        is_after_lower = c.is_lowercase();
    }
    let mut words = spaced.split(|c: char| !c.is_alphanumeric());
    words.any(|word| ERROR_WORDS.contains(&word))
}

/// Whether a text such as "no such key" says that an object has no value.
pub fn says_absent(value: &Json) -> bool {
    let letters = to_letters(&unquoted(value));
    ABSENCE_PHRASES
        .iter()
        .any(|phrase| letters.contains(phrase))
        && !has_cluster_word(&letters)
}

pub(super) fn has_cluster_word(text: &str) -> bool {
    let letters = to_letters(text);
    CLUSTER_WORDS.iter().any(|word| letters.contains(word))
}

/// Whether a pattern quotes a remark on an empty list, such as "No orders".
pub fn is_about_empty_list(pattern: &BodyPattern) -> bool {
    let quoted = pattern.describe().to_lowercase();
    let is_in_error_field = ERROR_FIELDS.contains(&to_letters(pattern.pointer()).as_str());
    quoted.split(' ').next() == Some("\"no") && !is_in_error_field && !is_about_cluster(pattern)
}

/// Whether a pattern quotes a message about the cluster, such as "leader not found", and not about an object.
pub fn is_about_cluster(pattern: &BodyPattern) -> bool {
    has_cluster_word(&pattern.describe())
}

/// A pattern for this value that also fits other responses of its kind, whose numbers differ.
pub(super) fn describe_value(pointer: &str, value: &Json) -> BodyPattern {
    let at = pointer.to_owned();
    let inner = list_children(value).max_by_key(|(name, child)| {
        (
            STATUS_FIELDS.contains(&name.as_str()),
            child.as_str().map(is_prose),
        )
    });
    match (value, inner) {
        (_, Some((name, child))) => describe_value(&format!("{at}/{}", escape_step(&name)), child),
        (Json::String(text), _) if text.len() > QUOTED_MAX || !is_prose(text) => {
            let words = Vec::from_iter(text.split(' '));
            let phrases = words.split(|word| word.len() > QUOTED_MAX || !is_prose(word));
            let phrase = phrases.rev().max_by_key(|phrase| phrase.len());
            let phrase = phrase.unwrap_or_default();
            match &phrase[..phrase.len().min(PHRASE_WORDS_MAX)] {
                [] => BodyPattern::Is {
                    at,
                    is: clip(text, QUOTED_MAX).into(),
                },
                words => BodyPattern::Contains {
                    at,
                    contains: words.join(" "),
                },
            }
        }
        _ => BodyPattern::Is {
            at,
            is: value.clone(),
        },
    }
}

/// The field or text with which a body reports an error, such as `{"error": "not the leader"}` or
/// `{"ok": false}`. A false flag at `result` is the result itself, and "no such key" is no error.
pub fn find_failure(body: &Json, result: &str) -> Option<BodyPattern> {
    let mut fields = list_fields(body, 2);
    if fields.iter().any(BodyField::confirms_success) {
        fields.retain(|field| !field.is_message());
    }
    let errors = || fields.iter().filter(|field| field.reports_error());
    let messages = fields.iter().filter(|field| field.message().is_some());
    if errors()
        .chain(messages)
        .any(|field| says_absent(field.value))
    {
        return None;
    }
    // The longest says most: `{"status": "error", "message": "no leader"}`.
    let error = errors().max_by_key(|field| field.value.to_string().len());
    let mut flags = fields.iter().filter(|field| field.pointer != result);
    let failure = error.or_else(|| flags.find(|field| field.denies_success(ReplyShape::Data)));
    failure.map(BodyField::to_pattern)
}
