//! System calls of a tunnel for which no safe wrapper exists.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt as _;

use nix::errno::Errno;

use super::LINK;

/// `struct ifreq`, with the member `ifr_flags`.
#[repr(C, align(8))]
struct InterfaceRequest {
    name: [u8; libc::IFNAMSIZ],
    flags: u16,
    padding: [u8; 22],
}

/// Attaches to the TUN link without blocking I/O, and creates it if it is missing. The link outlives
/// the descriptor. Each frame starts with a `virtio_net_hdr`, and may hold up to 64 KiB of TCP.
#[expect(unsafe_code, reason = "TUN devices are configured with ioctl")]
pub fn open_tun() -> io::Result<File> {
    let mut options = File::options();
    let tun = options.read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun");
    let tun = tun.map_err(|error| {
        let hint = "in a container, load `wireguard` on its host or pass this device through";
        io::Error::new(error.kind(), format!("failed to open /dev/net/tun: {error}; hint: {hint}"))
    })?;
    let flags = u16::try_from(libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_VNET_HDR);
    let flags = flags.map_err(io::Error::other)?;
    let mut request = InterfaceRequest { name: [0; libc::IFNAMSIZ], flags, padding: [0; 22] };
    request.name[..LINK.len()].copy_from_slice(LINK.as_bytes());
    // SAFETY: `request` has the layout of `struct ifreq`, and outlives the call.
    Errno::result(unsafe { libc::ioctl(tun.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    let offloads = libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6;
    for (command, value) in [(libc::TUNSETOFFLOAD, offloads), (libc::TUNSETPERSIST, 1)] {
        let value = libc::c_ulong::from(value);
        // SAFETY: both commands take an integer, and access no memory of this process.
        Errno::result(unsafe { libc::ioctl(tun.as_raw_fd(), command, value) })?;
    }
    Ok(tun)
}

/// Lets routers fragment the socket's IPv4 datagrams, as the kernel's WireGuard does. A narrow path
/// then works even if it drops ICMP.
#[expect(unsafe_code, reason = "nix has no wrapper for `IP_MTU_DISCOVER`")]
pub fn allow_fragmentation(socket: &impl AsFd) -> io::Result<()> {
    let (fd, value) = (socket.as_fd().as_raw_fd(), libc::IP_PMTUDISC_DONT);
    let pointer = (&raw const value).cast();
    // SAFETY: `pointer` refers to four bytes that outlive the call.
    let result = unsafe { libc::setsockopt(fd, libc::SOL_IP, libc::IP_MTU_DISCOVER, pointer, 4) };
    Ok(Errno::result(result).map(drop)?)
}

/// The route of a UDP datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UdpPath {
    /// The source address that the kernel selects.
    pub source: IpAddr,
    /// MTU of the link or route, or the lower one that ICMP has reported.
    pub mtu: u32,
}

/// Looks up the route to `destination`, and sends nothing.
pub fn path_to(destination: SocketAddr) -> io::Result<UdpPath> {
    let (any, level, option): (IpAddr, _, _) = match destination {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED.into(), libc::SOL_IP, libc::IP_MTU),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED.into(), libc::SOL_IPV6, libc::IPV6_MTU),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(destination)?;
    Ok(UdpPath { source: socket.local_addr()?.ip(), mtu: integer(socket.as_fd(), level, option)? })
}

#[expect(unsafe_code, reason = "nix has no wrapper for `IPV6_MTU`")]
fn integer(socket: BorrowedFd<'_>, level: i32, option: i32) -> io::Result<u32> {
    let (fd, mut value, mut length) = (socket.as_raw_fd(), 0_u32, 4);
    let pointer = (&raw mut value).cast();
    // SAFETY: `pointer` refers to `length` writable bytes, and both outlive the call.
    Errno::result(unsafe { libc::getsockopt(fd, level, option, pointer, &raw mut length) })?;
    Ok(value)
}
