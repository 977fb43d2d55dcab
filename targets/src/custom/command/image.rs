//! Container images, which come from a container engine (Docker or Podman) or from a directory with
//! an unpacked image.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use serde::Deserialize;

use crate::target::{lock_mutex, program};

/// The supported engines. They accept the same commands.
const ENGINES: [&str; 2] = ["docker", "podman"];
/// A shell script that writes an image's files as a tar archive. The export needs a temporary
/// container, which the script removes even if Tribunal is killed meanwhile.
const EXPORT_SCRIPT: &str = r#"made=$("$0" create "$1" /) || exit
"$0" export "$made"; ended=$?
"$0" rm --force --volumes "$made" >/dev/null; exit "$ended""#;

/// The `Config` object of each image that an engine has, by the image's name.
static INSPECTED: Mutex<BTreeMap<String, Arc<serde_json::Value>>> = Mutex::new(BTreeMap::new());

/// A container image and its metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// The digest of the image's content, or the path of the directory if the image is an unpacked
    /// directory.
    pub id: String,
    /// The container engine that stores the image; `None` if the image is an unpacked directory.
    pub engine: Option<&'static str>,
    /// How containers of the image start.
    pub config: ImageConfig,
}

/// How containers of an image start. The fields are those of `docker image inspect`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[allow(
    missing_docs,
    reason = "the fields need no docs: they are those of `docker image inspect`"
)]
pub struct ImageConfig {
    pub env: Option<Vec<String>>,
    pub entrypoint: Option<Vec<String>>,
    pub cmd: Option<Vec<String>>,
    pub user: String,
    pub working_dir: String,
    pub volumes: Option<BTreeMap<String, serde_json::Value>>,
    pub exposed_ports: Option<BTreeMap<String, serde_json::Value>>,
    pub healthcheck: Option<ImageHealthcheck>,
}

/// The command that shows whether a container is ready.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageHealthcheck {
    /// The health check's command line, whose first element is `CMD`, `CMD-SHELL` or `NONE`.
    pub test: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InspectedImage {
    id: String,
    #[serde(default)]
    config: serde_json::Value,
}

impl Image {
    /// Finds an image in an engine on this machine. The result is cached.
    ///
    /// # Errors
    /// No engine has the image. The message says how to get it.
    pub fn find(name: &str) -> Result<Arc<Self>, String> {
        type Answer = Result<Arc<Image>, String>;
        static CACHE: Mutex<BTreeMap<String, Answer>> = Mutex::new(BTreeMap::new());
        if let Some(cached) = lock_mutex(&CACHE).get(name) {
            return cached.clone();
        }
        let image = Self::inspect_image(name).map(Arc::new);
        lock_mutex(&CACHE).insert(name.to_owned(), image.clone());
        image
    }

    /// The whole `Config` object from `docker image inspect`; `None` if no engine has the image.
    pub(crate) fn inspected(name: &str) -> Option<Arc<serde_json::Value>> {
        Self::find(name).ok()?;
        lock_mutex(&INSPECTED).get(name).cloned()
    }

    fn inspect_image(name: &str) -> Result<Self, String> {
        // A path names a directory with an unpacked image, which needs no engine.
        if name.starts_with(['/', '.']) {
            return match Path::new(name).is_dir() {
                true => Ok(Self {
                    id: name.to_owned(),
                    ..Self::default()
                }),
                false => Err(format!(
                    "{name} is not a directory; give an image name, or the path of an unpacked image"
                )),
            };
        }
        let mut reasons = Vec::new();
        for engine in ENGINES {
            let Ok(path) = program::find(engine) else {
                continue;
            };
            let mut inspect = Command::new(path);
            inspect.args(["image", "inspect", "--", name]);
            let output = program::run_with_timeout(inspect.into())?;
            if !output.status.success() {
                let text = output.combined_text();
                let line = text.lines().rfind(|line| !line.trim().is_empty());
                reasons.push(format!("{engine}: {}", line.unwrap_or("no output")));
                continue;
            }
            // Warnings may surround the JSON array.
            let start = output.stdout.find('[').unwrap_or(0);
            let mut images = serde_json::Deserializer::from_str(&output.stdout[start..])
                .into_iter::<Vec<InspectedImage>>();
            let first = images
                .next()
                .and_then(Result::ok)
                .and_then(|images| images.into_iter().next());
            let unreadable =
                || format!("cannot parse the output of `{engine} image inspect {name}`");
            let InspectedImage { id, config: raw } = first.ok_or_else(unreadable)?;
            let config = Option::<ImageConfig>::deserialize(&raw).map_err(|_| unreadable())?;
            lock_mutex(&INSPECTED).insert(name.to_owned(), Arc::new(raw));
            return Ok(Self {
                id: id.trim_start_matches("sha256:").to_owned(),
                engine: Some(engine),
                config: config.unwrap_or_default(),
            });
        }
        let reason = match reasons.is_empty() {
            true => "neither docker nor podman is installed".to_owned(),
            false => reasons.join("; "),
        };
        Err(format!(
            "there is no image `{name}` ({reason}); get it with `docker pull {name}` or `docker compose \
             build`"
        ))
    }

