//! Creates the bridge for the first allocation, repairs external changes to it, and removes it on
//! request.

use std::io;
use std::net::{IpAddr, Ipv6Addr};

use netlink_packet_route::link::InfoKind;

use super::error::NetworkError;
use super::link::{Link, LinkAddress, RouteSocket};
use super::plan::Settings;
use super::sysctl::{self, Sysctls};

/// Locally administered MAC address: 02, then `stead` in ASCII. It is fixed so that it does not
/// change as links are added.
const MAC_ADDRESS: [u8; 6] = [0x02, b's', b't', b'e', b'a', b'd'];
const LINK_LOCAL: IpAddr = IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1));
pub(crate) const DEFAULT_MTU: u32 = 1500;

/// Link kinds whose presence suggests that another program relies on IP forwarding.
const FORWARDING_LINK_KINDS: [&str; 8] =
    ["bridge", "tun", "wireguard", "vxlan", "ppp", "ipip", "gre", "sit"];

/// Desired state of the bridge.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bridge<'a> {
    pub(crate) name: &'a str,
    pub(crate) settings: &'a Settings,
    /// `None` uses the MTU of the default route's link.
    pub(crate) mtu: Option<u32>,
    /// The MTU that the allocations have. It overrides `mtu`, and also applies to an existing link.
    pub(crate) mtu_in_use: Option<u32>,
}

