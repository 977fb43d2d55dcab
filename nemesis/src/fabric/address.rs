//! An address together with the network in which it is valid.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use socket2::{Domain, Socket, Type};
use tokio::net::{TcpSocket, TcpStream};
use tribunal_targets::target::namespace::NetworkNamespace;

#[derive(Clone, Debug)]
pub(crate) struct NetworkAddress {
    pub(crate) address: SocketAddr,
    /// `None` stands for the network of this process.
    pub(crate) namespace: Option<Arc<NetworkNamespace>>,
}

impl From<SocketAddr> for NetworkAddress {
    fn from(address: SocketAddr) -> Self {
        Self {
            address,
            namespace: None,
        }
    }
}

impl NetworkAddress {
    /// Creates a non-blocking socket that can bind the address, or connect to it.
    pub(crate) fn new_socket(&self, kind: Type) -> io::Result<Socket> {
        let create = || Socket::new(Domain::for_address(self.address), kind.nonblocking(), None);
        let socket = match &self.namespace {
            Some(namespace) => namespace.visit(create)?,
            None => create()?,
        };
        if self.address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        Ok(socket)
    }

    pub(crate) async fn connect(&self) -> io::Result<TcpStream> {
        let socket = TcpSocket::from_std_stream(self.new_socket(Type::STREAM)?.into());
        socket.connect(self.address).await
    }
}
