//! An old and a new version of a system, between which the fault `upgrade` switches nodes.

use std::path::Path;

use anyhow::anyhow;
use serde_json::Value as Json;
use tribunal_targets::custom::command::template::with_version;

use super::error::SuiteProblem;
use super::plan::{Plan, SystemVersions};

impl SystemVersions {
    /// Makes paths absolute, since nodes have other working directories.
    fn make_absolute(&mut self) {
        for version in [&mut self.old, &mut self.new] {
            let path = Path::new(version.as_str()).canonicalize();
            if let Some(path) = path.ok().filter(|_| version.contains('/')) {
                *version = path.display().to_string();
            }
        }
    }
}

impl Plan {
    /// Configures the target to start the old version.
    ///
    /// # Errors
    /// If the run has `versions` but the target ignores them, or if the target needs them but the
    /// run has none.
    pub(super) fn configure_old_version(&mut self) -> Result<(), SuiteProblem> {
        // The version is passed to a target either through its option for the path of the
        // executable, or through `{{version}}` in its options.
        let binary_option = self.binary_option();
        let uses_variable = with_version(&self.target.options.to_string(), "").is_some();
        let Some(versions) = &mut self.versions else {
            if uses_variable {
                let title = "`{{version}}` has no value, since the run has no `versions`";
                let help = "write `versions: {old: ./server-1, new: ./server-2}` in the run";
                return Err(SuiteProblem::new(title).help(help));
            }
            return Ok(());
        };
        if binary_option.is_none() && !uses_variable {
            let title = "the target starts the same program with both versions";
            let help = "write `{{version}}` into its `command`, where the version belongs";
            return Err(SuiteProblem::new(title).help(help));
        }
        versions.make_absolute();
        if let Some(option) = binary_option {
            self.target.options[option] = versions.old.as_str().into();
        }
        Ok(())
    }

    /// For the old and then the new version, the pair of its name in the suite and the version string that
    /// the system reports. Returns `None` if the run has no `versions`, and fails if one is not installed.
    pub(crate) fn reported_versions(&self) -> anyhow::Result<Option<[(String, String); 2]>> {
        let Some(SystemVersions { old, new }) = &self.versions else {
            return Ok(None);
        };
        Ok(Some([
            (old.clone(), self.query_version(old)?),
            (new.clone(), self.query_version(new)?),
        ]))
    }

    /// The version string that this version of the system reports, or else `version` itself.
    fn query_version(&self, version: &str) -> anyhow::Result<String> {
        let Some(target) = self.find_target() else {
            return Ok(version.to_owned());
        };
        let reported = target
            .with_options(&self.options_for_version(version))
            .installed()
            .map_err(|reason| anyhow!("{version}: {reason}"))?;
        Ok(reported.unwrap_or_else(|| version.to_owned()))
    }

    /// The container images that nodes run in, for both versions.
    pub(crate) fn container_images(&self) -> Vec<String> {
        let Some(target) = self.find_target() else {
            return Vec::new();
        };
        let Some(SystemVersions { old, new }) = &self.versions else {
            return target.with_options(&self.target.options).images();
        };
        [old, new]
            .into_iter()
            .flat_map(|version| {
                target
                    .with_options(&self.options_for_version(version))
                    .images()
            })
            .collect()
    }

    /// The name of the target's option for the path of its program, if it has one.
    fn binary_option(&self) -> Option<&'static str> {
        self.find_target()?.facts().binary
    }

    /// The program that the plan names in place of the installed one.
    pub(crate) fn program(&self) -> Option<&str> {
        let option = self.binary_option()?;
        self.target.options[option].as_str()
    }

    /// Replaces the installed program of the target. Returns `false` if it has no option for that.
    pub(crate) fn set_program(&mut self, path: &Path) -> bool {
        let Some(option) = self.binary_option() else {
            return false;
        };
        self.target.options[option] = path.to_string_lossy().into();
        true
    }

    /// The target's options for nodes of one version.
    fn options_for_version(&self, version: &str) -> Json {
        let mut options = self.target.options.clone();
        match self.binary_option() {
            Some(option) => options[option] = version.into(),
            None => substitute_version(&mut options, version),
        }
        options
    }
}

/// Replaces `{{version}}` in all strings.
fn substitute_version(value: &mut Json, version: &str) {
    match value {
        Json::String(text) => {
            if let Some(filled) = with_version(text, version) {
                *text = filled;
            }
        }
        Json::Array(items) => items
            .iter_mut()
            .for_each(|item| substitute_version(item, version)),
        Json::Object(fields) => fields
            .values_mut()
            .for_each(|value| substitute_version(value, version)),
        _ => {}
    }
}
