//! Decides where the volumes and bind mounts of a run's containers are stored.
//!
//! What only one node uses is in that node's data directory, where disk faults reach it. What
//! several nodes use is in the run's directory: the disk of one node could not fail without the
//! others noticing. A path of the host that any node may write is replaced, for all nodes, by a copy
//! or by an overlay.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, ensure};
use tribunal_nemesis::faults::disk::files::HOST_COPIES;
use tribunal_results::NodeId;
use tribunal_targets::custom::command::groups::group_of;
use tribunal_targets::node::service::Service;
use tribunal_targets::node::service::process::{
    HostAccess, MemoryFile, MountSource, ServiceMount, TmpfsOptions,
};
use tribunal_targets::{Container, NodeSpec, System};

use super::files::{canonical, copy_from_host, fill_if_empty, find_copy_obstacle, join_below};
use super::root::{MountContent, PlannedMount};
use crate::cluster::overlay::{Overlay, mount_in_new_namespace, remove_work_dirs};
use crate::program::lock;

/// The directories in the run for shared volumes, and for shared copies and overlays.
const SHARED_VOLUMES: &str = "volumes";
const SHARED_BINDS: &str = "binds";

/// The storage of all containers of a run.
pub(in crate::cluster) struct RunStorage {
    run: PathBuf,
    nodes: Vec<ContainerNode>,
    /// Made when the first container starts. The lock also keeps two containers from filling the
    /// same volume at once.
    layout: Mutex<Option<StorageLayout>>,
}

struct ContainerNode {
    spec: NodeSpec,
    service: Arc<Service>,
    container: Container,
}

/// Files that outlive a container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StoreKey {
    /// A named volume of the project.
    Named(String),
    /// A volume that belongs to one node.
    OfNode(NodeId, String),
    /// A writable path of the host that is not inside another one.
    Host(PathBuf),
}

/// Where a store is kept: at `path` below `base`. A node may be able to plant symbolic links below
/// `base`, but not to replace it.
struct StoreLocation {
    base: PathBuf,
    path: PathBuf,
    is_overlay: bool,
    /// Why disk faults do not reach the store, if they do not.
    fault_obstacle: Option<&'static str>,
}

struct StorageLayout {
    /// The writable paths of the host that are not inside another one.
    writable_roots: Vec<PathBuf>,
    stores: BTreeMap<StoreKey, StoreLocation>,
    overlays: Vec<Overlay>,
    namespace: Option<Arc<File>>,
}

/// A mount, and the node that declares it. That is another node for `volumes_from`.
type DeclaredMount<'a> = (&'a ContainerNode, ServiceMount);

/// The mounts of one container.
#[derive(Default)]
pub(super) struct NodeMounts {
    pub(super) mounts: Vec<PlannedMount>,
    /// The mount namespace that has the run's overlays.
    pub(super) namespace: Option<Arc<File>>,
    /// The host's paths that the container does not get.
    pub(super) withheld: Vec<String>,
    /// The writable mounts that disk faults do not reach, with the reason.
    pub(super) beyond_faults: Vec<String>,
}

impl RunStorage {
    /// Collects the mounts of all nodes, before any is started.
    pub(in crate::cluster) fn new(
        run: &Path,
        target: &dyn System,
        specs: &[NodeSpec],
        version: Option<&str>,
    ) -> std::io::Result<Self> {
        let mut nodes = Vec::new();
        for spec in specs {
            let mut spec = spec.clone();
            // The target gets the same absolute path as when the node is started. Only the path
            // that is stored has its symbolic links resolved.
            spec.data = std::path::absolute(&spec.data)?;
            let launch = match version {
                Some(version) => target.launch_as(&spec, version),
                None => target.launch(&spec),
            };
            spec.data = canonical(&spec.data)?;
            if let Some(container) = launch.container {
                nodes.push(ContainerNode {
                    service: target.service(&spec.id),
                    spec,
                    container,
                });
            }
        }
        Ok(Self {
            run: canonical(run)?,
            nodes,
            layout: Mutex::default(),
        })
    }

