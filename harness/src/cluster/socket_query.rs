//! Asks the kernel about sockets, with `sock_diag(7)`. That needs no privileges.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::inet::{
    self, ExtensionFlags, InetRequest, InetResponseHeader, SocketId,
};
use netlink_packet_sock_diag::unix::{ShowFlags, StateFlags, UnixRequest};
use netlink_packet_sock_diag::{AF_INET, AF_INET6, IPPROTO_TCP, SockDiagMessage};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};

/// The kernel sends a dump in datagrams of at most this size.
const DATAGRAM_BYTES_MAX: usize = 32 * 1024;

/// A netlink socket, which sees the network in which it was opened.
pub(super) struct SocketQuery(OwnedFd);

impl SocketQuery {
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
        let request = SockDiagMessage::UnixRequest(UnixRequest {
            // Older kernels list a connected datagram socket as closed, for which the crate has no flag.
            state_flags: StateFlags::from_bits_retain(u32::MAX),
            inode: 0,
            show_flags: ShowFlags::PEER,
            cookie: [0; 8],
        });
        let peers = self
            .dump(request)?
            .into_iter()
            .filter_map(|reply| match reply {
                SockDiagMessage::UnixResponse(it) => {
                    Some((it.header.inode.into(), it.peer()?.into()))
                }
                _ => None,
            });
        Ok(peers.collect())
    }

    /// The TCP sockets whose state has its bit set in `states`.
    pub(super) fn list_tcp(&self, states: u32) -> io::Result<Vec<InetResponseHeader>> {
        let mut replies = Vec::new();
        for (family, socket_id) in [
            (AF_INET, SocketId::new_v4()),
            (AF_INET6, SocketId::new_v6()),
        ] {
            replies.extend(self.dump(SockDiagMessage::InetRequest(InetRequest {
                family,
                protocol: IPPROTO_TCP,
                extensions: ExtensionFlags::empty(),
                states: inet::StateFlags::from_bits_truncate(states),
                socket_id,
            }))?);
        }
        let sockets = replies.into_iter().filter_map(|reply| match reply {
            SockDiagMessage::InetResponse(socket) => Some(socket.header),
            _ => None,
        });
        Ok(sockets.collect())
    }

    fn dump(&self, request: SockDiagMessage) -> io::Result<Vec<SockDiagMessage>> {
        let mut request = NetlinkMessage::from(request);
        request.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        request.finalize();
        let (mut buffer, mut replies) = (vec![0; DATAGRAM_BYTES_MAX], Vec::new());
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
                    NetlinkPayload::InnerMessage(reply) => replies.push(reply),
                    NetlinkPayload::Done(done) if done.code == 0 => return Ok(replies),
                    NetlinkPayload::Error(error) => return Err(error.to_io()),
                    _ => return Err(io::Error::other("unexpected reply from sock_diag")),
                }
            }
        }
    }
}
