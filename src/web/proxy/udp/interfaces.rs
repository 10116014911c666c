//! Recognizes a private source on a datagram from the internet, where anyone can forge it.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use stead_routes::settings::is_private;
use stead_sys::clock;
use stead_sys::udp::DatagramAddrs;

/// A flood must not make the proxy list the interfaces for each datagram.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The public addresses of the host, which are read on demand.
#[derive(Default)]
pub(super) struct Interfaces {
    read_at: Option<Instant>,
    /// Each with the index of its interface. `None` if they could not be read.
    public: Option<Vec<(u32, IpAddr)>>,
}

fn public_addresses() -> Option<Vec<(u32, IpAddr)>> {
    let public = |found: InterfaceAddress| {
        let address =
            found.address.filter(|_| !found.flags.contains(InterfaceFlags::IFF_LOOPBACK))?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        let ip = v4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::from(it.ip())))?;
        (!is_private(ip)).then_some((found.interface_name, ip))
    };
    let all = getifaddrs().ok()?.filter_map(public);
    all.map(|(name, ip)| Some((if_nametoindex(name.as_str()).ok()?, ip))).collect()
}

impl Interfaces {
    /// Whether a private source has reached a public address through an interface that has one.
    pub(super) fn is_suspect(&mut self, addresses: &DatagramAddrs) -> bool {
        let source = addresses.client.ip().to_canonical();
        if !is_private(source) || is_private(addresses.local) {
            return false;
        }
        if self.read_at.is_none_or(|at| at.elapsed() >= MAX_AGE) {
            *self = Self { read_at: Some(clock::monotonic()), public: public_addresses() };
        }
        let Some(public) = &self.public else { return true };
        let arrival = (addresses.interface, source.is_ipv4());
        public.iter().any(|(index, ip)| (*index, ip.is_ipv4()) == arrival)
    }
}