    /// The name and version of the first engine that responds on this machine.
    ///
    /// # Errors
    /// No engine is installed, or none responds.
    pub fn engine() -> Result<String, String> {
        let mut reasons = Vec::new();
        for engine in ENGINES {
            let mut version = match program::find(engine) {
                Ok(path) => Command::new(path),
                Err(_) => continue,
            };
            version.args(["version", "--format", "{{.Server.Version}}"]);
            let output = program::run_with_timeout(version.into())?;
            let text = output.combined_text();
            let line = text.lines().rfind(|line| !line.trim().is_empty());
            let line = line.unwrap_or("no output");
            match output.status.success() {
                true => return Ok(format!("{engine} {line}")),
                false => reasons.push(format!("{engine}: {line}")),
            }
        }
        Err(match reasons.is_empty() {
            true => "neither docker nor podman is installed".to_owned(),
            false => reasons.join("; "),
        })
    }

    /// Extracts the image's files into an empty directory.
    ///
    /// # Errors
    /// The engine or `tar` failed.
    pub fn unpack(&self, into: &Path) -> Result<(), String> {
        let engine = self
            .engine
            .ok_or("the image is a directory, and is already unpacked")?;
        let failed = |e: std::io::Error| format!("cannot unpack the image {}: {e}", self.id);
        let mut export = Command::new("sh")
            .args(["-c", EXPORT_SCRIPT, engine, &self.id])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(failed)?;
        let archive = export
            .stdout
            .take()
            .ok_or("cannot read the container engine's output")?;
        // Do not extract device files: each container gets its own `/dev`, and only root could
        // create them here.
        let tar = Command::new("tar")
            .args(["--extract", "--preserve-permissions", "--numeric-owner"])
            .args(["--anchored", "--exclude=dev/*", "--exclude=./dev/*"])
            .arg("--directory")
            .arg(into)
            .stdin(archive)
            .output()
            .map_err(failed)?;
        let exported = export.wait().map_err(failed)?;
        match exported.success() && tar.status.success() {
            true => Ok(()),
            false => Err(format!(
                "the image {} cannot be unpacked: {}",
                self.id,
                String::from_utf8_lossy(&tar.stderr).trim()
            )),
        }
    }

    /// Returns `name` followed by the image's abbreviated digest, for display in reports.
    pub(super) fn display_name(&self, name: &str) -> String {
        match self.engine {
            Some(_) => format!("{name} ({})", self.id.get(..12).unwrap_or(&self.id)),
            None => name.to_owned(),
        }
    }

    /// The exposed TCP port, if there is exactly one.
    pub(super) fn single_exposed_port(&self) -> Option<u16> {
        let ports = self.config.exposed_ports.as_ref()?;
        let mut ports = ports
            .keys()
            .filter_map(|port| port.strip_suffix("/tcp")?.parse().ok());
        let first = ports.next();
        first.filter(|_| ports.next().is_none())
    }

    /// The command of the image's health check.
    pub(super) fn health_command(&self) -> Option<Vec<String>> {
        healthcheck(&self.config.healthcheck.as_ref()?.test)
    }
}

/// Converts a health check (`CMD …` or `CMD-SHELL …`) to a command line; `None` if it is disabled
/// or empty.
pub fn healthcheck(test: &[String]) -> Option<Vec<String>> {
    let (first, rest) = test.split_first()?;
    match (first.as_str(), rest) {
        ("NONE", _) | (_, []) => None,
        ("CMD-SHELL", _) => Some(shell(&rest.join(" "))),
        _ => Some(rest.to_vec()),
    }
}

/// Wraps a command line in `/bin/sh -c`, as engines do.
pub fn shell(line: &str) -> Vec<String> {
    ["/bin/sh", "-c", line].map(str::to_owned).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inspect_output_is_parsed_and_a_single_port_is_found() {
        let output = r#"{"Id": "sha256:0a1b", "Config": {"Env": ["PATH=/bin"], "Cmd": null, "User": "",
            "ExposedPorts": {"6379/tcp": {}, "6379/udp": {}}, "WorkingDir": "/data",
            "Healthcheck": {"Test": ["CMD-SHELL", "ping || exit 1"]}}}"#;
        let InspectedImage { id, config } = serde_json::from_str(output).unwrap();
        let image = Image {
            id,
            config: serde_json::from_value(config).unwrap(),
            ..Image::default()
        };
        assert_eq!(image.single_exposed_port(), Some(6379));
        assert_eq!(image.health_command(), Some(shell("ping || exit 1")));
        assert_eq!(healthcheck(&["NONE".into()]), None);
    }

    #[test]
    fn a_missing_image_is_reported_with_advice() {
        let reason = Image::find("no-such-image-anywhere:1").unwrap_err();
        assert!(
            reason.contains("docker pull no-such-image-anywhere:1"),
            "{reason}"
        );
        assert!(Image::find("/no/such").unwrap_err().contains("directory"));
    }
}
