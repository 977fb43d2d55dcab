//! Finds a Linux kernel for the machine: in the cache, on this host, or in its package manager.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};
use walkdir::WalkDir;

use crate::program::cache::{self, CacheAddition};
use crate::program::temporary::{TemporaryName, TemporaryPath};

/// Modules that the machine may need; they may be built into the kernel. `qemu_fw_cfg` is no longer
/// needed, but cached kernels have it, and new ones must behave in the same way.
const MODULES: [&str; 5] = ["tun", "fuse", "qemu_fw_cfg", "virtio_pci", "virtio_console"];
/// Packages that depend on the current kernel of a distribution, the smallest first.
const PACKAGES: [&str; 3] = [
    "linux-image-cloud-amd64",
    "linux-image-amd64",
    "linux-image-virtual",
];
/// The prefix of kernel packages. The version follows.
const PACKAGE_PREFIX: &str = "linux-image-";
/// Advice if no kernel is found.
const NO_KERNEL_MESSAGE: &str = "no readable kernel is installed, and none could be downloaded: install one, such as with \
                       `apt-get install linux-image-cloud-amd64`";
/// File names in the cache.
const KERNEL: &str = "vmlinuz";
const VERSION_FILE: &str = "version";

/// A kernel with its modules, in the order in which they are loaded.
#[derive(Clone, Debug)]
pub(crate) struct Kernel {
    pub(crate) path: PathBuf,
    pub(crate) version: String,
    pub(super) modules: Vec<PathBuf>,
}

impl Kernel {
    /// The kernel in the cache. If there is none, one is copied from the host or downloaded. It
    /// stays cached, so that an upgrade of the host does not change the behaviour of runs.
    pub(crate) fn find_or_fetch() -> anyhow::Result<Self> {
        let cache = cache::ensure_directory("kernel")?;
        if let Some(cached) = Self::load_cached(&cache) {
            return Ok(cached);
        }
        let new = CacheAddition::create(&cache, "kernel")?;
        // Another process may have cached a kernel while this process waited for the lock.
        if let Some(cached) = Self::load_cached(&cache) {
            return Ok(cached);
        }
        let fetched = TemporaryPath::create_directory(new.path(), TemporaryName::HIDDEN)?;
        let root = match InstalledKernel::find(Path::new("/")) {
            Some(_) => Path::new("/"),
            None => {
                download_kernel(&fetched).context(NO_KERNEL_MESSAGE)?;
                &fetched
            }
        };
        let installed_kernel =
            InstalledKernel::find(root).context("the downloaded package contains no kernel")?;
        installed_kernel
            .copy_to_cache(new.path())
            .with_context(|| {
                let cache = cache.display();
                format!(
                    "cannot copy the kernel {} to {cache}",
                    installed_kernel.version
                )
            })?;
        drop(fetched);
        new.commit(&cache.join(installed_kernel.version))?;
        Self::load_cached(&cache).context("the cached kernel has disappeared")
    }

    /// Describes the kernel that a run would use, without copying or downloading anything.
    pub(crate) fn describe_available() -> anyhow::Result<String> {
        let cached =
            Self::load_cached(&cache::ensure_directory("kernel")?).map(|cached| cached.version);
        let installed = || {
            InstalledKernel::find(Path::new("/")).map(|installed_kernel| installed_kernel.version)
        };
        if let Some(version) = cached.or_else(installed) {
            return Ok(format!("Linux {version}"));
        }
        let package = newest_package().context(NO_KERNEL_MESSAGE)?;
        Ok(format!("{package}, which the first run fetches"))
    }

