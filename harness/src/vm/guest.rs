//! The first process in the machine: sets it up, starts the work, and packs its files. Also the
//! requests by which the machine stands still, takes work, and stays busy.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, BufReader, BufWriter, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};
use nix::kmod::{ModuleInitFlags, finit_module};
use nix::libc::{self, c_int, c_ulong};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::reboot::{RebootMode, reboot};
use nix::sys::signal::{Signal, kill};
use nix::sys::termios::{self, LocalFlags, SetArg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid, fork};
use tribunal_nemesis::fabric::switch;

use super::image::{self, WorkEnvironment};
use super::work::{self, GuestWork};
use super::{archive, devices, session};

/// Modules loaded after the work: their devices answer when the host does.
const DEVICE_MODULES: &str = "virtio";
/// Files that leave the machine.
const FILES: &str = "/run/tribunal/files";

/// File system, mount point and options.
const MOUNTS: [(&str, &str, &str); 6] = [
    ("proc", "/proc", ""),
    ("sysfs", "/sys", ""),
    ("devtmpfs", "/dev", ""),
    ("devpts", "/dev/pts", "ptmxmode=666"),
    ("tmpfs", "/dev/shm", "mode=1777"),
    ("tmpfs", "/run", "mode=755,size=100%"),
];

/// Runs `work`, which gets a directory for its files, and ends the machine.
pub(super) fn main(work: &str) -> u8 {
    if std::process::id() != 1 {
        note!(
            "this command is the first process of the deterministic machine, and does nothing else"
        );
        return 1;
    }
    if let Err(error) = in_own_namespace(|| run_machine(work)) {
        let told = OpenOptions::new().write(true).open(devices::CONSOLE);
        let _nobody_hears = told.and_then(|mut console| writeln!(console, "error: {error:#}"));
    }
    // This returns only on failure. Then the kernel panics, which ends the machine, too.
    let _failed = reboot(RebootMode::RB_POWER_OFF);
    1
}

/// Runs `work` in its own process namespace, without the kernel's threads.
#[expect(
    unsafe_code,
    reason = "only a copy of this process can be the first of others"
)]
fn in_own_namespace(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWPID)?;
    // SAFETY: there is no other thread that could hold a lock.
    match unsafe { fork()? } {
        ForkResult::Child => work(),
        ForkResult::Parent { child } => Ok(waitpid(child, None).map(drop)?),
    }
}

fn run_machine(work: &str) -> anyhow::Result<()> {
    for (kind, at, options) in MOUNTS {
        fs::create_dir_all(at)?;
        mount(Some(kind), at, Some(kind), MsFlags::empty(), Some(options))
            .with_context(|| format!("cannot mount {at}"))?;
    }
    // Files may fill the memory, which ends the machine: no node is blamed for a full disk.
    mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_REMOUNT,
        Some("size=100%"),
    )?;
    symlink("/proc/self/fd", "/dev/fd")?;
    // The image may contain this folder.
    fs::create_dir_all("/tmp")?;
    fs::set_permissions("/tmp", Permissions::from_mode(0o1777))?;
    fs::write("/proc/sys/kernel/hostname", "localhost")?;
    fs::create_dir_all(FILES)?;
    // Without memory the machine ends: otherwise, a node that is killed would be blamed.
    fs::write("/proc/sys/vm/panic_on_oom", "1")?;
    load_modules(|name| !name.contains(DEVICE_MODULES))?;
    switch::loopback_up().context("cannot bring up the loopback interface")?;
    wait_for(start_worker(work)?)?;
    load_modules(|name| name.contains(DEVICE_MODULES))?;
    let port = OpenOptions::new().write(true).open(devices::FILES);
    let port = BufWriter::with_capacity(1 << 16, port.context("cannot open the port for files")?);
    archive::pack(Path::new(FILES), port, |name| name.ends_with("data"))?;
    Ok(())
}

/// Loads the matching modules of the kernel, in order.
fn load_modules(fits: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let entries = fs::read_dir(image::MODULES)?;
    let paths = entries.map(|entry| Ok(entry?.path()));
    let mut paths: Vec<PathBuf> = paths.collect::<io::Result<_>>()?;
    paths.sort();
    for path in paths.iter().filter(|path| fits(&path.to_string_lossy())) {
        finit_module(File::open(path)?, c"", ModuleInitFlags::empty())
            .with_context(|| format!("cannot load {}", path.display()))?;
    }
    Ok(())
}

