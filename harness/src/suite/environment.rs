//! Expands `{{env.NAME}}` in suites, and restores the secrets of stored plans.
//!
//! When a plan is stored, each secret that was written literally in the suite is replaced by a
//! reference to a *generated variable*. Its value is later read from the environment, or else from
//! the original suite.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use serde_json::Value as Json;

use super::error::SuiteProblem;
use super::locate::{PathSegment, ValuePath};
use crate::program::secrets::{self, GENERATED_PREFIX, VERBATIM_KEY};

pub(super) const SUITE_DIR_VARIABLE: &str = "suite.dir";
/// The prefix of the comment in a stored plan that gives the path of the suite with its secrets.
const SOURCE_COMMENT: &str = "# Secrets are read from the environment, or else from: ";

/// Renders YAML comments for a stored plan. They name the suite files from which the plan's removed
/// secrets can be read again.
pub(super) fn source_comments(yaml: &str) -> String {
    let mut files: Vec<PathBuf> = secrets::referenced_variables(yaml)
        .filter_map(secrets::source_file)
        .collect();
    files.sort();
    files.dedup();
    files.iter().fold(String::new(), |mut comments, file| {
        let file = Json::from(file.to_string_lossy());
        let _ = writeln!(comments, "{SOURCE_COMMENT}{file}");
        comments
    })
}

/// Parses the file names from the comments of [`source_comments`].
pub(super) fn parse_source_comments(yaml: &str) -> Vec<PathBuf> {
    let comments = yaml
        .lines()
        .filter_map(|it| it.strip_prefix(SOURCE_COMMENT));
    let files = comments.filter_map(|file| serde_json::from_str(file).ok());
    files.collect()
}

/// Whether a stored plan refers to a removed secret whose generated environment variable is not set.
pub(super) fn has_unset_secret(yaml: &str) -> bool {
    let mut names = secrets::referenced_variables(yaml);
    names.any(|name| name.starts_with(GENERATED_PREFIX) && secrets::variable_value(name).is_none())
}

/// Restores the secrets that were removed from the stored plan `yaml`, by reading them from the
/// original `suite`, whose path is `file`. Variables that are already set keep their values.
pub(super) fn recover_secrets(yaml: &str, file: &Path, suite: Option<Json>) {
    let mut literals = Vec::new();
    visit_values(&mut suite.unwrap_or_default(), &mut |value, path| {
        if may_hold_secrets(path) {
            let key = path.last_key().unwrap_or_default();
            literals.extend(secrets::literal_secrets(value, &dotted_path(path), key));
        }
    });
    for name in
        secrets::referenced_variables(yaml).filter(|name| name.starts_with(GENERATED_PREFIX))
    {
        let literal = literals.iter().find(|(literal, _)| literal == name);
        if literal.is_some() || secrets::source_file(name).is_none() {
            secrets::set_source_file(name, file);
        }
        // A value from the environment takes precedence over the one in the suite.
        if let (Some((_, value)), None) = (literal, secrets::variable_value(name)) {
            secrets::define_variable(name, value);
        }
    }
}

/// The `{{env.NAME}}` references in a suite that could not be resolved.
#[derive(Default)]
pub(super) struct UnresolvedReferences {
    pub(super) problems: Vec<SuiteProblem>,
    /// Whether any of the references was written by the user, rather than generated for a removed
    /// secret. A user's variable may hold any setting, not just a secret.
    pub(super) has_user_variable: bool,
}

/// Replaces each `{{env.NAME}}` in the suite with its value. Returns the references that cannot be
/// resolved.
pub(super) fn expand_variables(root: &mut Json, file: Option<&Path>) -> UnresolvedReferences {
    let mut unresolved = UnresolvedReferences::default();
    visit_values(root, &mut |value, path| {
        let is_allowed = may_hold_secrets(path);
        find_unresolved(value, path, is_allowed, &mut unresolved);
        if is_allowed {
            let key = path.last_key().unwrap_or_default();
            for name in secrets::expand_references(value, &dotted_path(path), key) {
                file.inspect(|file| secrets::set_source_file(&name, file));
            }
        } else if let (Some(text), Some("suite" | "name")) = (value.as_str(), path.last_key()) {
            secrets::mark_public(text);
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
            if path_keys(path).any(|key| key == VERBATIM_KEY) {
                secrets::mark_public(text);
            }
            for name in secrets::referenced_variables(text) {
                if !is_allowed || secrets::variable_value(name).is_none() {
                    unresolved.has_user_variable |= !name.starts_with(GENERATED_PREFIX);
                    let problem = unresolved_problem(name, is_allowed).at(path.clone());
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
                // Plans store keys as they are, and they name groups and operations.
                secrets::mark_public(key);
                // A search copies the operations of `cancel` into the workload, which is stored as it is.
                let is_cancel = key == "cancel" && path_keys(path).any(|key| key == "supports");
                let is_allowed = is_allowed && key != VERBATIM_KEY && !is_cancel;
                find_unresolved(value, &path.key(key), is_allowed, unresolved);
            }
        }
        _ => {}
    }
}

fn unresolved_problem(name: &str, is_allowed: bool) -> SuiteProblem {
    if !is_allowed {
        return SuiteProblem::new(format!("`{{{{env.{name}}}}}` is not allowed here")).help(
            "use environment variables in the options of the target (except `crash` and `cancel`) and of faults",
        );
    }
    let problem = SuiteProblem::new(format!("the environment variable `{name}` is not set"));
    if !name.starts_with(GENERATED_PREFIX) {
        return problem.help(format!("set it with `export {name}=…`"));
    }
    let problem = problem.help(format!(
        "a secret was removed here when the plan was stored; set it with `export {name}=…`"
    ));
    match secrets::source_file(name) {
        Some(file) => problem.help(format!("or restore the original suite {}", file.display())),
        None => problem,
    }
}

/// Whether the value at `path` is searched for secrets when a plan is stored. All other values are
/// stored unchanged, since checkers need them.
fn may_hold_secrets(path: &ValuePath) -> bool {
    let keys: Vec<&str> = path_keys(path).collect();
    match keys[..] {
        [.., "target", "options"] | [.., "nemesis"] => true,
        [.., "workload", key] => secrets::is_secret_name(key),
        _ => false,
    }
}

/// Calls `visitor` once for each block of options, and for each scalar outside of them.
fn visit_values(root: &mut Json, visitor: &mut impl FnMut(&mut Json, &ValuePath)) {
    let mut pending = vec![(root, ValuePath::default())];
    while let Some((value, path)) = pending.pop() {
        match value {
            _ if may_hold_secrets(&path) => visitor(value, &path),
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

fn path_keys(path: &ValuePath) -> impl Iterator<Item = &str> {
    path.segments().iter().filter_map(|step| match step {
        PathSegment::Key(key) => Some(key.as_str()),
        PathSegment::Item(_) => None,
    })
}

fn dotted_path(path: &ValuePath) -> String {
    let steps = path.segments().iter().map(|step| match step {
        PathSegment::Key(key) => format!(".{key}"),
        PathSegment::Item(index) => format!("[{index}]"),
    });
    steps.collect()
}
