//! Snapshots of machines that have booted, or whose nodes are ready, so that runs start at once.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::ensure;
use serde_json::{Value as Json, json};

use super::console::Console;
use super::emulator::{
    Emulator, IcountShift, MachineSpec, QmpConnection, describe_settings, parse_machine_type,
};
use super::image::ImageFiles;
use super::kernel::Kernel;
use super::work::{GuestWork, RunPart};
use crate::program::cache::{self, CacheAddition};

/// The disk space, in bytes, to reserve for the memory that a machine uses before it is saved, in
/// addition to the space for its files.
const MEMORY_ROOM: u64 = 256 << 20;
/// The limit for the total size of all snapshots, in bytes. The least recently used are evicted.
const CACHE_BYTES_MAX: u64 = 8 << 30;
/// The limit for the number of snapshots at forks, which are the cheapest to rebuild.
const FORKS_MAX: usize = 8;

/// The longest interval between the guest kernel's timer ticks while the CPU is busy, in nanoseconds.
const TICK_NANOS: i64 = 10_000_000;

/// The files of a snapshot.
const IMAGE: &str = "image";
const KERNEL: &str = "vmlinuz";
const MEMORY: &str = "memory";
const STATE: &str = "state";
const METADATA: &str = "about.json";
const WORK: &str = "work";
const CONSOLE: &str = "console";

/// A saved machine that waits for its work.
#[derive(Clone, Debug)]
pub(crate) struct MachineSnapshot {
    directory: PathBuf,
    /// How the snapshot was made. This is written to the run's record.
    pub(crate) metadata: SnapshotMetadata,
}

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct SnapshotMetadata {
    pub(crate) key: String,
    pub(crate) emulator: String,
    pub(crate) kernel: String,
    pub(crate) kernel_hash: String,
    pub(crate) image_hash: String,
    pub(crate) image_files: usize,
    pub(crate) image_bytes: u64,
    /// The emulated duration of one instruction, as an exponent: see [`IcountShift`].
    pub(crate) speed: u8,
    /// The machine's settings. A machine with other settings cannot load the state.
    #[serde(default)]
    settings: String,
    /// Whether the snapshot was saved at a fork point in the middle of a run.
    #[serde(default)]
    is_fork: bool,
}

impl SnapshotMetadata {
    pub(crate) fn machine_type(&self) -> &str {
        parse_machine_type(&self.settings)
    }
}

/// A snapshot in the cache, or the place for a new one.
enum SnapshotSlot {
    Cached(MachineSnapshot),
    New {
        addition: CacheAddition,
        cache: PathBuf,
    },
}

impl MachineSnapshot {
    /// The snapshot of a machine with these files. The machine is booted if there is none yet.
    pub(crate) async fn find_or_boot(
        emulator: &Emulator,
        kernel: &Kernel,
        files: &ImageFiles,
        speed: IcountShift,
    ) -> anyhow::Result<Self> {
        let settings = describe_settings(emulator.newest_machine_type()?, speed);
        let versions = format!("{} {} {settings}", emulator.version, kernel.version);
        let key = cache::hash_bytes(format!("{} {versions}", files.fingerprint()).as_bytes());
        let (new, cache) = match Self::find_slot(&key).await? {
            SnapshotSlot::Cached(cached) => return Ok(cached),
            SnapshotSlot::New { addition, cache } => (addition, cache),
        };
        let path_to = |name: &str| new.path().join(name);
        // The files take space three times: once in the image, and twice in the machine's memory
        // (packed and unpacked).
        new.require_space(3 * files.count_and_size().1 + MEMORY_ROOM)?;
        fs::copy(&kernel.path, path_to(KERNEL))?;
        files.write_archive(&path_to(IMAGE))?;
        let machine = UnsavedMachine {
            emulator,
            directory: new.path(),
            machine_type: parse_machine_type(&settings),
            speed,
            parent: None,
        };
        machine.run_and_save(|_| ()).await?;
        let (image_files, image_bytes) = files.count_and_size();
        let metadata = SnapshotMetadata {
            key,
            emulator: emulator.version.clone(),
            kernel: kernel.version.clone(),
            kernel_hash: cache::hash_file(&path_to(KERNEL))?,
            image_hash: cache::hash_file(&path_to(IMAGE))?,
            image_files,
            image_bytes,
            speed: speed.0,
            settings,
            is_fork: false,
        };
        Self::commit(new, &cache, metadata)
    }

