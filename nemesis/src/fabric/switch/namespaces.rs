//! Creates the namespaces of the controller and of its nodes, with or without privileges.

use std::net::SocketAddr;
use std::sync::Arc;
use std::{io, thread};

use nix::errno::Errno;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid};
use tribunal_targets::target::namespace::NetworkNamespace;

use super::device::loopback_up;
use super::refusal::{Refusal, SwitchSetupStep};

/// The maximum number of attempts to call `unshare`, which fails while the kernel still counts
/// threads that have just exited. All attempts together take about a second.
const UNSHARE_ATTEMPTS: u32 = 1_000_000;

/// The private network of a node.
#[derive(Clone, Debug)]
pub struct NodeNetwork {
    /// Where the node listens, and other nodes reach it.
    pub listen: SocketAddr,
    /// The address at which the controller reaches the node, bypassing all rules.
    pub probe: SocketAddr,
    /// The node's network namespace.
    pub namespace: Arc<NetworkNamespace>,
}

/// Proof that this process is in a private network namespace, which is destroyed when it exits.
#[derive(Clone, Copy, Debug)]
pub struct PrivateNetwork(());

/// Moves this process to its own network namespace, which has only loopback addresses. An
/// unprivileged process also enters a user namespace, with the same user and group ids. Call this
/// while the process has one thread: other threads would stay behind.
///
/// # Errors
/// Fails if the machine does not permit namespaces.
pub fn enter_private_network() -> Result<PrivateNetwork, Refusal> {
    unshare_as_any_user(CloneFlags::CLONE_NEWNET)
        .and_then(|()| loopback_up())
        .map_err(SwitchSetupStep::Enter.error_mapper())?;
    Ok(PrivateNetwork(()))
}

/// Lets this process mount file systems in namespaces of its own, and leaves its network as it is.
/// Call this while the process has one thread.
///
/// # Errors
/// Fails if the machine does not permit namespaces.
pub fn permit_mounts() -> Result<(), Refusal> {
    unshare_as_any_user(CloneFlags::CLONE_NEWNS).map_err(SwitchSetupStep::Mounts.error_mapper())
}

fn unshare_as_any_user(namespaces: CloneFlags) -> io::Result<()> {
    match unshare(namespaces) {
        // A new user namespace grants the capability that this process lacks.
        Err(Errno::EPERM) => {}
        done => return Ok(done?),
    }
    // Read the ids first: in the new namespace they are unmapped.
    let (user, group) = (geteuid(), getegid());
    // `unshare` fails with EINVAL while the process has several threads, and a thread that has
    // exited may still count for a moment.
    let mut attempts_left = UNSHARE_ATTEMPTS;
    while let Err(error) = unshare(CloneFlags::CLONE_NEWUSER | namespaces) {
        attempts_left -= 1;
        if error != Errno::EINVAL || attempts_left == 0 {
            return Err(error.into());
        }
        thread::yield_now();
    }
    // The kernel allows an unprivileged process to write `gid_map` only after `setgroups` is denied.
    std::fs::write("/proc/self/setgroups", "deny")?;
    std::fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
    std::fs::write("/proc/self/gid_map", format!("{group} {group} 1"))
}

/// Creates a network namespace with loopback addresses, and calls `set_up` in it. This runs on a
/// temporary thread, because `unshare` moves the calling thread into the new namespace.
pub(in crate::fabric) fn create_network<T: Send>(
    set_up: impl FnOnce() -> Result<T, Refusal> + Send,
) -> Result<(NetworkNamespace, T), Refusal> {
    let to_refusal = SwitchSetupStep::NodeNamespace.error_mapper();
    let create = || {
        let namespace = unshare(CloneFlags::CLONE_NEWNET)
            .map_err(io::Error::from)
            .and_then(|()| loopback_up())
            .and_then(|()| NetworkNamespace::of_this_thread())
            .map_err(&to_refusal)?;
        Ok((namespace, set_up()?))
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("network".into());
        let joined = thread
            .spawn_scoped(scope, create)
            .map_err(&to_refusal)?
            .join();
        let panic = "the thread that sets up the node's network panicked";
        joined.map_err(|_| to_refusal(io::Error::other(panic)))?
    })
}
