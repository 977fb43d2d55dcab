//! Passes a descriptor from a child, between fork and exec, to the controller.

use std::io::{IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};
use std::os::unix::net::UnixStream;

use nix::cmsg_space;
use nix::errno::Errno;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, UnixAddr, recvmsg, sendmsg};

pub(super) fn send_descriptor(
    channel: &UnixStream,
    descriptor: BorrowedFd<'_>,
) -> Result<(), Errno> {
    let rights = [descriptor.as_raw_fd()];
    let (data, control) = ([IoSlice::new(b"!")], [ControlMessage::ScmRights(&rights)]);
    sendmsg::<UnixAddr>(
        channel.as_raw_fd(),
        &data,
        &control,
        MsgFlags::empty(),
        None,
    )
    .map(drop)
}

#[expect(
    unsafe_code,
    reason = "takes ownership of a raw descriptor from `recvmsg`"
)]
pub(super) fn receive_descriptor(channel: &UnixStream) -> Result<OwnedFd, Errno> {
    let (mut byte, mut space) = ([0], cmsg_space!(i32));
    let mut buffers = [IoSliceMut::new(&mut byte)];
    let flags = MsgFlags::MSG_CMSG_CLOEXEC;
    let message = recvmsg::<UnixAddr>(channel.as_raw_fd(), &mut buffers, Some(&mut space), flags)?;
    for part in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(descriptors) = part
            && let [descriptor] = descriptors[..]
        {
            // SAFETY: the kernel has just created the descriptor, so it has no other owner.
            return Ok(unsafe { OwnedFd::from_raw_fd(descriptor) });
        }
    }
    Err(Errno::ENODATA)
}