    /// Returns the snapshot of this machine after it has executed `work` and is waiting for its
    /// next task. Executes `work` only if that snapshot is not cached yet. Returns `None` if the
    /// machine exits instead of waiting.
    pub(crate) async fn run_to_snapshot(
        &self,
        emulator: &Emulator,
        work: &GuestWork,
        on_line: impl FnMut(&str),
    ) -> anyhow::Result<Option<Self>> {
        let is_fork = work.part == RunPart::UNTIL_FORK;
        let work = work.to_bytes();
        // The machine is deterministic, so the parent's key and the work identify the result.
        let key = cache::hash_bytes(&[self.metadata.key.as_bytes(), &work].concat());
        let (new, cache) = match Self::find_slot(&key).await? {
            SnapshotSlot::Cached(cached) => return Ok(Some(cached)),
            SnapshotSlot::New { addition, cache } => (addition, cache),
        };
        new.require_space(allocated_bytes(&self.directory) + MEMORY_ROOM)?;
        for name in [KERNEL, IMAGE] {
            fs::hard_link(self.directory.join(name), new.path().join(name))?;
        }
        cache::copy_sparse(&self.directory.join(MEMORY), &new.path().join(MEMORY))?;
        fs::write(new.path().join(WORK), work)?;
        let machine = UnsavedMachine {
            emulator,
            directory: new.path(),
            machine_type: self.metadata.machine_type(),
            speed: IcountShift(self.metadata.speed),
            parent: Some(self),
        };
        if !machine.run_and_save(on_line).await? {
            return Ok(None);
        }
        let metadata = SnapshotMetadata {
            key,
            is_fork,
            ..self.metadata.clone()
        };
        Self::commit(new, &cache, metadata).map(Some)
    }

    /// Finds a snapshot, or locks the slot for a new one, so that concurrent runs build it only once.
    async fn find_slot(key: &str) -> anyhow::Result<SnapshotSlot> {
        if let Some(cached) = Self::find_cached(key)? {
            return Ok(SnapshotSlot::Cached(cached));
        }
        let cache = cache::ensure_directory("machines")?;
        let (within, name) = (cache.clone(), key.to_owned());
        let locking = tokio::task::spawn_blocking(move || CacheAddition::create(&within, &name));
        let addition = locking.await??;
        Ok(match Self::find_cached(key)? {
            Some(cached) => SnapshotSlot::Cached(cached),
            None => SnapshotSlot::New { addition, cache },
        })
    }

    fn commit(
        new: CacheAddition,
        cache: &Path,
        metadata: SnapshotMetadata,
    ) -> anyhow::Result<Self> {
        fs::write(
            new.path().join(METADATA),
            serde_json::to_vec_pretty(&metadata)?,
        )?;
        let directory = cache.join(&metadata.key);
        new.commit(&directory)?;
        evict_old_snapshots(cache);
        Ok(Self {
            directory,
            metadata,
        })
    }

    /// The snapshot with this key, if it is cached and has this program's machine settings.
    pub(crate) fn find_cached(key: &str) -> anyhow::Result<Option<Self>> {
        let directory = cache::ensure_directory("machines")?.join(key);
        let Ok(metadata) = fs::read(directory.join(METADATA)) else {
            return Ok(None);
        };
        let metadata: SnapshotMetadata = serde_json::from_slice(&metadata)?;
        if metadata.settings
            != describe_settings(metadata.machine_type(), IcountShift(metadata.speed))
        {
            return Ok(None);
        }
        // Record the use, for eviction. This fails harmlessly in a read-only cache.
        #[expect(
            clippy::disallowed_methods,
            reason = "wall-clock time only orders cache eviction"
        )]
        let _unchanged = File::open(directory.join(METADATA))?.set_modified(SystemTime::now());
        Ok(Some(Self {
            directory,
            metadata,
        }))
    }

    /// Stores the paths of the snapshot's kernel, image and memory files in `paths`, and returns
    /// them in this order.
    pub(super) fn file_paths<'a>(
        &self,
        paths: &'a mut [PathBuf; 3],
    ) -> (&'a Path, &'a Path, &'a Path) {
        *paths = [KERNEL, IMAGE, MEMORY].map(|name| self.directory.join(name));
        let [kernel, image, memory] = paths;
        (kernel, image, memory)
    }

    /// Loads this snapshot into a machine that waits for commands, and starts it.
    pub(super) async fn resume(&self, control: &mut QmpConnection) -> anyhow::Result<()> {
        exclude_memory_from_state(control).await?;
        let state = quote_path(&self.directory.join(STATE));
        control
            .execute(
                "migrate-incoming",
                json!({ "uri": format!("exec:cat {state}") }),
            )
            .await?;
        wait_for_migration(control).await?;
        control.execute("cont", json!({})).await
    }
}