fn start_worker(work: &str) -> anyhow::Result<Pid> {
    let console = OpenOptions::new().write(true).open(devices::CONSOLE)?;
    let place = match fs::read(image::PLACE) {
        Ok(text) => serde_json::from_slice(&text)?,
        Err(_) => WorkEnvironment::default(),
    };
    let child = Command::new(image::PROGRAM)
        .args([work, FILES])
        .current_dir(place.directory)
        .env_clear()
        .envs(place.variables)
        .stdin(File::open("/dev/null")?)
        .stdout(console.try_clone()?)
        .stderr(console)
        .spawn()?;
    Ok(Pid::from_raw(child.id() as i32))
}

/// Waits until the worker has ended, and reaps orphaned processes.
fn wait_for(worker: Pid) -> anyhow::Result<()> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WUNTRACED))? {
            WaitStatus::Exited(pid, 0) if pid == worker => return Ok(()),
            WaitStatus::Exited(pid, code) if pid == worker => bail!("the work ended with {code}"),
            WaitStatus::Signaled(pid, signal, _) if pid == worker => {
                bail!("the work was ended by {signal}")
            }
            // The worker stops itself after all other processes, so that the host can inspect them.
            WaitStatus::Stopped(pid, _) if pid == worker => look_around()?,
            _ => {}
        }
    }
}

/// Opens a shell on the terminal of the host, which adds its devices now, and ends.
fn look_around() -> anyhow::Result<()> {
    freeze()?;
    load_modules(|name| name.contains(DEVICE_MODULES))?;
    let tools = plugged_in(File::options().read(true), devices::TOOLS)?;
    let mut tools = BufReader::with_capacity(1 << 16, tools);
    // The first archive has the script that starts the shell, the second one the tools.
    for _ in 0..2 {
        archive::install(&mut tools, Path::new("/")).context("cannot unpack the programs")?;
    }
    let mut terminal = File::options();
    terminal.read(true).write(true).custom_flags(libc::O_NOCTTY);
    let mut terminal = plugged_in(&terminal, devices::TERMINAL)?;
    // If a person types, the shell shows the input itself.
    let mut settings = termios::tcgetattr(&terminal)?;
    settings.local_flags.remove(LocalFlags::ECHO);
    termios::tcsetattr(&terminal, SetArg::TCSANOW, &settings)?;
    terminal.write_all(session::LISTENS)?;
    let mut shell = Command::new(session::SHELL)
        .stdin(terminal.try_clone()?)
        .stdout(terminal.try_clone()?)
        .stderr(terminal)
        .spawn()
        .context("cannot start the shell")?;
    while shell.try_wait()?.is_none() {
        keep_pace()?;
    }
    reboot(RebootMode::RB_POWER_OFF)?;
    Ok(())
}

/// Opens a device as soon as the kernel has found it.
fn plugged_in(how: &OpenOptions, path: &str) -> anyhow::Result<File> {
    const MOMENTS: usize = 500;
    for _ in 0..MOMENTS {
        match how.open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => keep_pace()?,
            opened => return opened.with_context(|| format!("cannot open {path}")),
        }
    }
    bail!("{path} does not appear")
}

/// Lets a moment pass both in the machine and outside. Otherwise, the clock would skip the time in
/// which a person thinks, and the kernel would close the connections of nodes.
#[expect(
    clippy::disallowed_methods,
    reason = "there is nothing to wait for but time"
)]
fn keep_pace() -> io::Result<()> {
    std::thread::sleep(session::MOMENT);
    freeze()
}

/// Stops the machine until the host has work. Here its state may be saved.
pub(crate) fn next_work() -> anyhow::Result<GuestWork> {
    freeze()?;
    let work = value(work::WORK).context("the host has no work")?;
    let work = GuestWork::read(&work)?;
    seed_kernel_random(work.seed)?;
    Ok(work)
}

/// Allows this thread to use I/O ports.
#[expect(unsafe_code, reason = "the kernel has no other way to allow it")]
fn allow(first: u16, count: c_ulong) -> io::Result<()> {
    // SAFETY: the call takes plain numbers.
    let allowed =
        unsafe { libc::syscall(libc::SYS_ioperm, c_ulong::from(first), count, 1 as c_int) };
    match allowed {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Makes the host stop the machine at this instruction.
#[expect(
    unsafe_code,
    reason = "only an instruction of the processor stops the machine exactly there"
)]
pub(super) fn freeze() -> io::Result<()> {
    allow(devices::FREEZER, 1)?;
    // SAFETY: the instruction writes one byte to a port that this thread was just allowed to use; it
    // touches neither memory nor stack. Nothing but the emulated device that freezes the machine listens
    // on that port.
    unsafe {
        std::arch::asm!(
            "out dx, al",
            in("dx") devices::FREEZER,
            in("al") devices::FREEZE,
            options(nomem, nostack, preserves_flags)
        );
    }
    Ok(())
}

