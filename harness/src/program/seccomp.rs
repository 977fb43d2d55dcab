//! Intercepts system calls of other processes, which block until this program replies. A seccomp
//! filter selects the calls of a thread and its descendants; all other calls run at full speed.

use std::ffi::{CStr, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::errno::Errno;
use nix::libc::{
    self, c_long, c_ulong, seccomp_notif, seccomp_notif_resp, sock_filter, sock_fprog,
};
use procfs_core::FromRead as _;
use procfs_core::process::Status;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

/// The `AUDIT_ARCH` value of this architecture. System call numbers are only valid with it.
#[cfg(target_arch = "x86_64")]
const ARCHITECTURE: u32 = 0xc000_003e;
#[cfg(target_arch = "aarch64")]
const ARCHITECTURE: u32 = 0xc000_00b7;
#[cfg(target_arch = "riscv64")]
const ARCHITECTURE: u32 = 0xc000_00f3;
#[cfg(not(any(
    target_arch = "x86_64",
    target_arch = "aarch64",
    target_arch = "riscv64"
)))]
const ARCHITECTURE: u32 = 0;

/// Offsets in `seccomp_data`, which the filter reads.
const NUMBER_OFFSET: u32 = 0;
const ARCHITECTURE_OFFSET: u32 = 4;
const ARGUMENTS_OFFSET: u32 = 16;

const LOAD: u32 = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
const JUMP_IF_EQUAL: u32 = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
const JUMP_IF_ANY_BIT: u32 = libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K;
#[cfg(target_arch = "x86_64")]
const AND: u32 = libc::BPF_ALU | libc::BPF_AND | libc::BPF_K;
const RETURN: u32 = libc::BPF_RET | libc::BPF_K;

const fn instruction(code: u32, argument: u32, jump_if_true: u8, jump_if_false: u8) -> sock_filter {
    sock_filter {
        code: code as u16,
        jt: jump_if_true,
        jf: jump_if_false,
        k: argument,
    }
}

const ALLOW: sock_filter = instruction(RETURN, libc::SECCOMP_RET_ALLOW, 0, 0);
const HOLD: sock_filter = instruction(RETURN, libc::SECCOMP_RET_USER_NOTIF, 0, 0);

/// A condition on the argument of a system call that has this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArgumentTest {
    HasAnyBit {
        index: usize,
        bits: u64,
    },
    #[cfg(target_arch = "x86_64")]
    Equals {
        index: usize,
        mask: u32,
        value: u32,
    },
}

impl ArgumentTest {
    #[cfg(target_arch = "x86_64")]
    pub(crate) const fn holds(self, arguments: &[u64; 6]) -> bool {
        match self {
            Self::HasAnyBit { index, bits } => arguments[index] & bits != 0,
            Self::Equals { index, mask, value } => arguments[index] as u32 & mask == value,
        }
    }

    /// The instructions that skip this many further ones if the test fails.
    fn compile(self, skipped: u8) -> Vec<sock_filter> {
        // All supported architectures store the low half of an argument first.
        let load = |index: usize, half: u32| {
            instruction(LOAD, ARGUMENTS_OFFSET + 8 * index as u32 + 4 * half, 0, 0)
        };
        match self {
            Self::HasAnyBit { index, bits } => vec![
                load(index, 0),
                instruction(JUMP_IF_ANY_BIT, bits as u32, 2, 0),
                load(index, 1),
                instruction(JUMP_IF_ANY_BIT, (bits >> 32) as u32, 0, skipped),
            ],
            #[cfg(target_arch = "x86_64")]
            Self::Equals { index, mask, value } => vec![
                load(index, 0),
                instruction(AND, mask, 0, 0),
                instruction(JUMP_IF_EQUAL, value, 0, skipped),
            ],
        }
    }
}

/// A BPF program that selects the calls to intercept. Its last instruction allows all other calls.
pub(crate) struct SyscallFilter(Vec<sock_filter>);