/// A machine whose state is to be saved, with its files in `directory`.
struct UnsavedMachine<'a> {
    emulator: &'a Emulator,
    directory: &'a Path,
    machine_type: &'a str,
    speed: IcountShift,
    /// The snapshot from which it continues; `None` if it boots.
    parent: Option<&'a MachineSnapshot>,
}

impl UnsavedMachine<'_> {
    /// Runs the machine until it freezes itself, and saves its state. Returns false if a machine
    /// that was resumed from a snapshot exited instead.
    async fn run_and_save(&self, on_line: impl FnMut(&str)) -> anyhow::Result<bool> {
        let path_to = |name: &str| self.directory.join(name);
        let (kernel, image, memory, work) = (
            path_to(KERNEL),
            path_to(IMAGE),
            path_to(MEMORY),
            path_to(WORK),
        );
        let mut console = Console::new(&path_to(CONSOLE))?;
        let spec = MachineSpec {
            kernel: &kernel,
            image: &image,
            machine_type: self.machine_type,
            memory: &memory,
            speed: self.speed,
            keeps_memory: true,
            console: &console,
            files: Path::new("/dev/null"),
            commands: None,
            work: self.parent.map(|_| &*work),
        };
        let extra_arguments: &[&str] = match self.parent {
            Some(_) => &["-incoming", "defer"],
            None => &[],
        };
        let (mut machine, mut control) =
            self.emulator.start_machine(&spec, extra_arguments).await?;
        if let Some(before) = self.parent {
            before.resume(&mut control).await?;
        }
        let emulator_pid = machine.id();
        let frozen = tokio::select! {
            frozen = control.wait_for_event("GUEST_PANICKED", |_| Some(())) => frozen,
            problem = console.follow_until_hang(emulator_pid, on_line) => return Err(problem),
        };
        match frozen {
            Ok(()) => {}
            Err(_) if self.parent.is_some() => return Ok(false),
            Err(error) => {
                let message = format!("the machine failed to boot: {error}");
                return Err(console.error_with_tail(&message));
            }
        }
        exclude_memory_from_state(&mut control).await?;
        let state = quote_path(&path_to(STATE));
        control
            .execute("migrate", json!({ "uri": format!("exec:cat > {state}") }))
            .await?;
        wait_for_migration(&mut control).await?;
        control.execute("quit", json!({})).await?;
        machine.wait().await?;
        let before = self.parent.map(|before| before.directory.join(STATE));
        let mut before = before.map(fs::read).transpose()?.unwrap_or_default();
        let before = SavedClock::find_in_state(&mut before)
            .map_or(0, |clock| clock.skipped_and_instructions().0);
        let mut saved = fs::read(path_to(STATE))?;
        normalize_clock(&mut saved, before, self.speed);
        fs::write(path_to(STATE), saved)?;
        Ok(true)
    }
}

/// The clock in a saved state.
struct SavedClock<'a>(&'a mut [u8; 16]);

impl<'a> SavedClock<'a> {
    fn find_in_state(state: &'a mut [u8]) -> Option<Self> {
        let name = b"\x0ctimer/icount\0\0\0\x01";
        let found = memchr::memmem::find(state, name)?;
        let clock = state.get_mut(found + name.len()..)?;
        clock.first_chunk_mut().map(Self)
    }

    /// The time that was skipped, in nanoseconds, and the number of executed instructions.
    fn skipped_and_instructions(&self) -> (i64, i64) {
        let [time, count] = [0, 8].map(|at| self.0[at..].first_chunk().copied());
        let [time, count] = [time, count].map(Option::unwrap_or_default);
        (i64::from_be_bytes(time), i64::from_be_bytes(count))
    }

    fn write(&mut self, skipped_nanos: i64, instructions: i64) {
        self.0[..8].copy_from_slice(&skipped_nanos.to_be_bytes());
        self.0[8..].copy_from_slice(&instructions.to_be_bytes());
    }
}