    /// Creates the sources of a container's mounts. `image` is the directory of its image.
    pub(super) fn prepare_mounts(
        &self,
        id: &NodeId,
        container: &Container,
        image: &Path,
    ) -> anyhow::Result<NodeMounts> {
        let node = self.nodes.iter().find(|node| node.spec.id == *id);
        let node = node.context("the node had no container when the run began")?;
        let mut guard = lock(&self.layout);
        let layout = match &mut *guard {
            Some(layout) => layout,
            empty => empty.insert(self.plan_layout()?),
        };
        let mut prepared = NodeMounts {
            namespace: layout.namespace.clone(),
            ..NodeMounts::default()
        };
        let declared = self.list_mounts(node, container, 0)?;
        for (declarer, mount) in add_nested_roots(declared, &layout.writable_roots) {
            let content = match self.find_store(declarer, &mount, &layout.writable_roots) {
                Some((key, inside)) => {
                    // The image of another version may declare a volume that the layout lacks.
                    let location = layout.stores.entry(key.clone());
                    let location = location.or_insert_with(|| self.locate_volume(&key, Some(node)));
                    if let (Some(reason), false) = (location.fault_obstacle, mount.is_read_only) {
                        let line = format!("{} ({reason})", mount.target.display());
                        prepared.beyond_faults.push(line);
                    }
                    let base = self.create_store(&key, location);
                    let base = base.with_context(|| format!("cannot {}", mount.describe()))?;
                    if mount.copies_image && !location.is_overlay {
                        let volume = join_below(&base, &inside)?;
                        if !volume.exists() {
                            fs::create_dir_all(&volume)?;
                        }
                        fill_if_empty(&volume, &join_below(image, &mount.target)?)?;
                    }
                    MountContent::Private(base, inside)
                }
                None => self.prepare_unstored(&mount, image, &mut prepared)?,
            };
            prepared.mounts.push(PlannedMount {
                content,
                target: mount.target,
                is_read_only: mount.is_read_only,
            });
        }
        Ok(prepared)
    }

