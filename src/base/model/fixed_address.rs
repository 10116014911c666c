//! Reads the addresses and DNS names that containers request on the bridge, under Docker's and
//! Podman's option names. The containers of a group share one interface, so these options apply
//! to the whole allocation.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde_json::Value;

use super::bind_mount::items;
use super::endpoint::Endpoint;
use super::group::TaskGroup;
use super::task::Task;

/// Maximum number of `network_aliases` of one task.
pub const MAX_ALIASES: usize = 32;

/// The options that [`FixedAddresses`] is read from.
pub const OPTIONS: [&str; 5] =
    ["ipv4_address", "ipv6_address", "static_ips", "mac_address", "static_mac"];

/// Addresses that an allocation's interface must have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FixedAddresses {
    /// IPv4 address.
    pub v4: Option<Ipv4Addr>,
    /// IPv6 address.
    pub v6: Option<Ipv6Addr>,
    /// MAC address.
    pub mac: Option<[u8; 6]>,
}

impl FixedAddresses {
    /// Whether no address is requested.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the value of one of [`OPTIONS`]. Fails with the reason if it is invalid, or differs
    /// from an earlier value of the same kind.
    pub fn add(&mut self, option: &str, text: &str) -> Result<(), String> {
        fn set<T: PartialEq + Copy>(slot: &mut Option<T>, value: T) -> bool {
            *slot.get_or_insert(value) == value
        }
        let invalid = |expected: &str| Err(format!("invalid value {text:?}: expected {expected}"));
        let is_set = match (option, text.parse::<IpAddr>()) {
            ("ipv4_address" | "static_ips", Ok(IpAddr::V4(v4))) => set(&mut self.v4, v4),
            ("ipv6_address" | "static_ips", Ok(IpAddr::V6(v6))) => set(&mut self.v6, v6),
            ("ipv4_address", _) => return invalid("an IPv4 address"),
            ("ipv6_address", _) => return invalid("an IPv6 address"),
            ("static_ips", _) => return invalid("an IP address"),
            _ => match parse_mac(text) {
                Some(mac) => set(&mut self.mac, mac),
                None => return invalid("a unicast MAC address such as 02:42:ac:11:00:02"),
            },
        };
        is_set.then_some(()).ok_or_else(|| {
            format!(
                "{text:?} is a second address of its kind, but the containers of a group share \
                 one interface; hint: remove one, or move its task to another group"
            )
        })
    }
}

/// Returns each address option of the group's containers with its value as written.
pub fn written(group: &TaskGroup) -> impl Iterator<Item = (&'static str, &str)> {
    group.tasks.iter().flat_map(of_task)
}

/// Like [`written`], for one task.
pub fn of_task(task: &Task) -> impl Iterator<Item = (&'static str, &str)> {
    let options = OPTIONS.into_iter().filter(|_| task.is_container());
    options.flat_map(move |key| texts(task, key).map(move |text| (key, text)))
}

/// Whether two groups request the same address, so that they cannot run on one node at once.
pub fn collide(one: &TaskGroup, other: &TaskGroup) -> bool {
    written(one).any(|(_, own)| written(other).any(|(_, text)| text.eq_ignore_ascii_case(own)))
        || Endpoint::of(one).fixed().any(|own| Endpoint::of(other).fixed().any(|it| it == own))
}

/// Returns the `network_aliases` of `task` as written.
pub fn aliases(task: &Task) -> impl Iterator<Item = &str> {
    texts(task, "network_aliases").take(MAX_ALIASES)
}

fn texts<'a>(task: &'a Task, key: &'static str) -> impl Iterator<Item = &'a str> {
    let values = task.config.iter().flat_map(move |config| items(config, key));
    values.filter_map(Value::as_str).filter(|text| !text.is_empty())
}

/// Whether `name` can be queried in DNS. Docker also allows `_`.
pub fn is_alias(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

/// Parses six hexadecimal bytes separated by `:` or `-`. The kernel rejects multicast and zero.
fn parse_mac(text: &str) -> Option<[u8; 6]> {
    let byte = |part: &str| {
        let is_hex = part.len() == 2 && part.bytes().all(|b| b.is_ascii_hexdigit());
        u8::from_str_radix(part, 16).ok().filter(|_| is_hex)
    };
    let bytes: Vec<u8> = text.split([':', '-']).map(byte).collect::<Option<_>>()?;
    let mac: [u8; 6] = bytes.try_into().ok()?;
    (mac[0] & 1 == 0 && mac != [0; 6]).then_some(mac)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_one_kind_must_agree() {
        let mut fixed = FixedAddresses::default();
        fixed.add("ipv4_address", "10.0.0.2").unwrap();
        fixed.add("static_ips", "10.0.0.2").unwrap();
        fixed.add("static_ips", "fd00::2").unwrap();
        fixed.add("static_mac", "02-42-AC-11-00-02").unwrap();
        assert_eq!(fixed.mac, Some([2, 0x42, 0xac, 0x11, 0, 2]));
        assert!(fixed.add("static_ips", "10.0.0.3").unwrap_err().contains("second address"));
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for (option, text) in [
            ("ipv4_address", "fd00::2"),
            ("ipv4_address", "10.0.0.2/24"),
            ("ipv6_address", "10.0.0.2"),
            ("mac_address", "01:00:5e:00:00:01"),
            ("mac_address", "00:00:00:00:00:00"),
            ("mac_address", "02:42:ac:11:00"),
            ("mac_address", "+2:42:ac:11:00:02"),
        ] {
            let error = FixedAddresses::default().add(option, text).unwrap_err();
            assert!(error.starts_with("invalid value"), "{error}");
        }
    }
}
