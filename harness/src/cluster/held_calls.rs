//! Holds the system calls of a node that the controller must see before they take effect.
//!
//! A process can have only one seccomp filter with a listener, so one thread serves all kinds of calls.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;

use nix::errno::Errno;
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl::set_no_new_privs;
use socket2::Socket;
use tokio::process::Command;
use tokio::runtime::Handle;
use tribunal_nemesis::context::disk::Disk;
use tribunal_nemesis::fabric::mirror::MirroredPorts;
use tribunal_results::NodeId;

use super::clocks::{ClockControl, add_timed_calls, is_timed_call};
use super::descriptors::{receive_descriptor, send_descriptor};
use super::mount::{mount_disk_layer, serve_sync_call};
use super::view::{NodeView, OPEN_CALLS};
use crate::program::seccomp::{ArgumentTest, HeldSyscall, SyscallFilter};

/// The parts of the controller that must see calls of a node.
#[derive(Default)]
pub(super) struct CallHandlers {
    pub(super) node: NodeId,
    /// Gets `sync` and `syncfs`.
    pub(super) disk: Option<Arc<Disk>>,
    /// Gets `bind` and `listen`.
    pub(super) mirrors: Option<Arc<MirroredPorts>>,
    /// Gets the calls that open a file for writing.
    pub(super) view: Option<Arc<NodeView>>,
    /// Gets the calls that have a deadline.
    pub(super) clocks: Option<ClockControl>,
}

impl CallHandlers {
    /// Makes the calls of a command and its descendants wait for these handlers. Unless it has the
    /// privileges of root or of a user namespace by then, its setuid programs gain none.
    #[expect(
        unsafe_code,
        reason = "`pre_exec` is needed: the child must install its own filter"
    )]
    pub(super) fn apply_to(self, command: &mut Command) -> io::Result<()> {
        let Some(filter) = self.build_filter() else {
            return Ok(());
        };
        let (ours, theirs) = UnixStream::pair()?;
        let runtime = Handle::current();
        // Programs do not expect `bind` or `open` to fail with EINTR.
        let install = if self.mirrors.is_some() || self.view.is_some() {
            SyscallFilter::install_uninterruptible
        } else {
            SyscallFilter::install
        };
        std::thread::Builder::new()
            .name("held-calls".into())
            .spawn(move || {
                // No descriptor arrives if the child process fails before it sends one.
                if let Ok(listener) = receive_descriptor(&ours) {
                    self.serve(listener, &runtime);
                }
            })?;
        let hand_over = move || {
            let listener = match install(&filter) {
                Err(Errno::EACCES) => set_no_new_privs().and_then(|()| install(&filter)),
                installed => installed,
            };
            Ok(send_descriptor(&theirs, listener?.as_fd())?)
        };
        // SAFETY: only system calls on data built before the fork. The one allocation, for the control
        // message, is safe if the allocator survives a fork, as those of glibc and musl do.
        unsafe { command.pre_exec(hand_over) };
        Ok(())
    }

    fn build_filter(&self) -> Option<SyscallFilter> {
        let mut calls = Vec::new();
        if self.disk.is_some() {
            calls.extend([libc::SYS_sync, libc::SYS_syncfs]);
        }
        if self.mirrors.is_some() {
            calls.extend([libc::SYS_bind, libc::SYS_listen]);
        }
        let mut filter = SyscallFilter::new(&calls);
        for call in OPEN_CALLS.iter().filter(|_| self.view.is_some()) {
            let writes = ArgumentTest::HasAnyBit {
                index: call.path + 1,
                bits: (libc::O_WRONLY | libc::O_RDWR) as u64,
            };
            filter.add_call(call.number, &[writes]);
        }
        if self.clocks.is_some() {
            add_timed_calls(&mut filter);
        }
        (!calls.is_empty() || self.view.is_some() || self.clocks.is_some()).then_some(filter)
    }

    /// Serves calls until all filtered processes have exited.
    fn serve(&self, listener: OwnedFd, runtime: &Handle) {
        let listener = Arc::new(listener);
        loop {
            let mut waiting = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
            match poll(&mut waiting, PollTimeout::NONE) {
                Err(Errno::EINTR) => continue,
                Err(_) => return,
                Ok(_) => {}
            }
            let events = waiting[0].revents().unwrap_or(PollFlags::POLLHUP);
            if !events.contains(PollFlags::POLLIN) {
                return;
            }
            // This fails if the caller has ended meanwhile.
            if let Ok(call) = HeldSyscall::receive_next(&listener) {
                self.handle(call, runtime);
            }
        }
    }

    fn handle(&self, call: HeldSyscall, runtime: &Handle) {
        if let Some(clocks) = self
            .clocks
            .as_ref()
            .filter(|_| is_timed_call(call.number()))
        {
            return clocks.serve_timed_call(call);
        }
        match (call.number(), &self.disk, &self.mirrors) {
            (libc::SYS_sync | libc::SYS_syncfs, Some(disk), _) => {
                serve_sync_call(call, disk, runtime)
            }
            (libc::SYS_bind | libc::SYS_listen, _, Some(mirrors)) => {
                self.serve_port_call(call, mirrors)
            }
            _ => {
                if let Some(view) = &self.view {
                    view.note_write(&call);
                }
                call.resume_in_kernel();
            }
        }
    }

    fn serve_port_call(&self, call: HeldSyscall, mirrors: &MirroredPorts) {
        match self.prepare_port(&call, mirrors) {
            Ok(true) => return call.reply_with(Ok(())),
            Ok(false) => {}
            Err(error) => {
                // The kernel rejects a call with a wrong descriptor or pointer, too.
                let code = error.raw_os_error().map(Errno::from_raw);
                let is_invalid = matches!(code, Some(Errno::EBADF | Errno::ENOTSOCK | Errno::EIO));
                if !is_invalid && call.is_waiting() {
                    let node = &self.node;
                    mirrors
                        .report_problem(format!("a socket of {node} cannot be inspected: {error}"));
                }
            }
        }
        call.resume_in_kernel();
    }

    /// Returns whether the call has been carried out.
    fn prepare_port(&self, call: &HeldSyscall, mirrors: &MirroredPorts) -> io::Result<bool> {
        let socket = Socket::from(call.descriptor_argument(0)?);
        if call.number() == libc::SYS_listen {
            mirrors.prepare_listen(&self.node, &socket, call.argument(1) as i32)?;
            return Ok(false);
        }
        let length = (call.argument(2) as u32 as usize).min(size_of::<libc::sockaddr_in6>());
        match parse_address(&call.read_argument(1, length)?) {
            Some(address) if call.is_waiting() => {
                mirrors.prepare_bind(&self.node, &socket, address)
            }
            _ => Ok(false),
        }
    }
}