    /// The mounts of a node. At the same path, the suite's mount wins over the service's, and that
    /// over one from `volumes_from`. The host's paths are canonical.
    fn list_mounts<'a>(
        &'a self,
        node: &'a ContainerNode,
        container: &Container,
        depth: usize,
    ) -> anyhow::Result<Vec<DeclaredMount<'a>>> {
        ensure!(depth <= self.nodes.len(), "`volumes_from` has a cycle");
        let mut mounts = BTreeMap::new();
        for mount in &container.mounts {
            let source = MountSource::Host(mount.source.clone());
            let mount = ServiceMount {
                is_read_only: mount.read_only,
                copies_image: mount.is_volume,
                ..ServiceMount::new(source, &mount.path)
            };
            mounts.insert(mount.target.clone(), (node, mount));
        }
        for mount in &node.service.process.mounts {
            let entry = mounts.entry(mount.target.clone());
            entry.or_insert_with(|| (node, mount.clone()));
        }
        for (_, mount) in mounts.values_mut() {
            if let MountSource::Host(path) | MountSource::HostFile(path) = &mut mount.source {
                *path = canonical(path)?;
            }
        }
        for service in &node.service.process.volumes_from {
            let mut lenders = self.nodes.iter();
            let lender = lenders.find(|it| group_of(&it.spec.id) == Some(service));
            let lender = lender.with_context(|| format!("the service {service} has no node"))?;
            for (declarer, mount) in self.list_mounts(lender, &lender.container, depth + 1)? {
                // A volume that only the image declares yields to an inherited one.
                let is_declared = |(_, own): &DeclaredMount<'_>| {
                    !matches!(&own.source, MountSource::Host(path)
                        if *path == node.spec.data.join(anonymous_name(&own.target)))
                };
                let is_inherited =
                    !matches!(mount.source, MountSource::Tmpfs(_) | MountSource::Memory(_));
                if is_inherited && !mounts.get(&mount.target).is_some_and(is_declared) {
                    mounts.insert(mount.target.clone(), (declarer, mount));
                }
            }
        }
        Ok(mounts.into_values().collect())
    }

    /// The store that a mount shows, and the path in that store.
    fn find_store(
        &self,
        declarer: &ContainerNode,
        mount: &ServiceMount,
        writable_roots: &[PathBuf],
    ) -> Option<(StoreKey, PathBuf)> {
        let of_node = |name| Some((StoreKey::OfNode(declarer.spec.id.clone(), name), "".into()));
        match &mount.source {
            MountSource::Named(name, path) => Some((StoreKey::Named(name.clone()), path.clone())),
            MountSource::Anonymous => of_node(anonymous_name(&mount.target)),
            MountSource::Host(path)
                if mount.copies_image && path.parent() == Some(&declarer.spec.data) =>
            {
                of_node(path.file_name()?.to_string_lossy().into_owned())
            }
            MountSource::Host(path) if self.is_users_file(path) => {
                let root = writable_roots.iter().find(|root| path.starts_with(root))?;
                let inside = path.strip_prefix(root).ok()?;
                Some((StoreKey::Host(root.clone()), inside.to_owned()))
            }
            _ => None,
        }
    }

    fn is_users_file(&self, path: &Path) -> bool {
        !path.starts_with(&self.run) && HostAccess::of(path) == HostAccess::Files
    }

    fn plan_layout(&self) -> anyhow::Result<StorageLayout> {
        let mut all = Vec::new();
        for node in &self.nodes {
            all.push((node, self.list_mounts(node, &node.container, 0)?));
        }
        let (mut writable, mut secrets) = (BTreeSet::new(), Vec::new());
        for (_, mount) in all.iter().flat_map(|(_, mounts)| mounts) {
            match &mount.source {
                MountSource::Host(path) if !mount.is_read_only && self.is_users_file(path) => {
                    writable.insert(path.clone());
                }
                MountSource::HostFile(path) => secrets.push(path.clone()),
                _ => {}
            }
        }
        let is_root = |path: &&PathBuf| !path.ancestors().skip(1).any(|it| writable.contains(it));
        let writable_roots: Vec<PathBuf> = writable.iter().filter(is_root).cloned().collect();
        let mut users: BTreeMap<StoreKey, Vec<&ContainerNode>> = BTreeMap::new();
        for (node, mounts) in all {
            for (declarer, mount) in add_nested_roots(mounts, &writable_roots) {
                if let Some((key, _)) = self.find_store(declarer, &mount, &writable_roots) {
                    users.entry(key).or_default().push(node);
                }
            }
        }
        let (mut stores, mut overlays) = (BTreeMap::new(), Vec::new());
        for (index, (key, users)) in users.iter().enumerate() {
            let mut location = self.locate_volume(key, find_sole_user(users));
            if let StoreKey::Host(source) = key {
                let name = source.file_name().unwrap_or_default().to_string_lossy();
                let name = format!("{index}-{name}");
                location.path.push(&name);
                let obstacle = || find_copy_obstacle(source, &self.run, &secrets);
                if let Some(reason) = source.exists().then(obstacle).flatten() {
                    // An overlay needs a directory, so a file is taken from one on its parent.
                    let parent = source.parent().filter(|_| !source.is_dir());
                    let lower = parent.unwrap_or(source.as_path());
                    let overlay = Overlay {
                        lower: lower.to_owned(),
                        dir: self.run.join(SHARED_BINDS).join(name),
                    };
                    location = StoreLocation {
                        base: overlay.merged(),
                        path: source.strip_prefix(lower)?.to_owned(),
                        is_overlay: true,
                        fault_obstacle: Some(reason),
                    };
                    overlays.push(overlay);
                }
            }
            // Node names and volume names are chosen independently, and so may coincide.
            let is_taken =
                |it: &StoreLocation| it.base == location.base && it.path == location.path;
            if stores.values().any(is_taken) {
                location.path.as_mut_os_string().push(format!("~{index}"));
            }
            stores.insert(key.clone(), location);
        }
        let namespace = match overlays.is_empty() {
            true => None,
            false => Some(Arc::new(mount_in_new_namespace(&overlays, &self.run)?)),
        };
        Ok(StorageLayout {
            writable_roots,
            stores,
            overlays,
            namespace,
        })
    }

    /// Where a volume is kept. For a path of the host, this is the directory of all copies.
    fn locate_volume(&self, key: &StoreKey, sole_user: Option<&ContainerNode>) -> StoreLocation {
        let path: PathBuf = match (key, sole_user) {
            (StoreKey::Named(name) | StoreKey::OfNode(_, name), Some(_)) => name.into(),
            (StoreKey::Host(_), Some(_)) => HOST_COPIES.into(),
            (StoreKey::Named(name), None) => Path::new(SHARED_VOLUMES).join(name),
            (StoreKey::OfNode(node, name), None) => {
                Path::new(SHARED_VOLUMES).join(format!("{node}-{name}"))
            }
            (StoreKey::Host(_), None) => SHARED_BINDS.into(),
        };
        StoreLocation {
            base: sole_user.map_or(&self.run, |node| &node.spec.data).clone(),
            path,
            is_overlay: false,
            fault_obstacle: sole_user.is_none().then_some("several nodes share it"),
        }
    }

    /// Creates a store unless it exists, and returns its path. A fault may have wiped it.
    fn create_store(&self, key: &StoreKey, location: &StoreLocation) -> anyhow::Result<PathBuf> {
        let path = join_below(&location.base, &location.path)?;
        if location.is_overlay || path.exists() {
            return Ok(path);
        }
        fs::create_dir_all(path.parent().unwrap_or(&location.base))?;
        match key {
            StoreKey::Host(source) if source.exists() => copy_from_host(source, &path, &self.run)?,
            _ => {
                fs::create_dir(&path)?;
                fs::set_permissions(&path, Permissions::from_mode(0o755))?;
            }
        }
        Ok(path)
    }

    /// Prepares a mount that has no store.
    fn prepare_unstored(
        &self,
        mount: &ServiceMount,
        image: &Path,
        prepared: &mut NodeMounts,
    ) -> anyhow::Result<MountContent> {
        let path = match &mount.source {
            MountSource::Tmpfs(options) => return Ok(MountContent::Tmpfs(options.clone())),
            MountSource::Memory(file) => return Ok(MountContent::Memory(with_content(file)?)),
            MountSource::HostFile(path) => {
                ensure!(path.exists(), "{} does not exist", path.display());
                path
            }
            MountSource::Host(path) => path,
            MountSource::Named(..) | MountSource::Anonymous => {
                anyhow::bail!("a volume has no store")
            }
        };
        if let Ok(inside) = path.strip_prefix(&self.run) {
            if !path.exists() {
                fs::create_dir_all(path)?;
            }
            if mount.copies_image {
                fill_if_empty(path, &join_below(image, &mount.target)?)?;
            }
            return Ok(MountContent::Private(self.run.clone(), inside.to_owned()));
        }
        let tmpfs = |mode: &str| TmpfsOptions {
            parameters: vec![format!("mode={mode}")],
            allows_exec: true,
        };
        Ok(match HostAccess::of(path) {
            HostAccess::Withheld => {
                prepared.withheld.push(path.display().to_string());
                MountContent::Memory(MemoryFile::default())
            }
            HostAccess::HarmlessDevice => MountContent::Device(path.clone()),
            HostAccess::SharedMemory => MountContent::Tmpfs(tmpfs("1777")),
            _ if !path.exists() => MountContent::Tmpfs(tmpfs("755")),
            HostAccess::Files | HostAccess::Kernel => {
                MountContent::Host(path.clone(), list_sockets_below(path))
            }
        })
    }
}