    fn load_cached(cache: &Path) -> Option<Self> {
        let folders = fs::read_dir(cache)
            .ok()?
            .flatten()
            .map(|entry| entry.path());
        let folder = folders
            .filter(|folder| folder.join(VERSION_FILE).is_file())
            .min()?;
        let version = fs::read_to_string(folder.join(VERSION_FILE)).ok()?;
        let files = fs::read_dir(folder.join("modules")).ok()?.flatten();
        let mut modules: Vec<PathBuf> = files.map(|entry| entry.path()).collect();
        modules.sort();
        let path = folder.join(KERNEL);
        Some(Self {
            path,
            version,
            modules,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct InstalledKernel {
    version: String,
    image: PathBuf,
    modules: PathBuf,
}

impl InstalledKernel {
    /// Finds a readable kernel with modules. Packages have the modules in `lib`, or since Debian 13
    /// in `usr/lib`, and the kernel in `boot`, or since Debian 14 beside the modules.
    fn find(root: &Path) -> Option<Self> {
        let folders = ["lib/modules", "usr/lib/modules"].map(|folder| root.join(folder));
        let entries = folders
            .iter()
            .filter_map(|folder| fs::read_dir(folder).ok());
        let kernel = |entry: fs::DirEntry| {
            let (version, modules) = (entry.file_name().into_string().ok()?, entry.path());
            let in_boot = root.join("boot").join(format!("vmlinuz-{version}"));
            let images = [in_boot, modules.join("vmlinuz")];
            Some(Self {
                image: images
                    .into_iter()
                    .find(|path| fs::File::open(path).is_ok())?,
                version,
                modules,
            })
        };
        entries.flatten().flatten().filter_map(kernel).max()
    }

    fn copy_to_cache(&self, to: &Path) -> anyhow::Result<()> {
        fs::copy(&self.image, to.join(KERNEL))?;
        let modules = to.join("modules");
        fs::create_dir(&modules)?;
        let (mut available, folder) = (Vec::new(), self.modules.join("kernel"));
        if folder.exists() {
            for entry in WalkDir::new(&folder) {
                let entry = entry?;
                if !entry.file_type().is_dir() {
                    available.push(entry.into_path());
                }
            }
        }
        let mut loaded = Vec::new();
        for name in MODULES {
            copy_module(name, &available, &modules, &mut loaded)?;
        }
        fs::write(to.join(VERSION_FILE), &self.version)?;
        Ok(())
    }
}

/// The name of the package with the distribution's current kernel.
fn newest_package() -> Option<String> {
    let image = |package| {
        let mut needed = package_dependencies(package).into_iter();
        needed.find(|name| name.starts_with(PACKAGE_PREFIX))
    };
    PACKAGES.into_iter().find_map(image)
}

/// Downloads and unpacks the packages of the kernel, which needs no privileges.
fn download_kernel(into: &Path) -> anyhow::Result<()> {
    let image = newest_package().context("the package manager has no kernel package")?;
    note!("fetching the kernel of the deterministic machine: {image}");
    let packages = kernel_packages(&image, package_dependencies(&image));
    run_command(
        Command::new("apt-get")
            .arg("download")
            .args(packages)
            .current_dir(into),
    )?;
    unpack_packages(into)
}

/// The names of the packages to download for the kernel package `image`: itself, and those of its
/// dependencies whose names end with the same version. Some distributions package the modules
/// separately.
fn kernel_packages(image: &str, dependencies: Vec<String>) -> Vec<String> {
    let version = image.strip_prefix(PACKAGE_PREFIX).unwrap_or(image);
    let mut packages = dependencies;
    packages.retain(|name| name.ends_with(version));
    packages.push(image.to_owned());
    packages
}

fn unpack_packages(into: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(into)? {
        let package = entry?.path();
        if package
            .extension()
            .is_some_and(|extension| extension == "deb")
        {
            run_command(Command::new("dpkg-deb").arg("-x").arg(&package).arg(into))?;
            fs::remove_file(&package)?;
        }
    }
    Ok(())
}

fn package_dependencies(package: &str) -> Vec<String> {
    let listed = run_command(Command::new("apt-cache").args(["depends", "--important", package]));
    let text = String::from_utf8_lossy(&listed.unwrap_or_default()).into_owned();
    let names = text
        .lines()
        .filter_map(|line| line.trim().strip_prefix("Depends: "));
    names.map(str::to_owned).collect()
}

/// Copies a kernel module to the directory `to`, after first copying the modules that it depends
/// on. `loaded` lists the modules copied so far, in load order.
fn copy_module(
    name: &str,
    available: &[PathBuf],
    to: &Path,
    loaded: &mut Vec<String>,
) -> anyhow::Result<()> {
    let is_module = |path: &&PathBuf| {
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        let stem = file.split(".ko").next().unwrap_or_default();
        file.contains(".ko") && stem.replace('-', "_") == name
    };
    // A module without a file is built into the kernel.
    let Some(path) = available
        .iter()
        .find(is_module)
        .filter(|_| !loaded.iter().any(|l| l == name))
    else {
        return Ok(());
    };
    let content = decompress(path)?;
    for needed in module_dependencies(&content) {
        copy_module(&needed, available, to, loaded)?;
    }
    // The numeric prefix is the load order, in which dependencies come first.
    fs::write(to.join(format!("{:02}-{name}.ko", loaded.len())), content)?;
    loaded.push(name.to_owned());
    Ok(())
}

/// The names of the modules that a module depends on.
fn module_dependencies(module: &[u8]) -> Vec<String> {
    let label = b"\0depends=";
    let offset = memchr::memmem::find(module, label).map(|offset| offset + label.len());
    let list = offset.map(|offset| {
        module[offset..]
            .split(|byte| *byte == 0)
            .next()
            .unwrap_or_default()
    });
    let list = String::from_utf8_lossy(list.unwrap_or_default()).replace('-', "_");
    list.split(',')
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

fn decompress(path: &Path) -> anyhow::Result<Vec<u8>> {
    let extension = path.extension().unwrap_or_default().to_string_lossy();
    match &*extension {
        "xz" => run_command(Command::new("xz").arg("-dc").arg(path)),
        "zst" => run_command(Command::new("zstd").arg("-dc").arg(path)),
        "gz" => {
            let mut content = Vec::new();
            flate2::read::GzDecoder::new(fs::File::open(path)?).read_to_end(&mut content)?;
            Ok(content)
        }
        _ => Ok(fs::read(path)?),
    }
}

fn run_command(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command
        .output()
        .with_context(|| format!("cannot start `{name}`, which must be installed"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!(
            "`{name}` failed: {}",
            stderr.trim().lines().last().unwrap_or_default()
        );
    }
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: &str = "6.12.1+deb13-cloud-amd64";

    /// Unpacks packages with these files, and copies the kernel that they have. Returns its image and modules.
    fn kernel_of(packages: &[&[&str]]) -> Option<(String, Vec<String>)> {
        let folder = tempfile::tempdir().unwrap();
        let (root, cached) = (folder.path().join("root"), folder.path().join("kept"));
        for directory in [&root, &cached] {
            fs::create_dir(directory).unwrap();
        }
        for (index, files) in packages.iter().enumerate() {
            let package = folder.path().join(format!("{index}"));
            let write = |name: &str, text: &str| {
                let path = package.join(name.replace("VERSION", VERSION));
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            };
            let control = "Package: linux\nVersion: 1\nArchitecture: all\nMaintainer: a <a@b>\nDescription: a\n";
            write("DEBIAN/control", control);
            files.iter().for_each(|file| write(file, file));
            let to = root.join(format!("{index}.deb"));
            run_command(Command::new("dpkg-deb").arg("-b").arg(&package).arg(to)).unwrap();
        }
        unpack_packages(&root).unwrap();
        let found = InstalledKernel::find(&root)?;
        assert_eq!(found.version, VERSION);
        found.copy_to_cache(&cached).unwrap();
        let modules = fs::read_dir(cached.join("modules")).unwrap();
        let modules = modules.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut modules: Vec<String> = modules.collect();
        modules.sort();
        Some((fs::read_to_string(cached.join(KERNEL)).unwrap(), modules))
    }

    #[test]
    #[ignore = "needs dpkg"]
    fn kernels_are_found_where_distributions_put_them() {
        let found = |image: &str, modules: &[&str]| {
            let modules = modules.iter().map(|&name| name.to_owned()).collect();
            Some((image.to_owned(), modules))
        };
        let debian_12 = [
            "boot/vmlinuz-VERSION",
            "lib/modules/VERSION/kernel/drivers/net/tun.ko",
            "lib/modules/VERSION/kernel/drivers/virtio/virtio_pci.ko",
        ];
        let available = ["00-tun.ko", "01-virtio_pci.ko"];
        assert_eq!(
            kernel_of(&[&debian_12]),
            found("boot/vmlinuz-VERSION", &available)
        );
        assert_eq!(
            kernel_of(&[&debian_12[..1], &debian_12[1..]]),
            found("boot/vmlinuz-VERSION", &available),
            "as Ubuntu has it"
        );
        let debian_13 = [
            "boot/vmlinuz-VERSION",
            "usr/lib/modules/VERSION/kernel/drivers/net/tun.ko",
        ];
        let tun = &available[..1];
        assert_eq!(kernel_of(&[&debian_13]), found("boot/vmlinuz-VERSION", tun));
        let debian_14 = "usr/lib/modules/VERSION/vmlinuz";
        assert_eq!(
            kernel_of(&[&[debian_14], &debian_13[1..]]),
            found(debian_14, tun)
        );
        let all_built_in = "usr/lib/modules/VERSION/modules.builtin";
        assert_eq!(
            kernel_of(&[&[debian_14, all_built_in]]),
            found(debian_14, &[])
        );
        assert_eq!(kernel_of(&[&debian_13[1..]]), None, "only modules");
    }

    #[test]
    fn all_packages_of_a_kernel_are_fetched_and_no_others() {
        let image = format!("{PACKAGE_PREFIX}{VERSION}");
        let named = |names: &[&str]| -> Vec<String> {
            names
                .iter()
                .map(|name| name.replace("VERSION", VERSION))
                .collect()
        };
        let needed = named(&[
            "linux-base",
            "kmod",
            "linux-binary-VERSION",
            "linux-modules-VERSION",
        ]);
        let fetched = ["linux-binary-VERSION", "linux-modules-VERSION", &image];
        assert_eq!(kernel_packages(&image, needed), named(&fetched));
        assert_eq!(kernel_packages(&image, named(&["kmod"])), [image.as_str()]);
    }
}
