//! The machine's init process: sets up the system, starts the worker, and packs its files. Also the
//! calls by which the guest pauses the machine, receives work, and keeps the CPU busy.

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

/// Kernel modules whose names contain this text are loaded only after the run has finished, since
/// the timing of their devices depends on the host.
const DEVICE_MODULES: &str = "virtio";
/// The directory whose files are sent to the host.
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

/// The entry point of the machine's init process: runs `subcommand` of this program as a child, and
/// then powers the machine off. Returns an exit code only on failure.
pub(super) fn run_init(subcommand: &str) -> u8 {
    if std::process::id() != 1 {
        note!("this command only works as the first process of the deterministic machine");
        return 1;
    }
    if let Err(error) = in_pid_namespace(|| run_machine(subcommand)) {
        let opened = OpenOptions::new().write(true).open(devices::CONSOLE);
        let _ignored = opened.and_then(|mut console| writeln!(console, "error: {error:#}"));
    }
    // This returns only on failure. Then the kernel panics, which ends the machine, too.
    let _failed = reboot(RebootMode::RB_POWER_OFF);
    1
}

/// Runs `work` in a new PID namespace, which hides the kernel's threads.
#[expect(
    unsafe_code,
    reason = "`fork` is needed: only a child can be PID 1 of the new namespace"
)]
fn in_pid_namespace(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWPID)?;
    // SAFETY: there is no other thread that could hold a lock.
    match unsafe { fork()? } {
        ForkResult::Child => work(),
        ForkResult::Parent { child } => Ok(waitpid(child, None).map(drop)?),
    }
}

fn run_machine(subcommand: &str) -> anyhow::Result<()> {
    for (kind, mount_point, options) in MOUNTS {
        fs::create_dir_all(mount_point)?;
        mount(
            Some(kind),
            mount_point,
            Some(kind),
            MsFlags::empty(),
            Some(options),
        )
        .with_context(|| format!("cannot mount {mount_point}"))?;
    }
    // Let the root file system grow to the size of the memory. Running out of memory ends the
    // machine, whereas a "disk full" error would be blamed on a node.
    mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_REMOUNT,
        Some("size=100%"),
    )?;
    symlink("/proc/self/fd", "/dev/fd")?;
    // The image may already contain `/tmp`, so creating it must not fail in that case.
    fs::create_dir_all("/tmp")?;
    fs::set_permissions("/tmp", Permissions::from_mode(0o1777))?;
    fs::write("/proc/sys/kernel/hostname", "localhost")?;
    fs::create_dir_all(FILES)?;
    // Panic when memory runs out. Otherwise a node that the OOM killer chose would be blamed.
    fs::write("/proc/sys/vm/panic_on_oom", "1")?;
    load_modules(|name| !name.contains(DEVICE_MODULES))?;
    switch::loopback_up().context("cannot bring up the loopback interface")?;
    wait_for_worker(start_worker(subcommand)?)?;
    load_modules(|name| name.contains(DEVICE_MODULES))?;
    let port = OpenOptions::new().write(true).open(devices::FILES);
    let port = BufWriter::with_capacity(
        1 << 16,
        port.context("cannot open the port that sends the run's files to the host")?,
    );
    archive::pack_directory(Path::new(FILES), port, |name| name.ends_with("data"))?;
    Ok(())
}

/// Loads the matching modules of the kernel, in order.
fn load_modules(matches: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let entries = fs::read_dir(image::MODULES)?;
    let paths = entries.map(|entry| Ok(entry?.path()));
    let mut paths: Vec<PathBuf> = paths.collect::<io::Result<_>>()?;
    paths.sort();
    for path in paths.iter().filter(|path| matches(&path.to_string_lossy())) {
        finit_module(File::open(path)?, c"", ModuleInitFlags::empty())
            .with_context(|| format!("cannot load {}", path.display()))?;
    }
    Ok(())
}

fn start_worker(subcommand: &str) -> anyhow::Result<Pid> {
    let console = OpenOptions::new().write(true).open(devices::CONSOLE)?;
    let environment = match fs::read(image::ENVIRONMENT) {
        Ok(text) => serde_json::from_slice(&text)?,
        Err(_) => WorkEnvironment::default(),
    };
    let child = Command::new(image::PROGRAM)
        .args([subcommand, FILES])
        .current_dir(environment.directory)
        .env_clear()
        .envs(environment.variables)
        .stdin(File::open("/dev/null")?)
        .stdout(console.try_clone()?)
        .stderr(console)
        .spawn()?;
    Ok(Pid::from_raw(child.id() as i32))
}

