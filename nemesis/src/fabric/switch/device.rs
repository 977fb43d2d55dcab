//! TUN devices: one end is a network interface in the namespace of the thread that opens it, the
//! other a file from which the switch reads whole packets and to which it writes them.
//!
//! Each packet is preceded by a `virtio_net_hdr`. This lets the kernel skip unneeded checksums and
//! hand over up to 64 KiB of a TCP stream as one *super-packet* (segmentation offload).
#![expect(
    unsafe_code,
    reason = "unsafe is allowed for the ioctls that create and configure interfaces, which have no safe wrapper"
)]

use std::ffi::CString;
use std::fs::{File, OpenOptions};
use std::io;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;

use nix::libc;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, sendto, socket,
};

use super::packet::PREFIX;
use super::refusal::{Refusal, SwitchSetupStep};

/// The largest packet on the wire, in bytes, as in Ethernet.
const MTU: i32 = 1500;
/// The number of packets that the kernel may queue for the switch. If setting this fails, the
/// kernel's default of 500 applies.
const QUEUE_PACKETS: i32 = 4096;
/// The device through which TUN interfaces are created.
const CLONE_DEVICE: &str = "/dev/net/tun";
/// The interface name. The kernel replaces `%d` with the first free number.
pub(super) const INTERFACE: &str = "tribunal%d";
/// The interface name in containers, whose images often expect Docker's.
pub(super) const CONTAINER_INTERFACE: &str = "eth0";

mod request {
    use nix::libc;
    nix::ioctl_readwrite_bad!(make, libc::TUNSETIFF, libc::ifreq);
    nix::ioctl_write_int_bad!(offload, libc::TUNSETOFFLOAD);
    nix::ioctl_write_ptr_bad!(address, libc::SIOCSIFADDR, libc::ifreq);
    nix::ioctl_write_ptr_bad!(netmask, libc::SIOCSIFNETMASK, libc::ifreq);
    nix::ioctl_write_ptr_bad!(mtu, libc::SIOCSIFMTU, libc::ifreq);
    nix::ioctl_write_ptr_bad!(queue, libc::SIOCSIFTXQLEN, libc::ifreq);
    nix::ioctl_write_ptr_bad!(flags, libc::SIOCSIFFLAGS, libc::ifreq);
    nix::ioctl_write_ptr_bad!(route, libc::SIOCADDRT, libc::rtentry);
}

type InterfaceName = [libc::c_char; libc::IFNAMSIZ];

fn interface_name(text: &str) -> InterfaceName {
    let mut name = [0; libc::IFNAMSIZ];
    for (to, from) in name.iter_mut().zip(text.bytes()) {
        *to = from as libc::c_char;
    }
    name
}

/// Creates an `ifreq` that has only the interface name set.
fn new_ifreq(ifr_name: InterfaceName) -> libc::ifreq {
    let empty = libc::sockaddr {
        sa_family: 0,
        sa_data: [0; 14],
    };
    libc::ifreq {
        ifr_name,
        ifr_ifru: libc::__c_anonymous_ifr_ifru { ifru_addr: empty },
    }
}

fn ifreq_with_address(name: InterfaceName, address: Ipv4Addr) -> libc::ifreq {
    let mut request = new_ifreq(name);
    request.ifr_ifru.ifru_addr = to_sockaddr(address);
    request
}

fn to_sockaddr(address: Ipv4Addr) -> libc::sockaddr {
    let mut sa_data = [0; 14];
    // Lay out `sa_data` as in a `sockaddr_in`: skip the two bytes of the port, then write the
    // address.
    for (to, from) in sa_data.iter_mut().skip(2).zip(address.octets()) {
        *to = from as libc::c_char;
    }
    libc::sockaddr {
        sa_family: libc::AF_INET as libc::sa_family_t,
        sa_data,
    }
}

