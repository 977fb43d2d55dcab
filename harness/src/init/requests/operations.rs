//! Turns recorded requests into operations. An id that one response returns becomes an argument of
//! the later requests that use it.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use tribunal_results::text::{join, unquoted};

use super::recording::{RecordedRequest, RequestRecording, decode_percent, is_one_of};

/// Fields that usually hold any text, the likeliest first.
const TEXT_FIELDS: &str =
    "title text body content description message comment note summary value name label";
/// Fields that identify an object, the likeliest first.
const ID_FIELDS: &str = "iid number id _id uuid pk key slug name";
/// Fields that two objects often must not share, and the endings of further ones.
const UNIQUE_FIELDS: &str = "id _id key sku username";
const UNIQUE_ENDINGS: [&str; 3] = ["name", "slug", "email"];
/// A shorter id may be equal to another one by chance.
const UNAMBIGUOUS_LENGTH: usize = 8;
pub(super) const VALUE: &str = "{{args.value}}";

pub(super) struct DraftOperation {
    pub(super) name: String,
    pub(super) request: RecordedRequest,
    pub(super) arguments: BTreeMap<String, Json>,
    /// Whether its result is the `Location` of the response.
    pub(super) returns_location: bool,
}

/// An object that a recorded POST has created.
struct CreatedObject {
    /// The index of the operation.
    creator: usize,
    noun: String,
    recorded: RecordedRequest,
}

impl CreatedObject {
    /// The JSON pointer at which the response has this id.
    fn find_pointer(&self, id: &str) -> Option<String> {
        let body = &self.recorded.response.body;
        let fields = body
            .as_object()?
            .iter()
            .map(|(name, field)| (format!("/{name}"), field));
        [(String::new(), body)]
            .into_iter()
            .chain(fields)
            .find_map(|(parent, object)| {
                let own = object.as_object()?.keys().map(String::as_str);
                let own = own
                    .filter(|name| id.len() >= UNAMBIGUOUS_LENGTH || name.starts_with(&self.noun));
                let name = ID_FIELDS
                    .split(' ')
                    .chain(own)
                    .find(|name| object.get(name).is_some_and(|it| unquoted(it) == id))?;
                Some(format!("{parent}/{name}"))
            })
    }
}

/// The last fixed word of a path.
fn find_noun(path: &str) -> String {
    let mut words = path
        .rsplit('/')
        .filter(|word| !word.contains("{{") && word.contains(char::is_alphabetic));
    words
        .next()
        .unwrap_or("root")
        .to_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

fn to_singular(noun: &str) -> String {
    match (noun.strip_suffix("ies"), noun.strip_suffix('s')) {
        (Some(stem), _) => format!("{stem}y"),
        (_, Some(stem)) if stem.len() > 1 && !stem.ends_with(['s', 'u']) => stem.into(),
        _ => noun.into(),
    }
}

struct OperationDrafter<'a> {
    recording: &'a mut RequestRecording,
    operations: Vec<DraftOperation>,
    objects: Vec<CreatedObject>,
    /// The paths of the recorded PUTs.
    put_paths: Vec<String>,
    /// Those of the current request.
    arguments: BTreeMap<String, Json>,
}

