//! Saves machines that have booted, or whose nodes are ready, for runs to start from at once.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::ensure;
use serde_json::{Value as Json, json};

use super::console::Console;
use super::emulator::{Emulator, IcountShift, MachineSpec, QmpConnection, machine_type, settings};
use super::image::ImageFiles;
use super::kernel::Kernel;
use super::work::{GuestWork, RunPart};
use crate::program::cache::{self, CacheAddition};

/// What the machine may write to its memory, besides its files, before it is saved; in bytes.
const MEMORY_ROOM: u64 = 256 << 20;
/// The total size of all snapshots, in bytes. Those that were used last are kept.
const KEPT_MAX: u64 = 8 << 30;
/// Snapshots within a run that are kept, at most: they are the cheapest to make again.
const FORKS_MAX: usize = 8;

/// While it works, Linux has a timer at least this often, in nanoseconds.
const TICK_NANOS: i64 = 10_000_000;

/// The files of a snapshot.
const IMAGE: &str = "image";
const KERNEL: &str = "vmlinuz";
const MEMORY: &str = "memory";
const STATE: &str = "state";
const ABOUT: &str = "about.json";
const WORK: &str = "work";
const CONSOLE: &str = "console";

/// A saved machine that waits for its work.
#[derive(Clone, Debug)]
pub(crate) struct MachineSnapshot {
    directory: PathBuf,
    /// How it was made, for the record.
    pub(crate) about: SnapshotMetadata,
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
    /// See [`IcountShift`].
    pub(crate) speed: u8,
    /// The [`settings`] of its machine: others cannot load the state.
    #[serde(default)]
    settings: String,
    /// Whether it was saved within a run.
    #[serde(default)]
    is_fork: bool,
}

impl SnapshotMetadata {
    pub(crate) fn machine_type(&self) -> &str {
        machine_type(&self.settings)
    }
}

/// A snapshot in the cache, or the place for a new one.
enum SnapshotSlot {
    Kept(MachineSnapshot),
    New {
        addition: CacheAddition,
        cache: PathBuf,
    },
}

impl MachineSnapshot {
    /// The snapshot of a machine with these files. The machine is booted if there is none yet.
    pub(crate) async fn of(
        emulator: &Emulator,
        kernel: &Kernel,
        files: &ImageFiles,
        speed: IcountShift,
    ) -> anyhow::Result<Self> {
        let settings = settings(emulator.newest_type()?, speed);
        let made_of = format!("{} {} {settings}", emulator.version, kernel.version);
        let key = cache::hash(format!("{} {made_of}", files.key()).as_bytes());
        let (new, cache) = match Self::place(&key).await? {
            SnapshotSlot::Kept(kept) => return Ok(kept),
            SnapshotSlot::New { addition, cache } => (addition, cache),
        };
        let at = |name: &str| new.path().join(name);
        // The files are in the image, and in the memory of the machine, both packed and unpacked.
        new.needs(3 * files.size().1 + MEMORY_ROOM)?;
        fs::copy(&kernel.path, at(KERNEL))?;
        files.write(&at(IMAGE))?;
        let machine = UnsavedMachine {
            emulator,
            directory: new.path(),
            machine_type: machine_type(&settings),
            speed,
            goes_on: None,
        };
        machine.save(|_| ()).await?;
        let (image_files, image_bytes) = files.size();
        let about = SnapshotMetadata {
            key,
            emulator: emulator.version.clone(),
            kernel: kernel.version.clone(),
            kernel_hash: cache::hash_file(&at(KERNEL))?,
            image_hash: cache::hash_file(&at(IMAGE))?,
            image_files,
            image_bytes,
            speed: speed.0,
            settings,
            is_fork: false,
        };
        Self::keep(new, &cache, about)
    }

    /// The snapshot of this machine after it has done `work` and asks for more. The work is done if
    /// there is none yet. `None` if the machine ends without asking.
    pub(crate) async fn after(
        &self,
        emulator: &Emulator,
        work: &GuestWork,
        said: impl FnMut(&str),
    ) -> anyhow::Result<Option<Self>> {
        let is_fork = work.part == RunPart::BEFORE;
        let work = work.to_bytes();
        let key = cache::hash(&[self.about.key.as_bytes(), &work].concat());
        let (new, cache) = match Self::place(&key).await? {
            SnapshotSlot::Kept(kept) => return Ok(Some(kept)),
            SnapshotSlot::New { addition, cache } => (addition, cache),
        };
        new.needs(allocated(&self.directory) + MEMORY_ROOM)?;
        for name in [KERNEL, IMAGE] {
            fs::hard_link(self.directory.join(name), new.path().join(name))?;
        }
        cache::copy_filled(&self.directory.join(MEMORY), &new.path().join(MEMORY))?;
        fs::write(new.path().join(WORK), work)?;
        let machine = UnsavedMachine {
            emulator,
            directory: new.path(),
            machine_type: self.about.machine_type(),
            speed: IcountShift(self.about.speed),
            goes_on: Some(self),
        };
        if !machine.save(said).await? {
            return Ok(None);
        }
        let about = SnapshotMetadata {
            key,
            is_fork,
            ..self.about.clone()
        };
        Self::keep(new, &cache, about).map(Some)
    }