/// Parses a `sockaddr_in` or a `sockaddr_in6`. Both begin with the family and the port.
fn parse_address(bytes: &[u8]) -> Option<SocketAddr> {
    let family = u16::from_ne_bytes(*bytes.first_chunk()?);
    let port = u16::from_be_bytes(*bytes.get(2..)?.first_chunk()?);
    let ipv4 = || Some(Ipv4Addr::from(*bytes.get(4..)?.first_chunk::<4>()?));
    let ip = match i32::from(family) {
        // Linux accepts a zeroed structure as the wildcard address.
        libc::AF_INET | libc::AF_UNSPEC => ipv4()?.into(),
        libc::AF_INET6 => Ipv6Addr::from(*bytes.get(8..)?.first_chunk::<16>()?).into(),
        _ => return None,
    };
    Some(SocketAddr::new(ip, port))
}

/// Tests whether the layer can be mounted, by running `program --version` with it.
pub(super) async fn check_fuse_support(program: &Path) -> Result<(), String> {
    // The test writes nothing, so any existing directory will do. A newly created directory could
    // be left behind if this process is killed.
    let root = std::env::temp_dir().canonicalize();
    let root = root.map_err(|e| e.to_string())?;
    let disk = Arc::new(Disk::new(root));
    let mut command = Command::new(program);
    command.arg("--version").kill_on_drop(true);
    command.stdout(std::process::Stdio::null());
    mount_disk_layer(&mut command, &disk).map_err(|e| e.to_string())?;
    let handlers = CallHandlers {
        disk: Some(disk),
        ..CallHandlers::default()
    };
    handlers.apply_to(&mut command).map_err(|e| e.to_string())?;
    let run = tokio::time::timeout(std::time::Duration::from_secs(10), command.status());
    let reason = match run.await {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => format!("the test process exited with {status}"),
        Ok(Err(e)) => e.to_string(),
        Err(_) => "the test process timed out".into(),
    };
    Err(format!(
        "cannot mount a FUSE layer in a private namespace ({reason}); this needs access to \
         /dev/fuse, seccomp, and either root or user namespaces"
    ))
}
