//! The volumes, bind mounts, `tmpfs` mounts, secrets and configs of a service.

use std::fmt;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Component, Path, PathBuf};

use serde_json::Value as Json;

use super::{is_true, parse_bytes, to_text};

/// Devices that hold no state of the host.
const HARMLESS_DEVICES: [&str; 5] = [
    "/dev/null",
    "/dev/zero",
    "/dev/full",
    "/dev/random",
    "/dev/urandom",
];

/// A mount in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceMount {
    /// What is mounted.
    pub source: MountSource,
    /// The absolute path in the container.
    pub target: PathBuf,
    /// Whether the mount is read-only.
    pub is_read_only: bool,
    /// Whether an empty source is first filled with the image's files at `target`.
    pub copies_image: bool,
}

/// What a mount shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountSource {
    /// A path of the host.
    Host(PathBuf),
    /// A named volume, and the path in it.
    Named(String, PathBuf),
    /// A volume of one container.
    Anonymous,
    /// A file system in memory.
    Tmpfs(TmpfsOptions),
    /// The host's file with a secret or config. It must exist, and is never copied.
    HostFile(PathBuf),
    /// A secret or config that is not in a file.
    Memory(MemoryFile),
}

/// The options of a `tmpfs` mount.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TmpfsOptions {
    /// Options for the file system, such as `size=1m`.
    pub parameters: Vec<String>,
    /// Whether programs in it can be executed.
    pub allows_exec: bool,
}

/// A file that exists only in the container's memory.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct MemoryFile {
    /// The content, unless it comes from `variable`.
    pub content: Option<String>,
    /// The environment variable that has the content.
    pub variable: String,
    /// The permission bits.
    pub mode: u32,
    /// The owner.
    pub uid: Option<u32>,
    /// The group.
    pub gid: Option<u32>,
}

/// Omits the content, which may be a secret.
impl fmt::Debug for MemoryFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryFile").finish_non_exhaustive()
    }
}

/// How far a container may use a path of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostAccess {
    /// Ordinary files. What the container writes stays in the run.
    Files,
    /// An interface of the kernel, which is always read-only.
    Kernel,
    /// A device such as `/dev/null`, which is passed through.
    HarmlessDevice,
    /// The host's shared memory, which is replaced by the container's own.
    SharedMemory,
    /// A socket, pipe or device through which a node could change the host. It is replaced by an
    /// empty file.
    Withheld,
}

impl HostAccess {
    /// Classifies a path of the host.
    pub fn of(path: &Path) -> Self {
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let is_special = path.metadata().map(|metadata| {
            let kind = metadata.file_type();
            kind.is_socket() || kind.is_fifo() || kind.is_block_device() || kind.is_char_device()
        });
        let is_socket_name = || path.extension().is_some_and(|it| it == "sock");
        let is_below = |roots: &[&str]| roots.iter().any(|root| path.starts_with(root));
        if is_below(&HARMLESS_DEVICES) {
            Self::HarmlessDevice
        } else if is_special.unwrap_or_else(|_| is_socket_name()) {
            Self::Withheld
        } else if path == Path::new("/dev/shm") {
            Self::SharedMemory
        } else if is_below(&["/proc", "/sys", "/dev"]) && !is_below(&["/dev/shm"]) {
            Self::Kernel
        } else {
            Self::Files
        }
    }
}

impl ServiceMount {
    /// Creates a writable mount.
    pub fn new(source: MountSource, target: impl AsRef<Path>) -> Self {
        Self {
            source,
            target: Path::new("/").join(target).components().collect(),
            is_read_only: false,
            copies_image: false,
        }
    }