/// The switch's end of a TUN device. Dropping it removes the interface.
#[derive(Debug)]
pub(super) struct Tun {
    file: File,
    name: String,
}

impl Tun {
    /// Creates a non-blocking interface with this address in this thread's namespace.
    pub(super) fn open(name: &str, address: Ipv4Addr, netmask: Ipv4Addr) -> Result<Self, Refusal> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(libc::O_NONBLOCK | libc::O_CLOEXEC)
            .open(CLONE_DEVICE)
            .map_err(SwitchSetupStep::OpenTun.error_mapper())?;
        let mut request = new_ifreq(interface_name(name));
        let flags = libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_VNET_HDR;
        request.ifr_ifru.ifru_flags = flags as libc::c_short;
        // SAFETY: the file is open, and `request` is an initialised `ifreq` that we own. TUNSETIFF
        // only writes the interface name into it.
        unsafe { request::make(file.as_raw_fd(), &raw mut request) }
            .map_err(|e| SwitchSetupStep::MakeInterface.error_mapper()(e.into()))?;
        let name = request.ifr_name.iter().take_while(|byte| **byte != 0);
        let name = name.map(|byte| char::from(byte.to_ne_bytes()[0])).collect();
        let tun = Self { file, name };
        tun.set_segmentation_offload(true)
            .and_then(|()| configure_interface(request.ifr_name, address, netmask))
            .map_err(SwitchSetupStep::SetUpInterface.error_mapper())?;
        Ok(tun)
    }

    /// Gives the interface another address, under the label `NAME:number`. The calling thread must be
    /// in the interface's namespace.
    pub(super) fn add_address(
        &self,
        number: usize,
        address: Ipv4Addr,
        netmask: Ipv4Addr,
    ) -> io::Result<()> {
        let label = interface_name(&format!("{}:{number}", self.name));
        set_address(label, address, netmask)
    }

    /// Routes a range of addresses through the interface. The calling thread must be in the
    /// interface's namespace.
    pub(super) fn add_route(&self, destination: Ipv4Addr, netmask: Ipv4Addr) -> io::Result<()> {
        let (name, socket) = (CString::new(self.name.as_str())?, open_control_socket()?);
        // SAFETY: `rtentry` has only integers and pointers, for which zero is a valid value.
        let mut route: libc::rtentry = unsafe { std::mem::zeroed() };
        route.rt_dst = to_sockaddr(destination);
        route.rt_genmask = to_sockaddr(netmask);
        route.rt_flags = libc::RTF_UP;
        route.rt_dev = name.as_ptr().cast_mut();
        // SAFETY: the socket is open, and `route` is initialised. The kernel only reads `rt_dev`,
        // and `name` outlives the call.
        unsafe { request::route(socket.as_raw_fd(), &route) }?;
        Ok(())
    }

    /// Sets whether the kernel may pass many segments of a TCP stream to the switch as one large
    /// packet.
    pub(super) fn set_segmentation_offload(&self, is_enabled: bool) -> io::Result<()> {
        let segmentation = if is_enabled {
            libc::TUN_F_TSO4 | libc::TUN_F_TSO_ECN
        } else {
            0
        };
        let features = (libc::TUN_F_CSUM | segmentation) as libc::c_int;
        // SAFETY: the file is an open TUN device, and TUNSETOFFLOAD takes a plain number.
        unsafe { request::offload(self.file.as_raw_fd(), features) }?;
        Ok(())
    }

    /// Reads one packet with its header; returns its length.
    pub(super) fn read_packet(&self, buffer: &mut [u8]) -> io::Result<usize> {
        (&self.file).read(buffer)
    }

    /// Writes one packet with its header.
    pub(super) fn write_packet(&self, packet: &[u8]) -> io::Result<()> {
        (&self.file).write(packet).map(drop)
    }
}