/// Reads a value from the host. The kernel's own module would only read the list of names once.
fn value(name: &str) -> io::Result<Vec<u8>> {
    allow(devices::SELECTOR, 2)?;
    select(devices::NAMES);
    let mut count = [0; 4];
    receive(&mut count);
    for _ in 0..u32::from_be_bytes(count) {
        let (mut size, mut number, mut called) = ([0; 4], [0; 4], [0; 56]);
        receive(&mut size);
        receive(&mut number);
        receive(&mut called);
        if called.starts_with(name.as_bytes()) && called.get(name.len()) == Some(&0) {
            let mut value = vec![0; u32::from_be_bytes(size) as usize];
            select(u16::from_be_bytes([number[0], number[1]]));
            receive(&mut value);
            return Ok(value);
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

/// Selects a value. This thread must be allowed to use the ports.
#[expect(unsafe_code, reason = "the device has no other way")]
fn select(number: u16) {
    // SAFETY: the instruction writes a number to a port, and touches neither memory nor stack. Without
    // leave, it ends the process.
    unsafe {
        std::arch::asm!(
            "out dx, ax",
            in("dx") devices::SELECTOR,
            in("ax") number,
            options(nomem, nostack, preserves_flags)
        );
    }
}

/// Reads the next bytes of the selected value.
#[expect(unsafe_code, reason = "the device has no other way")]
fn receive(bytes: &mut [u8]) {
    // SAFETY: the instruction reads as many bytes from a port as the slice has, and writes them there. The
    // direction flag is clear, as the calling convention has it.
    unsafe {
        std::arch::asm!(
            "rep insb",
            in("dx") devices::BYTES,
            inout("rdi") bytes.as_mut_ptr() => _,
            inout("rcx") bytes.len() => _,
            options(nostack, preserves_flags)
        );
    }
}

mod pool {
    //! Requests to the kernel's random number generator.
    use nix::libc::c_int;

    /// Bytes to mix in, and their entropy in bits.
    #[repr(C)]
    pub(super) struct Entropy {
        pub(super) bits: c_int,
        pub(super) length: c_int,
        pub(super) bytes: [u8; 32],
    }

    nix::ioctl_write_ptr_bad!(add, nix::request_code_write!(b'R', 0x03, 8), Entropy);
    nix::ioctl_none_bad!(reseed, nix::request_code_none!(b'R', 0x07));
}

/// Makes all random numbers depend on the seed, not on the saved state.
#[expect(unsafe_code, reason = "the kernel takes a seed only by these requests")]
fn seed_kernel_random(seed: u64) -> anyhow::Result<()> {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let entropy = pool::Entropy {
        bits: 256,
        length: 32,
        bytes,
    };
    let random = OpenOptions::new().write(true).open("/dev/urandom")?;
    let fd = random.as_raw_fd();
    // SAFETY: the file is open, and the request takes a `struct rand_pool_info` with 32 bytes, which
    // `Entropy` is; the other takes nothing.
    unsafe {
        pool::add(fd, &entropy)?;
        pool::reseed(fd)?;
    }
    Ok(())
}

/// Keeps the processor busy until it is dropped, with a process that has the lowest priority: so
/// the clock skips no time, and the state can be saved at any moment.
#[derive(Debug)]
pub(crate) struct BusyProcess(Pid);

impl BusyProcess {
    /// Must be called while there is only one thread.
    #[expect(
        unsafe_code,
        reason = "only a copy of this process begins without any wait"
    )]
    pub(crate) fn begin() -> anyhow::Result<Self> {
        // SAFETY: there is no other thread that could hold a lock. The copy only works from here on.
        match unsafe { fork()? } {
            ForkResult::Parent { child } => Ok(Self(child)),
            ForkResult::Child => {
                give_way();
                loop {
                    work_long();
                }
            }
        }
    }
}

impl BusyProcess {
    pub(crate) fn process(&self) -> u32 {
        self.0.as_raw().unsigned_abs()
    }
}

impl Drop for BusyProcess {
    fn drop(&mut self) {
        // Nobody else ends it, or waits for it.
        let _ended = kill(self.0, Signal::SIGKILL).and_then(|()| waitpid(self.0, None));
    }
}

/// Instructions that the emulator executes as one block.
#[expect(unsafe_code, reason = "no other code is sure to stay as it is")]
fn work_long() {
    // SAFETY: the instructions do nothing.
    unsafe {
        std::arch::asm!(
            ".rept 400",
            "nop",
            ".endr",
            options(nomem, nostack, preserves_flags)
        );
    }
}

/// Lets this process run only when no other one wants to.
#[expect(unsafe_code, reason = "the call has no safe wrapper")]
fn give_way() {
    let none = libc::sched_param { sched_priority: 0 };
    // SAFETY: the call takes numbers and a structure that lives until it returns. If it fails, the machine is
    // only slower.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const none) };
}