    /// Describes the mount in one line.
    pub fn describe(&self) -> String {
        let source = match &self.source {
            MountSource::Host(path) => {
                let remark = match HostAccess::of(path) {
                    HostAccess::Withheld => {
                        " is replaced by an empty file, because it could change this machine"
                    }
                    HostAccess::SharedMemory => " is replaced by the container's own",
                    HostAccess::Kernel => ", never writable",
                    HostAccess::HarmlessDevice => "",
                    HostAccess::Files if !path.exists() => " is missing, so an empty directory",
                    HostAccess::Files if self.is_read_only => "",
                    HostAccess::Files => ", with changes kept in the run",
                };
                format!("{}{remark}", path.display())
            }
            MountSource::Named(name, _) => format!("volume {name}, new in each run"),
            MountSource::Anonymous => "anonymous volume".into(),
            MountSource::Tmpfs(_) => "tmpfs".into(),
            MountSource::HostFile(path) => path.display().to_string(),
            MountSource::Memory(_) => "file in memory".into(),
        };
        let access = if self.is_read_only {
            " (read-only)"
        } else {
            ""
        };
        format!("mount {}{access}: {source}", self.target.display())
    }
}

/// Reads an entry of `volumes`.
pub(super) fn read_volume(project: &Json, entry: &Json) -> Result<ServiceMount, String> {
    let (source, target) = (to_text(&entry["source"]), to_text(&entry["target"]));
    let kind = to_text(&entry["type"]);
    let source = match kind.as_str() {
        "bind" => MountSource::Host(source.into()),
        "volume" if source.is_empty() => MountSource::Anonymous,
        "volume" => read_named_volume(project, &source, &to_text(&entry["volume"]["subpath"]))?,
        "tmpfs" => {
            let mut options = TmpfsOptions::default();
            if let Some(size) = entry["tmpfs"].get("size") {
                options
                    .parameters
                    .push(format!("size={}", parse_bytes(size)?));
            }
            if let Some(mode) = entry["tmpfs"].get("mode") {
                options
                    .parameters
                    .push(format!("mode={:o}", parse_mode(mode)?));
            }
            MountSource::Tmpfs(options)
        }
        _ => {
            return Err(format!(
                "the mount at {target} has the type `{kind}`; use `bind`, `volume` or `tmpfs`"
            ));
        }
    };
    let options = &entry["volume"];
    let mount = ServiceMount {
        is_read_only: is_true(&entry["read_only"]),
        copies_image: kind == "volume" && !is_true(&options["nocopy"]),
        ..ServiceMount::new(source, &target)
    };
    match mount.target.parent() {
        Some(_) => Ok(mount),
        None => Err("a mount needs a target other than /".into()),
    }
}

/// An external volume, or one of another driver, is new in each run like any other: a run must
/// neither depend on the data of earlier runs nor change the user's.
fn read_named_volume(project: &Json, name: &str, subpath: &str) -> Result<MountSource, String> {
    let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    if !Path::new(subpath).components().all(is_inside) {
        return Err(format!(
            "the subpath `{subpath}` leaves the volume `{name}`"
        ));
    }
    if Path::new(name).file_name().is_none_or(|file| file != name) {
        return Err(format!("`{name}` is not a valid name of a volume"));
    }
    let driver = &project["volumes"][name]["driver_opts"];
    let (options, device) = (to_text(&driver["o"]), to_text(&driver["device"]));
    if options.split(',').any(|it| matches!(it, "bind" | "rbind")) {
        return match Path::new(&device).is_absolute() {
            true => Ok(MountSource::Host(Path::new(&device).join(subpath))),
            false => Err(format!(
                "the device of the volume `{name}` must be an absolute path"
            )),
        };
    }
    // Docker keeps a shared tmpfs while any container uses it, which an ordinary volume
    // approximates better than one tmpfs for each container.
    if driver["type"] == "tmpfs" && count_containers(project, name) == 1 {
        let (options, _) = parse_tmpfs_options(&format!("exec,{options}"))?;
        return Ok(MountSource::Tmpfs(options));
    }
    Ok(MountSource::Named(name.to_owned(), subpath.into()))
}

/// The number of containers that mount a named volume.
fn count_containers(project: &Json, volume: &str) -> u64 {
    let services = project["services"].as_object().into_iter().flatten();
    let count = |(_, service): (&String, &Json)| {
        let mounts = service["volumes"].as_array().into_iter().flatten();
        let mounts = mounts.filter(|mount| mount["source"] == volume).count() as u64;
        let replicas = service["deploy"]["replicas"].as_u64();
        mounts.saturating_mul(replicas.or(service["scale"].as_u64()).unwrap_or(1))
    };
    services.map(count).fold(0, u64::saturating_add)
}