impl Drop for RunStorage {
    fn drop(&mut self) {
        if let Some(layout) = lock(&self.layout).take() {
            drop(layout.namespace);
            for overlay in layout.overlays {
                remove_work_dirs(&overlay.dir);
            }
        }
    }
}

/// The name of the anonymous volume at a mount point.
fn anonymous_name(target: &Path) -> String {
    target.to_string_lossy().trim_matches('/').replace('/', "-")
}

/// The one node that uses a store while faults happen. Services that have completed before that node
/// starts do not count: they can use the files beneath its disk layer.
fn find_sole_user<'a>(users: &[&'a ContainerNode]) -> Option<&'a ContainerNode> {
    users.iter().copied().find(|user| {
        let completed = &user.service.process.completed_before;
        users.iter().all(|other| {
            let other = &other.spec.id;
            *other == user.spec.id || group_of(other).is_some_and(|it| completed.contains(it))
        })
    })
}

/// A read-only mount of a directory must show what other mounts write below it. Adds a read-only
/// mount for each such writable path, unless another mount covers that place.
fn add_nested_roots<'a>(
    mut mounts: Vec<DeclaredMount<'a>>,
    writable_roots: &[PathBuf],
) -> Vec<DeclaredMount<'a>> {
    let mut nested = Vec::new();
    for (declarer, outer) in &mounts {
        let MountSource::Host(source) = &outer.source else {
            continue;
        };
        for root in writable_roots.iter().filter(|root| *root != source) {
            let Ok(inside) = root.strip_prefix(source) else {
                continue;
            };
            let target = outer.target.join(inside);
            let is_covered = mounts.iter().any(|(_, other)| {
                target.starts_with(&other.target) && !outer.target.starts_with(&other.target)
            });
            if !is_covered {
                let mount = ServiceMount {
                    is_read_only: true,
                    ..ServiceMount::new(MountSource::Host(root.clone()), target)
                };
                nested.push((*declarer, mount));
            }
        }
    }
    mounts.extend(nested);
    mounts
}

fn with_content(file: &MemoryFile) -> anyhow::Result<MemoryFile> {
    let content = file.content.clone();
    let content = content.or_else(|| std::env::var(&file.variable).ok());
    ensure!(
        content.is_some(),
        "a secret or config needs the environment variable {}, which is not set",
        file.variable
    );
    Ok(MemoryFile {
        content,
        ..file.clone()
    })
}

/// The host's sockets in a directory, relative to it. A read-only mount does not prevent connecting
/// to them. The kernel's table is much cheaper to read than a large tree; it is that of process 1,
/// because this process has left the host's network.
fn list_sockets_below(directory: &Path) -> BTreeSet<PathBuf> {
    let table = fs::read("/proc/1/net/unix").unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    let paths = table
        .lines()
        .filter_map(|line| line.get(line.find(" /")? + 1..));
    let paths = paths.filter_map(|path| Path::new(path).canonicalize().ok());
    paths
        .filter_map(|path| Some(path.strip_prefix(directory).ok()?.to_owned()))
        .collect()
}