impl AsFd for Tun {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

/// Delivers packets within one namespace, through its loopback interface. The kernel would drop a
/// packet with a loopback source address that arrives on a TUN device.
#[derive(Debug)]
pub(super) struct LoopbackSender(OwnedFd);

impl LoopbackSender {
    /// Opens a sender for this thread's namespace. A raw socket of this protocol receives nothing.
    pub(super) fn open() -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let raw = socket(AddressFamily::Inet, SockType::Raw, flags, SockProtocol::Raw)?;
        Ok(Self(raw))
    }

    /// Sends a packet, given with its `virtio_net_hdr`, to an address of the namespace.
    pub(super) fn send(&self, packet: &[u8], destination: Ipv4Addr) -> io::Result<()> {
        let destination = SockaddrIn::from(SocketAddrV4::new(destination, 0));
        let packet = packet.get(PREFIX..).unwrap_or_default();
        sendto(self.0.as_raw_fd(), packet, &destination, MsgFlags::empty())?;
        Ok(())
    }
}

/// Whether this thread's namespace has a route to the address.
pub(super) fn has_route_to(address: Ipv4Addr) -> io::Result<bool> {
    // Connecting a UDP socket only looks up the route; it sends nothing.
    Ok(open_control_socket()?.connect((address, 1)).is_ok())
}

/// A socket for ioctl calls about interfaces of this thread's namespace.
fn open_control_socket() -> io::Result<UdpSocket> {
    UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
}

fn set_address(name: InterfaceName, address: Ipv4Addr, netmask: Ipv4Addr) -> io::Result<()> {
    let socket = open_control_socket()?;
    // SAFETY: the socket is open, and each request is an initialised `ifreq` with an address.
    unsafe {
        request::address(socket.as_raw_fd(), &ifreq_with_address(name, address))?;
        request::netmask(socket.as_raw_fd(), &ifreq_with_address(name, netmask))?;
    }
    Ok(())
}

fn configure_interface(
    name: InterfaceName,
    address: Ipv4Addr,
    netmask: Ipv4Addr,
) -> io::Result<()> {
    set_address(name, address, netmask)?;
    let socket = open_control_socket()?;
    let fd = socket.as_raw_fd();
    let mut mtu = new_ifreq(name);
    mtu.ifr_ifru.ifru_mtu = MTU;
    let mut queue = new_ifreq(name);
    queue.ifr_ifru.ifru_metric = QUEUE_PACKETS;
    // SAFETY: the socket is open, and each request is an initialised `ifreq` in which the member
    // that netdevice(7) requires for this ioctl is set.
    unsafe {
        request::mtu(fd, &mtu)?;
        // This ioctl fails in a user namespace, where the default queue length is good enough.
        let _ = request::queue(fd, &queue);
    }
    bring_interface_up(name)
}

fn bring_interface_up(name: InterfaceName) -> io::Result<()> {
    let mut flags = new_ifreq(name);
    flags.ifr_ifru.ifru_flags = (libc::IFF_UP | libc::IFF_RUNNING) as libc::c_short;
    let socket = open_control_socket()?;
    // SAFETY: the socket is open, and the request an initialised `ifreq` with flags.
    unsafe { request::flags(socket.as_raw_fd(), &flags) }?;
    Ok(())
}

/// Brings up the loopback interface in this thread's network namespace.
///
/// # Errors
/// Fails if the kernel does not permit it.
pub fn loopback_up() -> io::Result<()> {
    bring_interface_up(interface_name("lo"))
}

/// Gives the loopback interface of this thread's namespace a second address. If there is none besides
/// 127.0.0.1, glibc's `getaddrinfo` with `AI_ADDRCONFIG` finds no IPv4 address for any name.
pub(in crate::fabric) fn add_loopback_alias() -> io::Result<()> {
    let (address, netmask) = (Ipv4Addr::new(127, 0, 1, 1), Ipv4Addr::new(255, 0, 0, 0));
    set_address(interface_name("lo:1"), address, netmask)
}