impl OperationDrafter<'_> {
    /// Adds an argument for an id of an object, and returns its variable.
    fn refer_to(&mut self, object: usize, pointer: &str) -> String {
        let CreatedObject { creator, noun, .. } = &self.objects[object];
        let creator = &self.operations[*creator];
        // The ids of its parents must come from the same call.
        for (name, source) in self
            .arguments
            .iter_mut()
            .filter(|(name, _)| creator.arguments.contains_key(*name))
        {
            *source = json!({ "from": creator.name, "arg": name });
        }
        let name = if noun == "value" { "object" } else { noun };
        self.arguments.insert(
            name.into(),
            json!({ "from": creator.name, "value": pointer }),
        );
        format!("{{{{args.{name}}}}}")
    }

    /// `context` is the name of the field, or the path before the id.
    fn link_id(&mut self, context: &str, id: &str) -> Option<String> {
        let context = to_singular(&find_noun(context));
        let found = self
            .objects
            .iter()
            .enumerate()
            .filter_map(|(index, object)| {
                let is_named = context.starts_with(&object.noun);
                let is_likely = is_named || context == "id" || id.len() >= UNAMBIGUOUS_LENGTH;
                Some((
                    is_named,
                    index,
                    object.find_pointer(id).filter(|_| is_likely)?,
                ))
            });
        let (_, object, pointer) = found.max()?;
        Some(self.refer_to(object, &pointer))
    }

    /// Links a segment that follows the path of a POST whose response was not recorded.
    fn guess_id(&mut self, parent: &str, segment: &str, position: usize) -> Option<String> {
        let is_creator = |it: &CreatedObject| {
            it.recorded.path.trim_end_matches('/') == parent && it.recorded.response.body.is_null()
        };
        let is_id = segment.contains(|c: char| c.is_ascii_digit() || c.is_ascii_uppercase());
        let object = self
            .objects
            .iter()
            .rposition(is_creator)
            .filter(|_| is_id)?;
        let name = &self.operations[self.objects[object].creator].name;
        self.recording.add_note(
            position,
            format!("guessed that {name} returns this id in its field `id`"),
        );
        Some(self.refer_to(object, "/id"))
    }

    fn link_path(&mut self, request: &RecordedRequest) -> String {
        let is_located = |it: &CreatedObject| {
            let response = &it.recorded.response;
            let has_id = request.path.len() > it.recorded.path.len() + 1
                || request.path.contains(|c: char| c.is_ascii_digit());
            has_id
                && response.body.is_null()
                && response
                    .location
                    .as_ref()
                    .is_some_and(|url| url.ends_with(&request.path))
        };
        if let Some(object) = self
            .objects
            .iter()
            .rposition(is_located)
            .filter(|_| request.query.is_empty())
        {
            self.operations[self.objects[object].creator].returns_location = true;
            return self.refer_to(object, "/url");
        }
        let segments = Vec::from_iter(request.path.split('/'));
        let mut linked = Vec::new();
        for (index, segment) in segments.iter().enumerate() {
            let parent = segments[..index].join("/");
            let is_put = self.put_paths.contains(&format!("{parent}/{segment}"));
            let variable = self.link_id(&parent, &decode_percent(segment));
            linked.push(
                match variable.or_else(|| self.guess_id(&parent, segment, request.position)) {
                    Some(variable) => variable,
                    // The client names what it creates with PUT.
                    None if is_put && index + 1 == segments.len() && self.arguments.is_empty() => {
                        self.arguments.insert("id".into(), "$key".into());
                        let note = "guessed that PUT creates an object, whose name ends the path";
                        self.recording.add_note(request.position, note);
                        format!(
                            "{{{{args.id}}}}{}",
                            segment.rfind('.').map_or("", |start| &segment[start..])
                        )
                    }
                    None => {
                        if segment.parse::<u64>().is_ok() || segment.len() >= 3 * UNAMBIGUOUS_LENGTH
                        {
                            self.recording.add_note(
                                request.position,
                                "no recorded request creates the object in this path",
                            );
                        }
                        (*segment).to_owned()
                    }
                },
            );
        }
        join(linked, "/")
    }

    fn choose_name(&self, recorded_path: &str, request: &RecordedRequest) -> String {
        let is_url = !request.path.starts_with('/');
        let noun = find_noun(if is_url {
            recorded_path.rsplit_once('/').unwrap_or_default().0
        } else {
            &request.path
        });
        let names_object = request
            .path
            .trim_end_matches('/')
            .rsplit('/')
            .next()
            .is_some_and(|last| last.contains("{{"));
        let method = request.method.to_lowercase();
        let stem = format!(
            "{method}-{}",
            if names_object || method == "post" {
                to_singular(&noun)
            } else {
                noun
            }
        );
        let mut names = [stem.clone()]
            .into_iter()
            .chain((2..usize::MAX).map(|number| format!("{stem}-{number}")));
        names
            .find(|name| self.operations.iter().all(|known| known.name != *name))
            .unwrap_or_default()
    }

    fn add_request(&mut self, recorded: RecordedRequest) {
        let mut request = RecordedRequest {
            path: self.link_path(&recorded),
            ..recorded.clone()
        };
        request.edit_fields(&mut |name, value| match is_one_of(TEXT_FIELDS, name) {
            true => None,
            false => self.link_id(name, &decode_percent(&unquoted(value))),
        });
        if request.headers.contains_key("if-match") {
            self.recording.add_note(
                request.position,
                "dropped If-Match, which the workload `resource` tests",
            );
        }
        request.headers.retain(|name, _| !name.starts_with("if-"));
        if let Some(key) = request.headers.get_mut("idempotency-key") {
            *key = "{{args.request}}".into();
            self.arguments.insert("request".into(), "$id".into());
        }
        vary_body(&mut request);
        if request
            .body
            .as_ref()
            .is_some_and(|body| body.contains(VALUE))
        {
            self.arguments.insert("value".into(), "$unique".into());
        }
        let arguments = std::mem::take(&mut self.arguments);
        let index = self
            .operations
            .iter()
            .position(|known| describe_shape(&known.request) == describe_shape(&request));
        let (creator, noun) = (
            index.unwrap_or(self.operations.len()),
            to_singular(&find_noun(&request.path)),
        );
        if index.is_none() {
            let name = self.choose_name(&recorded.path, &request);
            self.operations.push(DraftOperation {
                name,
                request,
                arguments,
                returns_location: false,
            });
        }
        // An action returns an object that another request has created.
        let is_known = |id: &Json| {
            self.objects.iter().any(|it| {
                it.recorded.response.body["id"] == *id && unquoted(id).len() >= UNAMBIGUOUS_LENGTH
            })
        };
        if recorded.method == "POST" && !is_known(&recorded.response.body["id"]) {
            self.objects.push(CreatedObject {
                creator,
                noun,
                recorded,
            });
        }
    }
}

