//! Reserves a block of loopback addresses for a run by binding a socket.
//!
//! The kernel releases a socket when the last process that holds it exits. The guard process
//! inherits the socket, so a block becomes free only after all processes that used the block have
//! been killed.
//!
//! All ports are below the ephemeral range, which the kernel assigns to outgoing connections.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU32, Ordering};

/// The maximum number of nodes in one block.
pub const NODES_MAX: usize = 50;

/// Ports per node: its own listener, a proxy for the clients, and a proxy for each node.
const PORTS_PER_NODE: u16 = 1 + 1 + NODES_MAX as u16;

/// The range of the second octet of a block's addresses.
const OCTETS: std::ops::RangeInclusive<u8> = 64..=250;
/// The last octet of the address that reserves a block.
const LOCK_HOST: u8 = 254;
/// The first port that is used on each address in the `Addresses` layout.
const ADDRESS_PORT: u16 = 21_000;

/// First port of the first block of ports.
const FIRST_PORT: u16 = 11_000;
/// The number of ports in a block. Binding the first port reserves the whole block.
const PORTS_PER_BLOCK: u16 = 1 + NODES_MAX as u16 * PORTS_PER_NODE;
const PORT_BLOCKS: u16 = 8;

/// How the nodes of a block are addressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressLayout {
    /// Node i has the address 127.x.y.i, and every node the same port.
    Addresses,
    /// Every node has 127.0.0.1, and ports of its own: for platforms where loopback is one address.
    Ports,
}

impl AddressLayout {
    /// Chooses `Addresses` if this machine has more than one loopback address.
    fn detect() -> Self {
        let first = Ipv4Addr::new(127, *OCTETS.start(), 0, 1);
        match TcpListener::bind((first, 0)) {
            Ok(_) => Self::Addresses,
            Err(_) => Self::Ports,
        }
    }

    fn block_count(self) -> u32 {
        match self {
            Self::Addresses => u32::from(OCTETS.end() - OCTETS.start() + 1) * 256,
            Self::Ports => u32::from(PORT_BLOCKS),
        }
    }

    /// The address that reserves block `n`. The block's other addresses are derived from it.
    fn lock_address(self, n: u32) -> (Ipv4Addr, u16) {
        match self {
            Self::Addresses => {
                let [.., high, low] = n.to_be_bytes();
                let net = Ipv4Addr::new(127, OCTETS.start() + high, low, LOCK_HOST);
                (net, ADDRESS_PORT)
            }
            Self::Ports => {
                let [.., low] = n.to_be_bytes();
                let port = FIRST_PORT + u16::from(low) * PORTS_PER_BLOCK;
                (Ipv4Addr::LOCALHOST, port)
            }
        }
    }
}

/// The index of the block to try first. Knuth's multiplicative hash maps consecutive process ids to
/// distant blocks.
///
/// Each call gives another block. The closed connections of the last cluster keep its addresses busy for
/// a minute, so a server without `SO_REUSEADDR` could not listen there.
fn first_block_to_try() -> u32 {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let calls = CALLS.fetch_add(1, Ordering::Relaxed) % (1 << 24);
    (std::process::id().wrapping_mul(0x9e37_79b1) >> 8) + calls
}

/// The loopback addresses of one run. They stay reserved until this value is dropped and the guard
/// process has closed its copy of the reserving socket.
#[derive(Debug)]
pub struct AddressBlock {
    layout: AddressLayout,
    ip: Ipv4Addr,
    port: u16,
    lock: TcpListener,
}

impl AddressBlock {
    /// Reserves a free block of addresses. If `layout` is `None`, uses the best layout that this
    /// machine supports.
    ///
    /// # Errors
    /// If every block is taken, or loopback addresses cannot be bound.
    pub fn reserve(layout: Option<AddressLayout>) -> io::Result<Self> {
        let layout = layout.unwrap_or_else(AddressLayout::detect);
        Self::reserve_first_free(layout, first_block_to_try(), layout.block_count())
    }