    /// Finds a snapshot, or the place for it. Only one of several runs makes it.
    async fn place(key: &str) -> anyhow::Result<SnapshotSlot> {
        if let Some(kept) = Self::find(key)? {
            return Ok(SnapshotSlot::Kept(kept));
        }
        let cache = cache::directory("machines")?;
        let (within, name) = (cache.clone(), key.to_owned());
        let begun = tokio::task::spawn_blocking(move || CacheAddition::begin(&within, &name));
        let addition = begun.await??;
        Ok(match Self::find(key)? {
            Some(kept) => SnapshotSlot::Kept(kept),
            None => SnapshotSlot::New { addition, cache },
        })
    }

    fn keep(new: CacheAddition, cache: &Path, about: SnapshotMetadata) -> anyhow::Result<Self> {
        fs::write(new.path().join(ABOUT), serde_json::to_vec_pretty(&about)?)?;
        let directory = cache.join(&about.key);
        new.keep(&directory)?;
        forget_old(cache);
        Ok(Self { directory, about })
    }

    /// The snapshot with this key, if it is in the cache, and of this program.
    pub(crate) fn find(key: &str) -> anyhow::Result<Option<Self>> {
        let directory = cache::directory("machines")?.join(key);
        let Ok(about) = fs::read(directory.join(ABOUT)) else {
            return Ok(None);
        };
        let about: SnapshotMetadata = serde_json::from_slice(&about)?;
        if about.settings != settings(about.machine_type(), IcountShift(about.speed)) {
            return Ok(None);
        }
        // The time of the last use. A read-only cache stays as it is.
        #[expect(clippy::disallowed_methods, reason = "it is no part of a record")]
        let _unchanged = File::open(directory.join(ABOUT))?.set_modified(SystemTime::now());
        Ok(Some(Self { directory, about }))
    }

    pub(super) fn parts<'a>(&self, paths: &'a mut [PathBuf; 3]) -> (&'a Path, &'a Path, &'a Path) {
        *paths = [KERNEL, IMAGE, MEMORY].map(|name| self.directory.join(name));
        let [kernel, image, memory] = paths;
        (kernel, image, memory)
    }

    /// Loads this snapshot into a machine that waits for commands, and starts it.
    pub(super) async fn resume(&self, control: &mut QmpConnection) -> anyhow::Result<()> {
        exclude_memory(control).await?;
        let state = quoted(&self.directory.join(STATE));
        control
            .order(
                "migrate-incoming",
                json!({ "uri": format!("exec:cat {state}") }),
            )
            .await?;
        wait_for_migration(control).await?;
        control.order("cont", json!({})).await
    }
}

/// A machine whose state is to be saved, with its files in `directory`.
struct UnsavedMachine<'a> {
    emulator: &'a Emulator,
    directory: &'a Path,
    machine_type: &'a str,
    speed: IcountShift,
    /// The snapshot from which it continues; `None` if it boots.
    goes_on: Option<&'a MachineSnapshot>,
}

impl UnsavedMachine<'_> {
    /// Lets the machine work until it stops itself, and saves its state. Returns false if it
    /// continued from a snapshot, and ended before it stopped.
    async fn save(&self, said: impl FnMut(&str)) -> anyhow::Result<bool> {
        let at = |name: &str| self.directory.join(name);
        let (kernel, image, memory, work) = (at(KERNEL), at(IMAGE), at(MEMORY), at(WORK));
        let mut console = Console::new(&at(CONSOLE))?;
        let parts = MachineSpec {
            kernel: &kernel,
            image: &image,
            machine_type: self.machine_type,
            memory: &memory,
            speed: self.speed,
            keeps_memory: true,
            console: &console,
            files: Path::new("/dev/null"),
            commands: None,
            work: self.goes_on.map(|_| &*work),
        };
        let waits: &[&str] = match self.goes_on {
            Some(_) => &["-incoming", "defer"],
            None => &[],
        };
        let (mut machine, mut control) = self.emulator.start(&parts, waits).await?;
        if let Some(before) = self.goes_on {
            before.resume(&mut control).await?;
        }
        let emulating = machine.id();
        let frozen = tokio::select! {
            frozen = control.event("GUEST_PANICKED", |_| Some(())) => frozen,
            problem = console.follow(emulating, said) => return Err(problem),
        };
        match frozen {
            Ok(()) => {}
            Err(_) if self.goes_on.is_some() => return Ok(false),
            Err(error) => {
                let what = format!("the machine does not start: {error}");
                return Err(console.last_words(&what));
            }
        }
        exclude_memory(&mut control).await?;
        let state = quoted(&at(STATE));
        control
            .order("migrate", json!({ "uri": format!("exec:cat > {state}") }))
            .await?;
        wait_for_migration(&mut control).await?;
        control.order("quit", json!({})).await?;
        machine.wait().await?;
        let before = self.goes_on.map(|before| before.directory.join(STATE));
        let mut before = before.map(fs::read).transpose()?.unwrap_or_default();
        let before = SavedClock::find(&mut before).map_or(0, |clock| clock.read().0);
        let mut saved = fs::read(at(STATE))?;
        set_back(&mut saved, before, self.speed);
        fs::write(at(STATE), saved)?;
        Ok(true)
    }
}