impl SyscallFilter {
    /// Creates a filter that intercepts the system calls with these numbers.
    pub(crate) fn new(calls: &[c_long]) -> Self {
        let mut instructions = vec![
            instruction(LOAD, ARCHITECTURE_OFFSET, 0, 0),
            instruction(JUMP_IF_EQUAL, ARCHITECTURE, 1, 0),
            ALLOW,
            instruction(LOAD, NUMBER_OFFSET, 0, 0),
        ];
        for call in calls {
            instructions.extend([instruction(JUMP_IF_EQUAL, *call as u32, 0, 1), HOLD]);
        }
        instructions.push(ALLOW);
        Self(instructions)
    }

    /// Also intercepts `call` if all these tests of its arguments hold.
    pub(crate) fn add_call(&mut self, call: c_long, tests: &[ArgumentTest]) {
        // Built from its end, since a test that fails jumps over the rest.
        let mut rule = vec![HOLD];
        for test in tests.iter().rev() {
            rule = [test.compile(rule.len() as u8), rule].concat();
        }
        self.0.pop();
        self.0.extend([
            instruction(LOAD, NUMBER_OFFSET, 0, 0),
            instruction(JUMP_IF_EQUAL, call as u32, 0, rule.len() as u8),
        ]);
        self.0.extend(rule);
        self.0.push(ALLOW);
    }

    /// Installs the filter for this thread and its descendants, and returns the listener. Does not
    /// allocate.
    pub(crate) fn install(&self) -> Result<OwnedFd, Errno> {
        self.install_with_flags(0)
    }

    /// Like [`Self::install`], but since Linux 5.19, only a fatal signal interrupts a call that has been received.
    pub(crate) fn install_uninterruptible(&self) -> Result<OwnedFd, Errno> {
        self.install_with_flags(libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV)
    }

    #[expect(unsafe_code, reason = "`seccomp(2)` has no safe wrapper")]
    fn install_with_flags(&self, flags: c_ulong) -> Result<OwnedFd, Errno> {
        let program = sock_fprog {
            len: self.0.len() as u16,
            filter: self.0.as_ptr().cast_mut(),
        };
        let install = |flags: c_ulong| {
            let (mode, flags) = (
                libc::SECCOMP_SET_MODE_FILTER as c_ulong,
                flags | libc::SECCOMP_FILTER_FLAG_NEW_LISTENER,
            );
            // SAFETY: the program outlives the call, and the kernel copies it.
            Errno::result(unsafe {
                libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program)
            })
        };
        let listener = match install(flags) {
            // The kernel is too old for these flags.
            Err(Errno::EINVAL) => install(0)?,
            result => result?,
        };
        // SAFETY: the kernel has just created the descriptor, so it has no other owner.
        Ok(unsafe { OwnedFd::from_raw_fd(listener as i32) })
    }
}

mod requests {
    use super::{seccomp_notif, seccomp_notif_resp};
    nix::ioctl_readwrite!(receive, b'!', 0, seccomp_notif);
    nix::ioctl_readwrite!(answer, b'!', 1, seccomp_notif_resp);
    nix::ioctl_write_ptr!(is_valid, b'!', 2, u64);
}

/// An intercepted system call that waits for a reply.
#[derive(Debug)]
pub(crate) struct HeldSyscall {
    listener: Arc<OwnedFd>,
    call: seccomp_notif,
}

impl HeldSyscall {
    /// Waits for the next intercepted call. Fails if the calling process has exited meanwhile.
    #[expect(unsafe_code, reason = "the seccomp receive ioctl has no safe wrapper")]
    pub(crate) fn receive_next(listener: &Arc<OwnedFd>) -> Result<Self, Errno> {
        // SAFETY: all fields are integers. The kernel requires them to be zero.
        let mut call: seccomp_notif = unsafe { std::mem::zeroed() };
        // SAFETY: the kernel writes exactly one `seccomp_notif`.
        unsafe { requests::receive(listener.as_raw_fd(), &raw mut call) }?;
        let listener = Arc::clone(listener);
        Ok(Self { listener, call })
    }