/// What two requests of the same operation have in common.
fn describe_shape(request: &RecordedRequest) -> (String, String, Option<String>) {
    let mut blank = request.clone();
    blank.edit_fields(&mut |name, _| {
        (!is_one_of("query method action op type", name)).then(String::new)
    });
    (blank.path_and_query(), blank.method, blank.body)
}

/// Makes one field differ in each call, and those that may have to be unique.
fn vary_body(request: &mut RecordedRequest) {
    let mut names = Vec::new();
    let is_free = |value: &Json| value != "" && !unquoted(value).contains("{{");
    let has_fields = request.edit_body(&mut |name, value| {
        names.extend(is_free(value).then(|| name.to_lowercase()));
        None
    });
    if let Some(body) = request
        .body
        .as_mut()
        .filter(|body| !has_fields && !body.contains(['\n', '<', '{']))
    {
        return body.push_str(VALUE);
    }
    // Longer names, such as `time_zone_name`, often select something that exists.
    let unique = UNIQUE_ENDINGS.map(|end| {
        names
            .iter()
            .filter(|name| name.ends_with(end))
            .min_by_key(|name| name.len())
    });
    let marked = TEXT_FIELDS
        .split(' ')
        .find(|known| names.iter().any(|name| name == known));
    let marked = marked.or(names
        .first()
        .map(String::as_str)
        .filter(|name| names.len() == 1 && name.is_empty()));
    request.edit_body(&mut |name, value| {
        let is_varied = is_free(value)
            && (marked == Some(&name.to_lowercase())
                || is_one_of(UNIQUE_FIELDS, name)
                || unique.contains(&Some(&name.to_lowercase())));
        let text = value.as_str().unwrap_or_default();
        let (start, end) = text.split_at(text.find(['@', '%']).unwrap_or(text.len()));
        is_varied.then(|| format!("{start}{VALUE}{end}"))
    });
}

pub(super) fn draft_operations(recording: &mut RequestRecording) -> Vec<DraftOperation> {
    let requests = std::mem::take(&mut recording.requests);
    let has_children = |put: &RecordedRequest| {
        requests
            .iter()
            .any(|other| other.path.starts_with(&format!("{}/", put.path)))
    };
    let puts = requests.iter().filter(|it| {
        it.method == "PUT" && !has_children(it) && !it.has_path_word("me profile settings config")
    });
    let put_paths = puts.map(|request| request.path.clone()).collect();
    let mut drafter = OperationDrafter {
        recording,
        operations: Vec::new(),
        objects: Vec::new(),
        put_paths,
        arguments: BTreeMap::new(),
    };
    requests
        .into_iter()
        .for_each(|request| drafter.add_request(request));
    drafter.operations
}
