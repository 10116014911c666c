//! The protocol, address and range of a Compose port, which Nomad's `port` block cannot express.
//!
//! They are part of the label, because that reaches the scheduler, the node's usage and the
//! network: `port_53` is TCP, and `port_53_only_udp_at_10-0-0-2_in_5300_5310` has all three.
//!
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use super::TaskGroup;
use crate::job_meta;
pub use crate::job_meta::EXACT_PORTS_META;

/// The host side of a port. The default is TCP on the addresses of its host network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Binding {
    /// UDP instead of TCP.
    pub is_udp: bool,
    /// The only address of the port.
    pub address: Option<IpAddr>,
    /// The first and the last number from which a dynamic port is chosen.
    pub range: Option<(u16, u16)>,
}

impl Binding {
    /// Parses a label. Trailing underscores, which make labels unique, are ignored.
    pub fn of(label: &str) -> Option<Self> {
        let rest = label.strip_prefix("port_")?.trim_end_matches('_');
        let (number, rest) = rest.split_once("_only_").unwrap_or((rest, "tcp"));
        number.parse::<u16>().ok()?;
        let (mut words, mut binding) = (rest.split('_'), Self::default());
        binding.is_udp = words.next().filter(|word| matches!(*word, "tcp" | "udp"))? == "udp";
        while let Some(word) = words.next() {
            let value = words.next()?;
            match word {
                "at" => {
                    let parse = |separator: &str| value.replace('-', separator).parse().ok();
                    binding.address = Some(parse(".").or_else(|| parse(":"))?);
                }
                "in" => binding.range = Some((value.parse().ok()?, words.next()?.parse().ok()?)),
                _ => return None,
            }
        }
        Some(binding)
    }

    /// Returns the label for the port `number`.
    pub fn label(self, number: u16) -> String {
        if self == Self::default() {
            return format!("port_{number}");
        }
        let address = self.address.map(|ip| ip.to_canonical().to_string().replace(['.', ':'], "-"));
        let address = address.map(|text| format!("_at_{text}")).unwrap_or_default();
        let range = self.range.map(|(first, last)| format!("_in_{first}_{last}"));
        let protocol = if self.is_udp { "udp" } else { "tcp" };
        format!("port_{number}_only_{protocol}{address}{}", range.unwrap_or_default())
    }

    /// Whether both cannot have the same number on one host.
    pub fn overlaps(self, other: Self) -> bool {
        self.is_udp == other.is_udp && self.address.zip(other.address).is_none_or(|(a, b)| a == b)
    }
}

/// Returns the only address of the port with this label.
pub fn address(label: &str) -> Option<IpAddr> {
    Binding::of(label)?.address
}

/// Whether the ports with these labels can have the same number.
pub fn are_disjoint(one: &str, other: &str) -> bool {
    Binding::of(one).zip(Binding::of(other)).is_some_and(|(one, other)| !one.overlaps(other))
}

/// Returns the names of the protocols that a port of `group` is published for.
pub fn protocols(group: &TaskGroup, label: &str) -> &'static [&'static str] {
    match Binding::of(label).filter(|_| job_meta::exact_ports(group).is_set()) {
        Some(binding) if binding.is_udp => &["udp"],
        Some(_) => &["tcp"],
        None => &["tcp", "udp"],
    }
}

/// Whether a port of a project exists only for the ingress.
pub fn is_route(label: &str) -> bool {
    label.starts_with("route_")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn labels_round_trip(is_udp: bool, ip: Option<IpAddr>, range: Option<(u16, u16)>) {
            let binding = Binding { is_udp, address: ip.map(|ip| ip.to_canonical()), range };
            prop_assert_eq!(Binding::of(&(binding.label(53) + "_")), Some(binding));
        }
    }

    #[test]
    fn other_labels_collide_as_in_nomad() {
        assert!(are_disjoint("port_53", "port_53_only_udp"));
        assert!(
            !are_disjoint("dns", "port_53_only_udp") && !are_disjoint("port_53", "port_53_udp")
        );
    }
}