/// Makes the saved state independent of the moment at which the emulator stopped. The clock is the
/// sum of executed instructions and skipped idle time. Between the last instruction and the stop,
/// which takes longer on a busy host, the clock may skip to its next timer. That skip is
/// subtracted.
///
/// Also resets the instruction count, since QEMU fails if a saved count exceeds 2³¹.
fn normalize_clock(state: &mut [u8], parent_skipped: i64, speed: IcountShift) {
    let Some(mut clock) = SavedClock::find_in_state(state) else {
        return tracing::warn!("cannot find the clock in the machine's saved state");
    };
    let (mut time, count) = clock.skipped_and_instructions();
    if (0..TICK_NANOS).contains(&(time - parent_skipped)) {
        time = parent_skipped;
    } else {
        tracing::warn!(
            "cannot normalize the snapshot's clock; a rebuilt snapshot may give other histories"
        );
    }
    clock.write(time + (count << speed.0), 0);
}

/// Leaves the memory out of saved states, since it is a file of its own.
async fn exclude_memory_from_state(control: &mut QmpConnection) -> anyhow::Result<()> {
    let on = |capability: &str| json!({ "capability": capability, "state": true });
    let capabilities = json!({ "capabilities": [on("x-ignore-shared"), on("events")] });
    control
        .execute("migrate-set-capabilities", capabilities)
        .await
}

/// Waits until a state is saved or loaded.
async fn wait_for_migration(control: &mut QmpConnection) -> anyhow::Result<()> {
    let final_status = |data: &Json| {
        let status = data.get("status").and_then(Json::as_str);
        status
            .filter(|status| ["completed", "failed"].contains(status))
            .map(str::to_owned)
    };
    let status = control.wait_for_event("MIGRATION", final_status).await?;
    ensure!(
        status == "completed",
        "cannot save or load the machine's state"
    );
    Ok(())
}

/// Quotes a path for the shell that the emulator starts.
fn quote_path(path: &Path) -> String {
    tribunal_results::run::quoted(&path.to_string_lossy())
}

/// The disk space of a snapshot's memory, in bytes.
fn allocated_bytes(directory: &Path) -> u64 {
    fs::metadata(directory.join(MEMORY)).map_or(0, |memory| memory.blocks() * 512)
}

/// Evicts the least recently used snapshots, but never the newest one.
fn evict_old_snapshots(cache: &Path) {
    let Ok(entries) = fs::read_dir(cache) else {
        return;
    };
    let metadata = |path: PathBuf| {
        let metadata = path.join(METADATA);
        let used = fs::metadata(&metadata).ok()?.modified().ok()?;
        let metadata: SnapshotMetadata = serde_json::from_slice(&fs::read(metadata).ok()?).ok()?;
        Some((used, path, metadata.is_fork))
    };
    let mut snapshots: Vec<_> = entries
        .flatten()
        .filter_map(|entry| metadata(entry.path()))
        .collect();
    snapshots.sort();
    let (mut bytes, mut forks) = (0, 0);
    for (rank, (_, path, is_fork)) in snapshots.iter().rev().enumerate() {
        bytes += allocated_bytes(path);
        forks += usize::from(*is_fork);
        let is_over_limit = bytes > CACHE_BYTES_MAX || (*is_fork && forks > FORKS_MAX);
        if rank > 0 && is_over_limit {
            // The error is ignored, since another process may have evicted this snapshot already.
            let _ignored = fs::remove_dir_all(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_skipped_after_the_last_instruction_is_subtracted() {
        let state = |time: i64, count: i64| {
            let clock = [time.to_be_bytes(), count.to_be_bytes()].concat();
            [
                b"timer\x05\x0ctimer/icount\0\0\0\x01".as_slice(),
                &clock,
                b"besides",
            ]
            .concat()
        };
        let normalize_clock = |time, before| {
            let mut state = state(time, 1_000);
            normalize_clock(&mut state, before, IcountShift(1));
            state
        };
        assert_eq!(normalize_clock(2_583_970, 0), state(2_000, 0));
        assert_eq!(normalize_clock(7_000_010, 7_000_000), state(7_002_000, 0));
        let slept = 1 << 40;
        assert_eq!(
            normalize_clock(slept, 0),
            state(slept + 2_000, 0),
            "it skipped time before, too"
        );
    }
}
