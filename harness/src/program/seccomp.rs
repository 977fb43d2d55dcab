//! Intercepts system calls of other processes, which block until this program replies. A seccomp
//! filter selects the calls of a thread and its descendants; all other calls run at full speed.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::Arc;

use nix::errno::Errno;
use nix::libc::{
    self, c_long, c_ulong, seccomp_notif, seccomp_notif_resp, sock_filter, sock_fprog,
};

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

const LOAD: u32 = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
const JUMP_IF_EQUAL: u32 = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
const RETURN: u32 = libc::BPF_RET | libc::BPF_K;

/// A BPF program that selects the calls to intercept.
pub(crate) struct SyscallFilter(Vec<sock_filter>);

impl SyscallFilter {
    /// Creates a filter that intercepts the system calls with these numbers. Pass at most about a
    /// hundred, since BPF jumps have a limited range.
    pub(crate) fn new(calls: &[c_long]) -> Self {
        let instruction =
            |code: u32, argument: u32, jump_true: usize, jump_false: usize| sock_filter {
                code: code as u16,
                jt: jump_true as u8,
                jf: jump_false as u8,
                k: argument,
            };
        // A call from another architecture jumps to the "allow" instruction. A call with a matching
        // number jumps past "allow" to the "notify" instruction.
        let mut instructions = vec![
            instruction(LOAD, ARCHITECTURE_OFFSET, 0, 0),
            instruction(JUMP_IF_EQUAL, ARCHITECTURE, 0, calls.len() + 1),
            instruction(LOAD, NUMBER_OFFSET, 0, 0),
        ];
        let checks = calls.iter().enumerate();
        instructions.extend(
            checks.map(|(i, call)| instruction(JUMP_IF_EQUAL, *call as u32, calls.len() - i, 0)),
        );
        instructions.push(instruction(RETURN, libc::SECCOMP_RET_ALLOW, 0, 0));
        instructions.push(instruction(RETURN, libc::SECCOMP_RET_USER_NOTIF, 0, 0));
        Self(instructions)
    }

    /// Installs the filter for this thread and its descendants, and returns the listener. Does not
    /// allocate.
    #[expect(unsafe_code, reason = "`seccomp(2)` has no safe wrapper")]
    pub(crate) fn install(&self) -> Result<OwnedFd, Errno> {
        let program = sock_fprog {
            len: self.0.len() as u16,
            filter: self.0.as_ptr().cast_mut(),
        };
        // SAFETY: the program outlives the call, and the kernel copies it.
        let listener = unsafe {
            libc::syscall(
                libc::SYS_seccomp,
                libc::SECCOMP_SET_MODE_FILTER as c_ulong,
                libc::SECCOMP_FILTER_FLAG_NEW_LISTENER,
                &raw const program,
            )
        };
        let listener = Errno::result(listener)?;
        // SAFETY: the kernel has just created the descriptor, so it has no other owner.
        Ok(unsafe { OwnedFd::from_raw_fd(listener as i32) })
    }
}

mod requests {
    use super::{seccomp_notif, seccomp_notif_resp};
    nix::ioctl_readwrite!(receive, b'!', 0, seccomp_notif);
    nix::ioctl_readwrite!(answer, b'!', 1, seccomp_notif_resp);
}

/// An intercepted system call that waits for a reply.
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
