//! `.tribunal.yaml`: named sets of options for `tribunal run`.
//!
//! ```yaml
//! profiles:
//!   pr: &pr { suite: tests/locks.yaml, jobs: 2, time: 5s }
//!   nightly: { <<: *pr, for: 20m, until-fail: true }
//! ```

use std::path::{Path as FilePath, PathBuf};

use serde_json::{Map, Value as Json};

use super::document::{expect_mapping, read_yaml_file, reject_unknown_keys};
use super::error::{SuiteError, SuiteProblem, SuiteProblems};
use super::locate::{EntryPart, ValuePath};

/// The file's name.
pub const FILE: &str = ".tribunal.yaml";

/// An option of the command line, without dashes, and its value if it has one.
pub type ProfileOption = (String, Option<String>);

/// The profiles of a file, in their order, with merge keys applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profiles {
    /// The file that they are from.
    pub file: PathBuf,
    /// The options of each profile.
    pub all: Vec<(String, Vec<ProfileOption>)>,
}

impl Profiles {
    /// Finds the file in this directory, or in the nearest one above that has it.
    pub fn nearest(directory: &FilePath) -> Option<PathBuf> {
        let files = directory.ancestors().map(|ancestor| ancestor.join(FILE));
        files.into_iter().find(|file| file.is_file())
    }

    /// Reads the profiles. `known` lists the valid options, and `check` validates a value.
    ///
    /// # Errors
    /// If the file is invalid.
    pub fn read(
        file: &FilePath,
        known: &[&str],
        check: impl Fn(&ProfileOption) -> Result<(), String>,
    ) -> Result<Self, SuiteError> {
        let advice = "make sure that the file is readable UTF-8 text";
        let all = read_yaml_file(file, "profiles", advice, |root, problems| {
            parse_profiles(root, known, &check, problems)
        });
        Ok(Self {
            file: file.to_owned(),
            all: all?,
        })
    }

    /// Finds the options of a profile.
    ///
    /// # Errors
    /// If there is no such profile.
    pub fn find(&self, name: &str) -> Result<&[ProfileOption], SuiteError> {
        let found = self.all.iter().find(|(known, _)| known == name);
        found
            .map(|(_, settings)| settings.as_slice())
            .ok_or_else(|| {
                let known: Vec<&str> = self.all.iter().map(|(name, _)| name.as_str()).collect();
                let near = super::closest_name(name, &known);
                let near = near.map_or(String::new(), |near| format!("did you mean `{near}`? "));
                let help = format!("{near}available: {}", known.join(", "));
                let title = format!("there is no profile `{name}`");
                SuiteError::for_whole_file(&self.file.display().to_string(), title, help)
            })
    }
}

fn parse_profiles(
    root: &Json,
    known: &[&str],
    check: &impl Fn(&ProfileOption) -> Result<(), String>,
    problems: &mut SuiteProblems,
) -> Result<Vec<(String, Vec<ProfileOption>)>, SuiteProblem> {
    let example = "such as `profiles: {pr: {suite: demo, jobs: 2}}`";
    let root = expect_mapping("the file", root).map_err(|problem| problem.help(example))?;
    // Top-level keys that begin with `x-` are ignored, so that users can define YAML anchors under
    // them.
    let top: Vec<&str> = root.keys().map(String::as_str).collect();
    let is_unknown = |key: &&str| !key.starts_with("x-") && *key != "profiles";
    if let Some(key) = top.into_iter().find(is_unknown) {
        let problem = SuiteProblem::unknown_name("key", key, &["profiles"]);
        let help = "put anchors for merge keys under a key that begins with `x-`";
        let at = ValuePath::default().key(key);
        return Err(problem.help(help).at(at).marking(EntryPart::Key));
    }
    let at = ValuePath::default().key("profiles");
    let Some(given) = root.get("profiles") else {
        return Err(SuiteProblem::new("the file has no `profiles`").help(example));
    };
    let given = expect_mapping("`profiles`", given).map_err(|p| p.nested_under(&at))?;
    let mut profiles = Vec::new();
    for (name, value) in given {
        match parse_profile(name, value, known, check) {
            Ok(settings) => profiles.push((name.clone(), settings)),
            Err(problem) => problems.push(problem.nested_under(&at.key(name.as_str()))),
        }
    }
    Ok(profiles)
}

fn parse_profile(
    name: &str,
    value: &Json,
    known: &[&str],
    check: &impl Fn(&ProfileOption) -> Result<(), String>,
) -> Result<Vec<ProfileOption>, SuiteProblem> {
    let map: &Map<String, Json> = expect_mapping(&format!("the profile `{name}`"), value)?;
    reject_unknown_keys(map, known)?;
    let mut settings = Vec::new();
    for (option, value) in map {
        let at = ValuePath::default().key(option.as_str());
        let value = match value {
            // Options that are switched off are omitted.
            Json::Bool(false) | Json::Null => continue,
            Json::Bool(true) => None,
            Json::String(text) => Some(text.clone()),
            Json::Number(number) => Some(number.to_string()),
            Json::Array(_) | Json::Object(_) => {
                let title = format!("`{option}` must be text, a number, true or false");
                return Err(SuiteProblem::new(title).at(at));
            }
        };
        let setting = (option.clone(), value);
        check(&setting)
            .map_err(|title| SuiteProblem::new(title).at(at).marking(EntryPart::Entry))?;
        settings.push(setting);
    }
    Ok(settings)
}