/// Waits until the worker has ended, and reaps orphaned processes.
fn wait_for_worker(worker: Pid) -> anyhow::Result<()> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WUNTRACED))? {
            WaitStatus::Exited(pid, 0) if pid == worker => return Ok(()),
            WaitStatus::Exited(pid, code) if pid == worker => {
                bail!("the worker exited with {code}")
            }
            WaitStatus::Signaled(pid, signal, _) if pid == worker => {
                bail!("the worker was killed by {signal}")
            }
            // At a breakpoint, the worker stops all other processes and then itself, so that the
            // host can inspect them.
            WaitStatus::Stopped(pid, _) if pid == worker => serve_shell()?,
            _ => {}
        }
    }
}

/// Runs a shell on the host's terminal, whose devices the host adds now, and then powers off.
fn serve_shell() -> anyhow::Result<()> {
    freeze_machine()?;
    load_modules(|name| name.contains(DEVICE_MODULES))?;
    let tools = open_when_present(File::options().read(true), devices::TOOLS)?;
    let mut tools = BufReader::with_capacity(1 << 16, tools);
    // The first archive has the script that starts the shell, the second one the tools.
    for _ in 0..2 {
        archive::install_files(&mut tools, Path::new("/")).context("cannot unpack the programs")?;
    }
    let mut terminal = File::options();
    terminal.read(true).write(true).custom_flags(libc::O_NOCTTY);
    let mut terminal = open_when_present(&terminal, devices::TERMINAL)?;
    // The shell echoes interactive input itself.
    let mut settings = termios::tcgetattr(&terminal)?;
    settings.local_flags.remove(LocalFlags::ECHO);
    termios::tcsetattr(&terminal, SetArg::TCSANOW, &settings)?;
    terminal.write_all(session::READY_MARK)?;
    let mut shell = Command::new(session::SHELL)
        .stdin(terminal.try_clone()?)
        .stdout(terminal.try_clone()?)
        .stderr(terminal)
        .spawn()
        .context("cannot start the shell")?;
    while shell.try_wait()?.is_none() {
        wait_one_time_step()?;
    }
    reboot(RebootMode::RB_POWER_OFF)?
}

/// Opens a device as soon as the kernel has found it.
fn open_when_present(options: &OpenOptions, path: &str) -> anyhow::Result<File> {
    const ATTEMPTS_MAX: usize = 500;
    for _ in 0..ATTEMPTS_MAX {
        match options.open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => wait_one_time_step()?,
            opened => return opened.with_context(|| format!("cannot open {path}")),
        }
    }
    bail!("timed out waiting for {path}")
}

/// Advances the guest's clock by one time step, and then pauses the machine until the host resumes
/// it. Otherwise the guest's clock would skip ahead while the shell waits for user input, and the
/// kernel would time out the nodes' connections.
#[expect(
    clippy::disallowed_methods,
    reason = "sleeps on purpose, to advance the guest's clock"
)]
fn wait_one_time_step() -> io::Result<()> {
    std::thread::sleep(session::TIME_STEP);
    freeze_machine()
}

/// Pauses the machine until the host has work for it. A snapshot may be taken here.
pub(crate) fn next_work() -> anyhow::Result<GuestWork> {
    freeze_machine()?;
    let work = read_host_value(work::WORK).context("cannot read the next task from the host")?;
    let work = GuestWork::from_bytes(&work)?;
    seed_kernel_random(work.seed)?;
    Ok(work)
}