/// Reads an entry of `tmpfs`, such as `/run:size=1m,exec`.
pub(super) fn read_tmpfs(entry: &Json) -> Result<ServiceMount, String> {
    let entry = to_text(entry);
    let (target, options) = entry.split_once(':').unwrap_or((&entry, ""));
    let (options, is_read_only) = parse_tmpfs_options(options)?;
    Ok(ServiceMount {
        is_read_only,
        ..ServiceMount::new(MountSource::Tmpfs(options), target)
    })
}

/// Also returns whether the mount is read-only.
fn parse_tmpfs_options(text: &str) -> Result<(TmpfsOptions, bool), String> {
    let (mut options, mut is_read_only) = (TmpfsOptions::default(), false);
    for option in text.split(',') {
        match option.split_once('=').map_or(option, |(name, _)| name) {
            "size" | "mode" | "uid" | "gid" | "nr_inodes" | "nr_blocks" => {
                options.parameters.push(option.to_owned());
            }
            "exec" | "noexec" => options.allows_exec = option == "exec",
            "ro" | "rw" => is_read_only = option == "ro",
            "" | "defaults" | "suid" | "nosuid" | "dev" | "nodev" | "atime" | "noatime"
            | "nodiratime" | "relatime" | "strictatime" | "sync" | "async" => {}
            _ => return Err(format!("the tmpfs option `{option}` is not supported")),
        }
    }
    Ok((options, is_read_only))
}

/// A mode is a number, or a string of octal digits.
fn parse_mode(mode: &Json) -> Result<u32, String> {
    let parsed = match mode {
        Json::String(text) => u32::from_str_radix(text.trim_start_matches("0o"), 8).ok(),
        number => number.as_u64().and_then(|it| u32::try_from(it).ok()),
    };
    let parsed = parsed.map(|mode| mode & 0o7777);
    parsed.ok_or_else(|| format!("{mode} is not a mode such as 0440"))
}

/// Reads an entry of `secrets` or `configs`, whichever `key` names.
pub(super) fn read_file_reference(
    project: &Json,
    key: &str,
    entry: &Json,
) -> Result<ServiceMount, String> {
    let name = to_text(entry.get("source").unwrap_or(entry));
    let directory = Path::new(if key == "secrets" {
        "/run/secrets"
    } else {
        "/"
    });
    let target = directory.join(entry["target"].as_str().unwrap_or(&name));
    let definition = &project[key][&name];
    let content = definition["content"].as_str().map(str::to_owned);
    let variable = to_text(&definition["environment"]);
    // Compose binds a file as it is, and ignores `mode`, `uid` and `gid` for it.
    if let Some(file) = definition["file"].as_str() {
        return Ok(ServiceMount {
            is_read_only: true,
            ..ServiceMount::new(MountSource::HostFile(file.into()), target)
        });
    }
    if content.is_none() && variable.is_empty() {
        return Err(format!(
            "`{name}` is external or undefined; give it a `file` or an `environment`"
        ));
    }
    let parse_id = |key: &str| {
        let id = entry
            .get(key)
            .map(|id| to_text(id).parse::<u32>())
            .transpose();
        id.map_err(|_| format!("the `{key}` of `{name}` is not a number"))
    };
    let file = MemoryFile {
        content,
        variable,
        mode: entry.get("mode").map_or(Ok(0o444), parse_mode)?,
        uid: parse_id("uid")?,
        gid: parse_id("gid")?,
    };
    Ok(ServiceMount::new(MountSource::Memory(file), target))
}

/// Reads the service from an entry of `volumes_from`. Current Compose ignores a suffix `:ro`, so a
/// project may rely on writing.
pub(super) fn read_volumes_from(project: &Json, entry: &Json) -> Result<String, String> {
    let entry = to_text(entry);
    let reference = entry.strip_prefix("service:").unwrap_or(&entry);
    let (name, _mode) = reference.split_once(':').unwrap_or((reference, ""));
    match project["services"].get(name) {
        Some(_) => Ok(name.to_owned()),
        None => Err(format!(
            "`{entry}` is not a service of the project; use a named volume"
        )),
    }
}