    #[cfg(target_arch = "x86_64")]
    pub(crate) const fn thread(&self) -> u32 {
        self.call.pid
    }

    pub(crate) fn number(&self) -> c_long {
        c_long::from(self.call.data.nr)
    }

    pub(crate) fn argument(&self, index: usize) -> u64 {
        self.call.data.args.get(index).copied().unwrap_or_default()
    }

    /// The path of `file` in the `/proc` directory of the process that made the system call.
    pub(crate) fn proc_path(&self, file: &str) -> String {
        format!("/proc/{}/{file}", self.call.pid)
    }

    /// Reads the memory to which an argument points: `length` bytes, or fewer if its mapping ends.
    pub(crate) fn read_argument(&self, index: usize, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        let read = File::open(self.proc_path("mem"))?.read_at(&mut bytes, self.argument(index))?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// The absolute path in an argument. A relative one begins at the descriptor in the argument
    /// `directory`, or else at the working directory. `None` if it is empty or cannot be read.
    pub(crate) fn path_argument(&self, index: usize, directory: Option<usize>) -> Option<PathBuf> {
        let bytes = self.read_argument(index, libc::PATH_MAX as usize).ok()?;
        let text = CStr::from_bytes_until_nul(&bytes)
            .ok()
            .filter(|text| !text.is_empty())?;
        let path = Path::new(OsStr::from_bytes(text.to_bytes()));
        if path.is_absolute() {
            return Some(path.to_owned());
        }
        let start = match directory.map_or(libc::AT_FDCWD, |index| self.argument(index) as i32) {
            libc::AT_FDCWD => self.proc_path("cwd"),
            descriptor => self.proc_path(&format!("fd/{descriptor}")),
        };
        Some(std::fs::read_link(start).ok()?.join(path))
    }

    /// Duplicates the caller's descriptor that an argument names.
    pub(crate) fn descriptor_argument(&self, index: usize) -> io::Result<OwnedFd> {
        // Before Linux 6.9, only a whole process has a pidfd.
        let status = Status::from_file(self.proc_path("status")).map_err(io::Error::other)?;
        let process = Pid::from_raw(status.tgid).ok_or(io::ErrorKind::NotFound)?;
        let process = pidfd_open(process, PidfdFlags::empty())?;
        Ok(pidfd_getfd(
            process,
            self.argument(index) as i32,
            PidfdGetfdFlags::empty(),
        )?)
    }

    /// Whether the caller still waits. If so, what was read of its process was not read of another.
    #[expect(unsafe_code, reason = "the seccomp ioctl has no safe wrapper")]
    pub(crate) fn is_waiting(&self) -> bool {
        // SAFETY: the kernel reads exactly one `u64`.
        unsafe { requests::is_valid(self.listener.as_raw_fd(), &raw const self.call.id) }.is_ok()
    }

    /// Returns success or an error to the caller, without executing the call.
    pub(crate) fn reply_with(self, result: io::Result<()>) {
        let error = result
            .err()
            .map_or(0, |e| e.raw_os_error().unwrap_or(libc::EIO));
        self.send_response(-error, 0);
    }

    /// Lets the kernel execute the call.
    pub(crate) fn resume_in_kernel(self) {
        self.send_response(0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32);
    }

    #[expect(unsafe_code, reason = "the seccomp reply ioctl has no safe wrapper")]
    fn send_response(self, error: i32, flags: u32) {
        let mut answer = seccomp_notif_resp {
            id: self.call.id,
            val: 0,
            error,
            flags,
        };
        // SAFETY: the kernel reads exactly one `seccomp_notif_resp`. The caller may have exited, so
        // errors are ignored.
        let _ = unsafe { requests::answer(self.listener.as_raw_fd(), &raw mut answer) };
    }
}