/// Allows this thread to use I/O ports.
#[expect(unsafe_code, reason = "calls `ioperm(2)`, which has no safe wrapper")]
fn allow_io_ports(first: u16, count: c_ulong) -> io::Result<()> {
    // SAFETY: the call takes only integers.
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
    reason = "inline assembly is needed to stop the machine at an exact instruction"
)]
pub(super) fn freeze_machine() -> io::Result<()> {
    allow_io_ports(devices::FREEZE_PORT, 1)?;
    // SAFETY: the instruction writes one byte to a port that this thread was just allowed to use,
    // and touches neither memory nor stack. Only the emulated pvpanic device listens on that port.
    unsafe {
        std::arch::asm!(
            "out dx, al",
            in("dx") devices::FREEZE_PORT,
            in("al") devices::FREEZE,
            options(nomem, nostack, preserves_flags)
        );
    }
    Ok(())
}

/// Reads a value from QEMU's `fw_cfg` device. The kernel's driver would read the directory only once.
fn read_host_value(name: &str) -> io::Result<Vec<u8>> {
    allow_io_ports(devices::SELECTOR, 2)?;
    select_fw_cfg_value(devices::FW_CFG_DIRECTORY);
    let mut count = [0; 4];
    read_fw_cfg_bytes(&mut count);
    // A directory entry has a 32-bit size, a 16-bit selector, 16 reserved bits, and a name.
    for _ in 0..u32::from_be_bytes(count) {
        let (mut size, mut number, mut entry_name) = ([0; 4], [0; 4], [0; 56]);
        read_fw_cfg_bytes(&mut size);
        read_fw_cfg_bytes(&mut number);
        read_fw_cfg_bytes(&mut entry_name);
        if entry_name.starts_with(name.as_bytes()) && entry_name.get(name.len()) == Some(&0) {
            let mut value = vec![0; u32::from_be_bytes(size) as usize];
            select_fw_cfg_value(u16::from_be_bytes([number[0], number[1]]));
            read_fw_cfg_bytes(&mut value);
            return Ok(value);
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

/// Selects the `fw_cfg` value to read next. This thread must be allowed to use the I/O ports.
#[expect(
    unsafe_code,
    reason = "inline assembly is needed to access the `fw_cfg` I/O ports"
)]
fn select_fw_cfg_value(number: u16) {
    // SAFETY: the instruction writes a number to a port, and touches neither memory nor stack.
    // Without permission for the port, it kills the process.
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
#[expect(
    unsafe_code,
    reason = "inline assembly is needed to access the `fw_cfg` I/O ports"
)]
fn read_fw_cfg_bytes(bytes: &mut [u8]) {
    // SAFETY: the instruction reads exactly `bytes.len()` bytes from a port into the slice. The
    // direction flag is clear, as the calling convention requires.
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
#[expect(
    unsafe_code,
    reason = "seeding the kernel's generator needs raw ioctls"
)]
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
    // SAFETY: the file is open. The first request takes a `struct rand_pool_info` with 32 bytes,
    // which `Entropy` is, and the second takes no argument.
    unsafe {
        pool::add(fd, &entropy)?;
        pool::reseed(fd)?;
    }
    Ok(())
}

/// Keeps the CPU busy with a lowest-priority process, until this handle is dropped. The machine's
/// clock then never skips idle time, so the machine's state can be saved at any moment.
#[derive(Debug)]
pub(crate) struct BusyProcess(Pid);

impl BusyProcess {
    /// Forks the busy process. Must be called while this process has only one thread.
    #[expect(
        unsafe_code,
        reason = "uses `fork`, so that the child spins at once, without an exec"
    )]
    pub(crate) fn begin() -> anyhow::Result<Self> {
        // SAFETY: there is no other thread that could hold a lock. The child only spins.
        match unsafe { fork()? } {
            ForkResult::Parent { child } => Ok(Self(child)),
            ForkResult::Child => {
                set_idle_priority();
                loop {
                    execute_nops();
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
        // No other code kills or reaps this process, so its id is still valid.
        let _ignored = kill(self.0, Signal::SIGKILL).and_then(|()| waitpid(self.0, None));
    }
}

/// Executes a run of `nop` instructions, which the emulator translates as one block and so runs
/// cheaply.
#[expect(
    unsafe_code,
    reason = "inline assembly keeps the compiler from removing the busy loop"
)]
fn execute_nops() {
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

/// Lets this process run only when no other one is runnable.
#[expect(unsafe_code, reason = "`sched_setscheduler` has no safe wrapper")]
fn set_idle_priority() {
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: the structure outlives the call. If the call fails, the machine is only slower.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const parameters) };
}
