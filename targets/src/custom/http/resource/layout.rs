//! Where responses have the id and the value of a resource. All other fields are ignored.

use std::collections::BTreeSet;

use percent_encoding::percent_decode_str;
use serde_json::{Value as Json, json};
use tribunal_results::text::unquoted;

use crate::custom::http::resource_config::{ID, ResourceConfig};
use crate::target::quote_start;

/// The workload counts its values up from 1, and the probe down from here.
pub(super) const VALUE_MAX: u64 = 9_999_999;
/// The maximum length of content that a result quotes in place of a value.
const QUOTED_MAX: usize = 60;

#[derive(Clone, Debug, Default)]
pub(super) enum IdSource {
    #[default]
    Location,
    /// A JSON pointer into the response to the POST.
    Field(String),
}

/// JSON pointers to the items of a list, and within an item.
#[derive(Clone, Debug, Default)]
pub(super) struct ListLayout {
    pub(super) items: String,
    pub(super) id: String,
    pub(super) value: Option<String>,
}

#[derive(Debug)]
pub(in crate::custom::http) struct ResourceLayout {
    /// Added to each value, so that it is unlike other numbers, and the values of other runs.
    pub(super) offset: u64,
    /// The path of one resource.
    pub(super) item: String,
    pub(super) id: IdSource,
    /// A JSON pointer to the value. In a body that is not JSON, it is anywhere in the text.
    pub(super) value: String,
    /// The letters and digits before and after the value, which may differ in an update.
    affixes: BTreeSet<(String, String)>,
    pub(super) update_method: &'static str,
    /// Whether the ETag in the response to a write is that of the resource.
    pub(super) has_write_etags: bool,
    /// The [pattern](super::requests::ResourceExchange::error_pattern) of a GET for a missing resource.
    pub(super) absence: (u16, String),
    /// The draft standard has `Idempotency-Key` in quotes, but most servers expect none.
    pub(super) quotes_key: bool,
    pub(super) list: ListLayout,
}

fn split_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric())
}

/// All parts of a document with their JSON pointers, the shallowest first.
pub(super) fn list_parts(document: &Json) -> Vec<(String, &Json)> {
    let (mut parts, mut next) = (vec![(String::new(), document)], 0);
    while let Some((pointer, part)) = parts.get(next).cloned() {
        for (name, field) in part.as_object().into_iter().flatten() {
            parts.push((
                format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1")),
                field,
            ));
        }
        for (index, item) in part.as_array().into_iter().flatten().enumerate() {
            parts.push((format!("{pointer}/{index}"), item));
        }
        next += 1;
    }
    parts
}

/// The string or number at a JSON pointer.
pub(super) fn text_at(document: &Json, pointer: &str) -> Option<String> {
    let part = document.pointer(pointer)?;
    (part.is_string() || part.is_number()).then(|| String::from(&*unquoted(part)))
}

/// Pointers to the fields that may be an id, the likeliest first.
pub(super) fn find_id_fields(document: &Json) -> Vec<String> {
    // An object that is numbered within its parent also has a global `id`, which may be equal at first.
    const NAMES: [&str; 10] = [
        "iid", "number", "id", "_id", "uuid", "pk", "key", "slug", "name", "",
    ];
    let rank = |pointer: &String| {
        let name = pointer
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .to_lowercase();
        let known = NAMES.iter().position(|known| *known == name);
        Some((
            pointer.matches('/').count(),
            known.or(name.ends_with("id").then_some(NAMES.len()))?,
        ))
    };
    let mut pointers = Vec::from_iter(list_parts(document).into_iter().map(|(pointer, _)| pointer));
    pointers.retain(|pointer| rank(pointer).is_some() && text_at(document, pointer).is_some());
    pointers.sort_by_key(rank);
    pointers
}

/// Splits the path of a resource into its template and its id.
pub(super) fn split_location(location: &str) -> Option<(String, String)> {
    let path = location.split('?').next()?.trim_end_matches('/');
    let (parent, id) = path.rsplit_once('/')?;
    let template = format!("{parent}/{ID}{}", &location[path.len()..]);
    Some((template, percent_decode_str(id).decode_utf8_lossy().into()))
}

impl ResourceLayout {
    /// The layout before the probe. `run_name` differs between runs that may share their data.
    pub(super) fn new(config: &ResourceConfig, run_name: &str) -> Self {
        Self {
            offset: 100_000_000 + u64::from(crc32fast::hash(run_name.as_bytes())) % 880_000 * 1_000,
            item: config.path.0.clone(),
            id: IdSource::default(),
            value: String::new(),
            affixes: BTreeSet::new(),
            update_method: "PUT",
            has_write_etags: false,
            absence: (404, String::new()),
            quotes_key: false,
            list: ListLayout::default(),
        }
    }

    /// The first field that has this value, and no other one.
    pub(super) fn find_value_field(&mut self, document: &Json, value: u64) -> Option<String> {
        let sent = (self.offset + value).to_string();
        list_parts(document).into_iter().find_map(|(pointer, _)| {
            let text = text_at(document, &pointer)?;
            let (before, after) = split_words(&text).find_map(|word| word.split_once(&sent))?;
            self.affixes.insert((before.into(), after.into()));
            (self.read_value(&pointer, document) == value).then_some(pointer)
        })
    }

    /// The value as a number, or else the start of the content as a string.
    pub(super) fn read_value(&self, field: &str, document: &Json) -> Json {
        let text = text_at(document, field);
        let parse = |word: &str| {
            self.affixes.iter().find_map(|(before, after)| {
                let digits = word.strip_prefix(before)?.strip_suffix(after)?;
                let value = digits.parse::<u64>().ok()?.checked_sub(self.offset)?;
                (value <= VALUE_MAX).then_some(value)
            })
        };
        let values: BTreeSet<u64> = split_words(text.as_deref().unwrap_or_default())
            .filter_map(parse)
            .collect();
        match values.first() {
            Some(value) if values.len() == 1 => Json::from(*value),
            _ if document.is_null() => "".into(),
            _ => quote_start(text.as_deref().unwrap_or(&unquoted(document)), QUOTED_MAX).into(),
        }
    }

    /// What a list shows of one resource; `None` if the document is no list.
    pub(super) fn read_list(&self, document: &Json, id: &str) -> Option<Json> {
        let items = match document.pointer(&self.list.items)? {
            // Go writes an empty list as null.
            Json::Null => &[][..],
            items => items.as_array()?,
        };
        let id_of = |item: &Json| text_at(item, &self.list.id);
        let Some(item) = items.iter().find(|item| id_of(item).as_deref() == Some(id)) else {
            return Some(json!({ "listed": false, "length": items.len() }));
        };
        let mut result = json!({ "listed": true, "length": items.len() });
        if items
            .iter()
            .filter_map(id_of)
            .filter(|other| other == id)
            .count()
            > 1
        {
            result["copy"] = id.into();
        }
        if let Some(field) = &self.list.value {
            result["value"] = self.read_value(field, item);
            let alike = items
                .iter()
                .filter(|other| other.pointer(field) == item.pointer(field));
            if let Some(copy) = alike.filter_map(id_of).find(|other| other != id) {
                result["copy"] = copy.into();
            }
        }
        Some(result)
    }
}
