//! Asks the kernel for the other end of each Unix socket, with `sock_diag(7)`. That needs no privileges.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::unix::{ShowFlags, StateFlags, UnixRequest};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};

/// The kernel sends a dump in datagrams of at most this size.
const DATAGRAM_BYTES_MAX: usize = 32 * 1024;

/// A netlink socket, which sees the network in which it was opened.
pub(super) struct PeerQuery(OwnedFd);

impl PeerQuery {
    pub(super) fn open() -> io::Result<Self> {
        // The kernel answers within each call, so there is never a reason to wait.
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let protocol = SockProtocol::NetlinkSockDiag;
        Ok(Self(socket(
            AddressFamily::Netlink,
            SockType::Datagram,
            flags,
            protocol,
        )?))
    }

    /// The inode of each connected socket, and that of its peer.
    pub(super) fn list_peers(&self) -> io::Result<HashMap<u64, u64>> {
        let mut request = NetlinkMessage::from(SockDiagMessage::UnixRequest(UnixRequest {
            // Older kernels list a connected datagram socket as closed, for which the crate has no flag.
            state_flags: StateFlags::from_bits_retain(u32::MAX),
            inode: 0,
            show_flags: ShowFlags::PEER,
            cookie: [0; 8],
        }));
        request.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        request.finalize();
        let (mut buffer, mut peers) = (vec![0; DATAGRAM_BYTES_MAX], HashMap::new());
        let bytes = &mut buffer[..request.buffer_len()];
        request.serialize(bytes);
        send(self.0.as_raw_fd(), bytes, MsgFlags::empty())?;
        loop {
            let length = recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
            let mut rest = &buffer[..length];
            while !rest.is_empty() {
                let message = NetlinkMessage::deserialize(rest).map_err(io::Error::other)?;
                rest = rest
                    .get(message.header.length as usize..)
                    .unwrap_or_default();
                match message.payload {
                    NetlinkPayload::InnerMessage(SockDiagMessage::UnixResponse(socket)) => {
                        let inode = u64::from(socket.header.inode);
                        peers.extend(socket.peer().map(|peer| (inode, u64::from(peer))));
                    }
                    NetlinkPayload::Done(done) if done.code == 0 => return Ok(peers),
                    NetlinkPayload::Error(error) => return Err(error.to_io()),
                    _ => return Err(io::Error::other("unexpected reply from sock_diag")),
                }
            }
        }
    }
}