/// The clock in a saved state.
struct SavedClock<'a>(&'a mut [u8; 16]);

impl<'a> SavedClock<'a> {
    fn find(state: &'a mut [u8]) -> Option<Self> {
        let name = b"\x0ctimer/icount\0\0\0\x01";
        let found = memchr::memmem::find(state, name)?;
        let clock = state.get_mut(found + name.len()..)?;
        clock.first_chunk_mut().map(Self)
    }

    /// The time that was skipped, in nanoseconds, and the number of executed instructions.
    fn read(&self) -> (i64, i64) {
        let [time, count] = [0, 8].map(|at| self.0[at..].first_chunk().copied());
        let [time, count] = [time, count].map(Option::unwrap_or_default);
        (i64::from_be_bytes(time), i64::from_be_bytes(count))
    }

    fn write(&mut self, time: i64, count: i64) {
        self.0[..8].copy_from_slice(&time.to_be_bytes());
        self.0[8..].copy_from_slice(&count.to_be_bytes());
    }
}

/// Makes the saved state independent of the moment at which the emulator stopped. The clock counts
/// instructions, and idle time that it skipped. Between the last instruction and the stop, which
/// takes longer on a busy host, it may skip to its next timer: this time is subtracted.
///
/// Counts instructions from zero again: the emulator fails with more than 2³¹.
fn set_back(state: &mut [u8], before: i64, speed: IcountShift) {
    let Some(mut clock) = SavedClock::find(state) else {
        return tracing::warn!("the clock of this machine is not known");
    };
    let (mut time, count) = clock.read();
    if (0..TICK_NANOS).contains(&(time - before)) {
        time = before;
    } else {
        tracing::warn!("this machine may give other histories if it is made again");
    }
    clock.write(time + (count << speed.0), 0);
}

/// Leaves the memory out of saved states, since it is a file of its own.
async fn exclude_memory(control: &mut QmpConnection) -> anyhow::Result<()> {
    let on = |capability: &str| json!({ "capability": capability, "state": true });
    let capabilities = json!({ "capabilities": [on("x-ignore-shared"), on("events")] });
    control
        .order("migrate-set-capabilities", capabilities)
        .await
}

/// Waits until a state is saved or loaded.
async fn wait_for_migration(control: &mut QmpConnection) -> anyhow::Result<()> {
    let ended = |data: &Json| {
        let status = data.get("status").and_then(Json::as_str);
        status
            .filter(|status| ["completed", "failed"].contains(status))
            .map(str::to_owned)
    };
    let status = control.event("MIGRATION", ended).await?;
    ensure!(
        status == "completed",
        "the state of the machine cannot be saved or loaded"
    );
    Ok(())
}

/// Quotes a path for the shell that the emulator starts.
fn quoted(path: &Path) -> String {
    tribunal_results::run::quoted(&path.to_string_lossy())
}

/// The disk space of a snapshot's memory, in bytes.
fn allocated(directory: &Path) -> u64 {
    fs::metadata(directory.join(MEMORY)).map_or(0, |memory| memory.blocks() * 512)
}

/// Removes the snapshots that were not used for the longest time.
fn forget_old(cache: &Path) {
    let Ok(entries) = fs::read_dir(cache) else {
        return;
    };
    let about = |path: PathBuf| {
        let about = path.join(ABOUT);
        let used = fs::metadata(&about).ok()?.modified().ok()?;
        let about: SnapshotMetadata = serde_json::from_slice(&fs::read(about).ok()?).ok()?;
        Some((used, path, about.is_fork))
    };
    let mut all: Vec<_> = entries
        .flatten()
        .filter_map(|entry| about(entry.path()))
        .collect();
    all.sort();
    let (mut bytes, mut forks) = (0, 0);
    for (nth, (_, path, is_fork)) in all.iter().rev().enumerate() {
        bytes += allocated(path);
        forks += usize::from(*is_fork);
        let is_too_much = bytes > KEPT_MAX || (*is_fork && forks > FORKS_MAX);
        if nth > 0 && is_too_much {
            // Another process may have been faster.
            let _gone = fs::remove_dir_all(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_that_was_skipped_after_the_last_instruction_is_taken_back() {
        let state = |time: i64, count: i64| {
            let clock = [time.to_be_bytes(), count.to_be_bytes()].concat();
            [
                b"timer\x05\x0ctimer/icount\0\0\0\x01".as_slice(),
                &clock,
                b"besides",
            ]
            .concat()
        };
        let set_back = |time, before| {
            let mut state = state(time, 1_000);
            set_back(&mut state, before, IcountShift(1));
            state
        };
        assert_eq!(set_back(2_583_970, 0), state(2_000, 0));
        assert_eq!(set_back(7_000_010, 7_000_000), state(7_002_000, 0));
        let slept = 1 << 40;
        assert_eq!(
            set_back(slept, 0),
            state(slept + 2_000, 0),
            "it skipped time before, too"
        );
    }
}