    /// Reserves the first free block among `count` blocks from `start`, wrapping around.
    fn reserve_first_free(layout: AddressLayout, start: u32, count: u32) -> io::Result<Self> {
        for n in start..start + count {
            let (ip, port) = layout.lock_address(n % layout.block_count());
            match TcpListener::bind((ip, port)) {
                Ok(lock) => {
                    return Ok(Self {
                        layout,
                        ip,
                        port,
                        lock,
                    });
                }
                Err(busy) if busy.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
        }
        let message = format!(
            "all {count} blocks of loopback addresses are taken: stop other runs, and any process that \
             listens on all addresses at port {ADDRESS_PORT}"
        );
        Err(io::Error::new(io::ErrorKind::AddrInUse, message))
    }

    /// The address at which node `i` listens, counted from 1.
    ///
    /// # Panics
    /// If `i` is not in `1..=NODES_MAX`.
    pub fn node(&self, i: usize) -> SocketAddr {
        self.slot_address(i, 0)
    }

    /// The address of the proxy that carries connections from `from` to node `to`. Nodes are
    /// counted from 1, and `from == 0` stands for the clients.
    ///
    /// # Panics
    /// If `from` is above [`NODES_MAX`], or `to` is not in `1..=NODES_MAX`.
    pub fn link(&self, from: usize, to: usize) -> SocketAddr {
        assert!(from <= NODES_MAX, "node {from} exceeds {NODES_MAX}");
        self.slot_address(to, 1 + from)
    }

    /// The address that reserves the block.
    pub fn lock(&self) -> SocketAddr {
        SocketAddr::from((self.ip, self.port))
    }

    /// Duplicates the socket that reserves the block, with close-on-exec set. The block stays
    /// reserved while either copy is open.
    pub(super) fn duplicate_lock(&self) -> io::Result<OwnedFd> {
        self.lock.try_clone().map(OwnedFd::from)
    }

    /// The address of one listener of a node: slot 0 is the node itself, the others are its proxies.
    fn slot_address(&self, node: usize, slot: usize) -> SocketAddr {
        assert!(
            (1..=NODES_MAX).contains(&node),
            "node {node} is not in 1..={NODES_MAX}"
        );
        let (host, slot) = (node as u8, slot as u16);
        match self.layout {
            AddressLayout::Addresses => {
                let [a, b, c, _] = self.ip.octets();
                SocketAddr::from(([a, b, c, host], self.port + slot))
            }
            AddressLayout::Ports => {
                let port = self.port + 1 + (u16::from(host) - 1) * PORTS_PER_NODE + slot;
                SocketAddr::from((self.ip, port))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn every_address(block: &AddressBlock) -> Vec<SocketAddr> {
        let mut addresses = vec![block.lock()];
        for to in 1..=NODES_MAX {
            addresses.push(block.node(to));
            addresses.extend((0..=NODES_MAX).map(|from| block.link(from, to)));
        }
        addresses
    }

    #[test]
    fn blocks_held_at_once_share_no_address() {
        for layout in [AddressLayout::Addresses, AddressLayout::Ports] {
            let blocks: Vec<_> = (0..3)
                .map(|_| AddressBlock::reserve(Some(layout)).unwrap())
                .collect();
            let addresses: Vec<_> = blocks.iter().flat_map(every_address).collect();
            let distinct: HashSet<_> = addresses.iter().collect();
            assert_eq!(distinct.len(), addresses.len(), "{layout:?}");
        }
    }

    #[test]
    fn a_block_that_was_just_released_is_not_reserved_again() {
        let reserve = || AddressBlock::reserve(None).unwrap().lock();
        assert_ne!(reserve(), reserve());
    }

    #[test]
    fn ports_stay_below_those_of_outgoing_connections() {
        for layout in [AddressLayout::Addresses, AddressLayout::Ports] {
            for n in [0, layout.block_count() - 1] {
                let (ip, port) = layout.lock_address(n);
                let lock = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
                let block = AddressBlock {
                    layout,
                    ip,
                    port,
                    lock,
                };
                for address in every_address(&block) {
                    assert!((1024..32768).contains(&address.port()), "{address}");
                    assert!(address.ip().is_loopback(), "{address}");
                }
            }
        }
    }

    /// Far from the blocks that other tests of this process reserve.
    fn distant_block() -> u32 {
        first_block_to_try() + 20_000
    }

    #[test]
    fn a_block_is_taken_while_any_copy_of_its_lock_is_open() {
        let block =
            AddressBlock::reserve_first_free(AddressLayout::Addresses, distant_block(), 100)
                .unwrap();
        let address = block.lock();
        let copy = block.duplicate_lock().unwrap();
        drop(block);
        let error = TcpListener::bind(address).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        drop(copy);
        TcpListener::bind(address).unwrap();
    }

    #[test]
    fn exhausting_all_blocks_is_an_error() {
        let start = distant_block() + 1000;
        let _held = AddressBlock::reserve_first_free(AddressLayout::Addresses, start, 1);
        let error =
            AddressBlock::reserve_first_free(AddressLayout::Addresses, start, 1).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        assert!(error.to_string().contains("stop other runs"), "{error}");
    }
}
