//! CIDR blocks, and the special-purpose address ranges that go-sockaddr knows by RFC number.
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Space-separated blocks by RFC number.
const RFCS: &[(u32, &str)] = &[
    (919, "255.255.255.255/32"),
    (1112, "224.0.0.0/4"),
    (1122, "0.0.0.0/8 127.0.0.0/8"),
    (1918, "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16"),
    (2544, "198.18.0.0/15"),
    (2765, "::ffff:0:0/96"),
    (2928, "2001::/16"),
    (3056, "2002::/16"),
    (3068, "192.88.99.0/24 2002:c058:6301::/120"),
    (3171, "224.0.0.0/4"),
    (
        3330,
        "0.0.0.0/8 10.0.0.0/8 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.2.0/24 \
         192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 224.0.0.0/4 240.0.0.0/4",
    ),
    (3849, "2001:db8::/32"),
    (3927, "169.254.0.0/16"),
    (4038, "::ffff:0:0/96"),
    (4193, "fc00::/7"),
    (4291, "::/96 ::ffff:0:0/96 fe80::/10 fec0::/10 ff00::/8"),
    (4380, "2001::/32"),
    (4773, "2001::/23"),
    (4843, "2001:10::/28"),
    (5180, "2001:200::/48"),
    (5735, "192.0.2.0/24 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24"),
    (5737, "192.0.2.0/24 198.51.100.0/24 203.0.113.0/24"),
    (6052, "64:ff9b::/96"),
    (6333, "192.0.0.0/29"),
    (6598, "100.64.0.0/10"),
    (6666, "100::/64"),
    (6890, SPECIAL_PURPOSE),
    (7335, "192.0.0.0/29"),
];

/// The special-purpose address registries of RFC 6890.
const SPECIAL_PURPOSE: &str = "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 \
    172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 \
    198.51.100.0/24 203.0.113.0/24 240.0.0.0/4 ::/127 ::ffff:0:0/96 64:ff9b::/96 100::/64 \
    2001::/23 2001:db8::/32 2002::/16 fc00::/7 fe80::/10";

/// The blocks of RFC 6890 that routers do not forward.
const NOT_FORWARDABLE: &str = "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 192.0.0.0/24 192.0.2.0/24 \
    198.51.100.0/24 203.0.113.0/24 240.0.0.0/4 ::/127 ::ffff:0:0/96 2001:10::/28 2001:db8::/32 \
    fe80::/10";

/// An address with a prefix length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) address: IpAddr,
    pub(super) prefix: u8,
}

impl Block {
    /// Parses CIDR notation. A bare address is a block of one.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/').map_or((text, None), |(a, p)| (a, Some(p)));
        let address: IpAddr = address.parse().ok()?;
        let prefix = prefix.map_or_else(|| Some(width(address)), |prefix| prefix.parse().ok())?;
        (prefix <= width(address)).then_some(Self { address, prefix })
    }

    /// Returns the bits of an address that lie outside the prefix.
    pub(super) fn host_mask(self) -> u128 {
        let host_bits = width(self.address).saturating_sub(self.prefix);
        u128::MAX.checked_shr(128 - u32::from(host_bits)).unwrap_or(0)
    }

    /// Returns the first address of the block as a number.
    pub(super) fn network(self) -> u128 {
        bits(self.address) & !self.host_mask()
    }

    /// Returns the address of the block's family with the low bits of `number`.
    pub(super) fn address_at(self, number: u128) -> IpAddr {
        let [.., a, b, c, d] = number.to_be_bytes();
        match self.address {
            IpAddr::V4(_) => Ipv4Addr::new(a, b, c, d).into(),
            IpAddr::V6(_) => Ipv6Addr::from_bits(number).into(),
        }
    }

    fn has(self, address: IpAddr) -> bool {
        self.address.is_ipv4() == address.is_ipv4()
            && bits(address) & !self.host_mask() == self.network()
    }

    /// Returns whether all of `other` lies in this block.
    pub(super) fn contains(self, other: Self) -> bool {
        self.has(other.address) && self.prefix <= other.prefix
    }
}

/// Returns the length of the address in bits.
pub(super) fn width(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

pub(super) fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => v4.to_bits().into(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

fn blocks(text: &str) -> impl Iterator<Item = Block> {
    text.split_whitespace().filter_map(Block::parse)
}

/// Returns the blocks that an RFC reserves.
pub(super) fn of_rfc(number: &str) -> Option<Vec<Block>> {
    let number: u32 = number.parse().ok()?;
    RFCS.iter().find(|(known, _)| *known == number).map(|(_, text)| blocks(text).collect())
}

pub(super) fn is_special(address: IpAddr) -> bool {
    blocks(SPECIAL_PURPOSE).any(|block| block.has(address))
}

pub(super) fn is_forwardable(address: IpAddr) -> bool {
    !blocks(NOT_FORWARDABLE).any(|block| block.has(address))
}

pub(super) fn is_private(address: IpAddr) -> bool {
    is_special(address) && is_forwardable(address)
}

pub(super) fn is_public(address: IpAddr) -> bool {
    !is_special(address) && !address.is_multicast()
}

pub(super) fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_block_is_valid() {
        for text in RFCS.iter().map(|(_, text)| *text).chain([NOT_FORWARDABLE]) {
            assert_eq!(blocks(text).count(), text.split_whitespace().count(), "{text}");
            assert!(blocks(text).all(|block| block.network() == bits(block.address)), "{text}");
        }
    }
}
