//! Fills in `{{env.NAME}}`, and recovers the literal secrets that a stored plan refers to.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use serde_json::Value as Json;

use super::error::SuiteProblem;
use super::locate::{PathSegment, ValuePath};
use crate::program::secrets::{self, GENERATED_PREFIX, VERBATIM_KEY};

/// Begins the comment of a stored plan that names the suite with its literal secrets.
const SOURCE_COMMENT: &str = "# Secrets are read from the environment, or else from: ";

/// The comments that tell where the literal secrets of a stored plan are.
pub(super) fn source_comments(yaml: &str) -> String {
    let mut files: Vec<PathBuf> = secrets::references(yaml)
        .filter_map(secrets::source)
        .collect();
    files.sort();
    files.dedup();
    files.iter().fold(String::new(), |mut comments, file| {
        let file = Json::from(file.to_string_lossy());
        let _ = writeln!(comments, "{SOURCE_COMMENT}{file}");
        comments
    })
}

/// The files that these comments name.
pub(super) fn sources(yaml: &str) -> Vec<PathBuf> {
    let comments = yaml
        .lines()
        .filter_map(|it| it.strip_prefix(SOURCE_COMMENT));
    let files = comments.filter_map(|file| serde_json::from_str(file).ok());
    files.collect()
}

/// Whether a stored plan refers to a generated variable that is not set.
pub(super) fn lacks_literal(yaml: &str) -> bool {
    let mut names = secrets::references(yaml);
    names.any(|name| name.starts_with(GENERATED_PREFIX) && secrets::variable(name).is_none())
}

/// Defines the generated variables of a stored plan that are not set, from the suite in `file`.
pub(super) fn recover(yaml: &str, file: &Path, suite: Option<Json>) {
    let mut literals = Vec::new();
    visit(&mut suite.unwrap_or_default(), &mut |value, path| {
        if is_options(path) {
            let key = path.last_key().unwrap_or_default();
            literals.extend(secrets::literals(value, &dotted(path), key));
        }
    });
    for name in secrets::references(yaml).filter(|name| name.starts_with(GENERATED_PREFIX)) {
        let literal = literals.iter().find(|(literal, _)| literal == name);
        if literal.is_some() || secrets::source(name).is_none() {
            secrets::set_source(name, file);
        }
        if let (Some((_, value)), None) = (literal, secrets::variable(name)) {
            secrets::define(name, value);
        }
    }
}

/// The references of a suite that have no value.
#[derive(Default)]
pub(super) struct UnresolvedReferences {
    pub(super) problems: Vec<SuiteProblem>,
    /// Whether one of them was written by the user, and so may stand for more than a secret.
    pub(super) has_user_variable: bool,
}

/// Replaces the references in the suite from `file` with their values.
pub(super) fn expand(root: &mut Json, file: Option<&Path>) -> UnresolvedReferences {
    let mut unresolved = UnresolvedReferences::default();
    visit(root, &mut |value, path| {
        let is_allowed = is_options(path);
        find_unresolved(value, path, is_allowed, &mut unresolved);
        if is_allowed {
            let key = path.last_key().unwrap_or_default();
            for name in secrets::expand(value, &dotted(path), key) {
                file.inspect(|file| secrets::set_source(&name, file));
            }
        } else if let (Some(text), Some("suite" | "name")) = (value.as_str(), path.last_key()) {
            secrets::add_public(text);
        }
    });
    unresolved
}

fn find_unresolved(
    value: &Json,
    path: &ValuePath,
    is_allowed: bool,
    unresolved: &mut UnresolvedReferences,
) {
    match value {
        Json::String(text) => {
            if keys(path).any(|key| key == VERBATIM_KEY) {
                secrets::add_public(text);
            }
            for name in secrets::references(text) {
                if !is_allowed || secrets::variable(name).is_none() {
                    unresolved.has_user_variable |= !name.starts_with(GENERATED_PREFIX);
                    let problem = describe(name, is_allowed).at(path.clone());
                    unresolved.problems.push(problem);
                }
            }
        }
        Json::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                find_unresolved(item, &path.item(index), is_allowed, unresolved);
            }
        }
        Json::Object(map) => {
            for (key, value) in map {
                let is_allowed = is_allowed && key != VERBATIM_KEY;
                find_unresolved(value, &path.key(key), is_allowed, unresolved);
            }
        }
        _ => {}
    }
}

fn describe(name: &str, is_allowed: bool) -> SuiteProblem {
    if !is_allowed {
        return SuiteProblem::new(format!("`{{{{env.{name}}}}}` is not allowed here")).help(
            "use environment variables in the options of the target (except `crash`) and of faults",
        );
    }
    let problem = SuiteProblem::new(format!("the environment variable `{name}` is not set"));
    if !name.starts_with(GENERATED_PREFIX) {
        return problem.help(format!("set it with `export {name}=…`"));
    }
    let problem = problem.help(format!(
        "a secret was removed here when the plan was stored; set it with `export {name}=…`"
    ));
    match secrets::source(name) {
        Some(file) => problem.help(format!("or restore the original suite {}", file.display())),
        None => problem,
    }
}

/// Whether a value may hold secrets. Everything else is stored as it is, since checkers need it.
fn is_options(path: &ValuePath) -> bool {
    let keys: Vec<&str> = keys(path).collect();
    match keys[..] {
        [.., "target", "options"] | [.., "nemesis"] => true,
        [.., "workload", key] => secrets::is_secret_name(key),
        _ => false,
    }
}

/// Calls `visitor` for all options as a whole, and for each scalar outside of them.
fn visit(root: &mut Json, visitor: &mut impl FnMut(&mut Json, &ValuePath)) {
    let mut pending = vec![(root, ValuePath::default())];
    while let Some((value, path)) = pending.pop() {
        match value {
            _ if is_options(&path) => visitor(value, &path),
            Json::Array(items) => {
                let items = items.iter_mut().enumerate();
                pending.extend(items.map(|(index, item)| (item, path.item(index))));
            }
            Json::Object(map) => {
                pending.extend(map.iter_mut().map(|(key, value)| (value, path.key(key))));
            }
            _ => visitor(value, &path),
        }
    }
}

fn keys(path: &ValuePath) -> impl Iterator<Item = &str> {
    path.steps().iter().filter_map(|step| match step {
        PathSegment::Key(key) => Some(key.as_str()),
        PathSegment::Item(_) => None,
    })
}

fn dotted(path: &ValuePath) -> String {
    let steps = path.steps().iter().map(|step| match step {
        PathSegment::Key(key) => format!(".{key}"),
        PathSegment::Item(index) => format!("[{index}]"),
    });
    steps.collect()
}