impl Bridge<'_> {
    /// Creates whatever is missing of the bridge, its addresses and the sysctls, and returns the
    /// link. `known` is the result of an earlier call. If that link is still up, only the MTU and the
    /// sysctls are rechecked. Adds the name of each changed object to `changed`.
    pub(crate) fn ensure(
        &self,
        known: Option<&Link>,
        links: &mut RouteSocket,
        sysctls: &mut Sysctls,
        changed: &mut Vec<String>,
    ) -> Result<Link, NetworkError> {
        let failed = |action| move |source| self.failed(action, source);
        let mut link = match links.find(self.name).map_err(failed("find"))? {
            Some(link) if link.kind == Some(InfoKind::Bridge) => link,
            Some(_) => return Err(NetworkError::NotABridge { name: self.name.to_owned() }),
            None => self.create(links)?,
        };
        // Below 1280, a link has no IPv6 sysctls.
        if let Some(mtu) = self.mtu_in_use.filter(|mtu| *mtu != link.mtu) {
            links.set_mtu(link.index, mtu).map_err(failed("set the MTU"))?;
            link.mtu = mtu;
            changed.push(format!("the MTU of `{}`", self.name));
        }
        self.apply_sysctls(sysctls, changed)?;
        if link.is_up && known.is_some_and(|known| known.index == link.index) {
            return Ok(link);
        }
        let addresses = links.addresses().map_err(failed("list addresses"))?;
        // Neighbour discovery for forwarded packets needs a link-local address. The kernel creates
        // one only when the link comes up.
        let is_link_local = |a: &LinkAddress| {
            a.index == link.index
                && matches!(a.address, IpAddr::V6(v6) if v6.is_unicast_link_local())
        };
        let is_lost = link.is_running
            && self.settings.subnet_v6.is_some()
            && !addresses.iter().any(is_link_local);
        for (address, prefix) in self.addresses().chain(is_lost.then_some((LINK_LOCAL, 64))) {
            let has = |a: &LinkAddress| a.index == link.index && a.address == address;
            if !addresses.iter().any(has) {
                let added = links.add_address(link.index, address, prefix);
                added.map_err(failed("add an address"))?;
                changed.push(format!("address {address} of `{}`", self.name));
            }
        }
        if !link.is_up {
            links.up(link.index).map_err(failed("bring the link up"))?;
            changed.push(format!("link `{}`", self.name));
        }
        Ok(link)
    }

    /// Removes the bridge and restores the sysctls. Returns every failure. With `remembers`,
    /// sysctls that stay changed also stay recorded.
    pub(crate) fn remove(
        &self,
        links: &mut RouteSocket,
        sysctls: &mut Sysctls,
        remembers: bool,
    ) -> Vec<NetworkError> {
        let mut failures = Vec::new();
        if let Err(source) = links.delete(self.name) {
            failures.push(self.failed("delete", source));
        }
        let others = links.all().unwrap_or_default();
        let others_forward = others
            .iter()
            // The mesh forwards only for the bridge.
            .filter(|link| link.name != crate::mesh::LINK)
            .filter_map(|link| link.kind.as_ref())
            .any(|kind| FORWARDING_LINK_KINDS.contains(&kind.to_string().as_str()));
        let should_restore = |key: &str| !others_forward || !is_needed_for_forwarding(key);
        if let Err(source) = sysctls.restore(should_restore, remembers) {
            let key = "all changed by stead".to_owned();
            failures.push(NetworkError::Sysctl { key, action: "restore", source });
        }
        failures
    }

    fn create(&self, links: &mut RouteSocket) -> Result<Link, NetworkError> {
        self.check_no_overlap(links)?;
        let failed = |action| move |source| self.failed(action, source);
        let mtu = match self.mtu_in_use.or(self.mtu) {
            Some(mtu) => mtu,
            None => {
                links.default_mtu().map_err(failed("determine the MTU"))?.unwrap_or(DEFAULT_MTU)
            }
        };
        links.add_bridge(self.name, MAC_ADDRESS).map_err(failed("create"))?;
        let index = links.index(self.name).map_err(failed("find"))?;
        links.set_mtu(index, mtu).map_err(failed("set the MTU"))?;
        let found = links.find(self.name).map_err(failed("find"))?;
        found.ok_or_else(|| self.failed("find", io::Error::from_raw_os_error(libc::ENODEV)))
    }

    /// Fails if another link has an address in the bridge's subnet, which would make routing
    /// ambiguous.
    fn check_no_overlap(&self, links: &mut RouteSocket) -> Result<(), NetworkError> {
        let failed = |source| self.failed("list addresses", source);
        let addresses = links.addresses().map_err(failed)?;
        let Settings { subnet_v4, subnet_v6, .. } = self.settings;
        let conflict = addresses.iter().find_map(|a| match a.address {
            IpAddr::V4(v4) => subnet_v4.overlaps(v4, a.prefix).then(|| (a, subnet_v4.to_string())),
            IpAddr::V6(v6) => {
                let subnet = subnet_v6.filter(|subnet| subnet.overlaps(v6, a.prefix))?;
                Some((a, subnet.to_string()))
            }
        });
        let Some((address, subnet)) = conflict else { return Ok(()) };
        let all = links.all().map_err(failed)?;
        let link = all.into_iter().find(|link| link.index == address.index);
        let link = link.map(|link| link.name).unwrap_or_default();
        Err(NetworkError::SubnetInUse { subnet, link, address: address.address })
    }

    fn addresses(&self) -> impl Iterator<Item = (IpAddr, u8)> {
        let v4 = self.settings.subnet_v4;
        let v6 = self.settings.subnet_v6.map(|v6| (v6.gateway().into(), v6.prefix()));
        std::iter::once((v4.gateway().into(), v4.prefix())).chain(v6)
    }

    fn apply_sysctls(
        &self,
        sysctls: &mut Sysctls,
        changed: &mut Vec<String>,
    ) -> Result<(), NetworkError> {
        let mut set = |key: String, value: &str| match sysctls.set(&key, value) {
            Err(source) => Err(NetworkError::Sysctl { key, action: "set", source }),
            Ok(is_changed) => {
                changed.extend(is_changed.then(|| sysctl::describe(&key)));
                Ok(())
            }
        };
        set("net/ipv4/ip_forward".to_owned(), "1")?;
        // Allows DNAT from 127.0.0.1 into the bridge. It is set only on the bridge, and the `guard`
        // chain blocks other loopback-addressed traffic.
        set(format!("net/ipv4/conf/{}/route_localnet", self.name), "1")?;
        if self.settings.subnet_v6.is_none() {
            return Ok(());
        }
        set(format!("net/ipv6/conf/{}/accept_ra", self.name), "0")?;
        // Neighbour discovery waits for duplicate address detection on the link-local address,
        // which would make the first allocation unreachable for two seconds.
        set(format!("net/ipv6/conf/{}/accept_dad", self.name), "0")?;
        set(format!("net/ipv6/conf/{}/disable_ipv6", self.name), "0")?;
        if sysctl::read("net/ipv6/conf/all/forwarding").is_ok_and(|value| value == "0") {
            // With forwarding on, router advertisements are ignored unless `accept_ra` is 2, so the
            // host could lose its IPv6 route. Set it first, because enabling forwarding drops such
            // routes immediately.
            for link in sysctl::links_accepting_ra() {
                set(format!("net/ipv6/conf/{link}/accept_ra"), "2")?;
            }
        }
        set("net/ipv6/conf/all/forwarding".to_owned(), "1")
    }

    fn failed(&self, action: &'static str, source: io::Error) -> NetworkError {
        NetworkError::Link { name: self.name.to_owned(), action, source }
    }
}

fn is_needed_for_forwarding(key: &str) -> bool {
    key == "net/ipv4/ip_forward"
        || key == sysctl::TCP_MIGRATE_REQ
        || key == "net/ipv6/conf/all/forwarding"
        || key.ends_with("/accept_ra")
}
