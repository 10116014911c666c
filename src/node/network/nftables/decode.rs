//! Decodes nftables responses. The inverse of [`super::encode`], with the same attribute numbers.
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use crate::nfnetlink::wire::{Reply, attributes, text};
use crate::rules::{Element, Family, Map};

fn find(bytes: &[u8], wanted_kind: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(kind, _)| *kind == wanted_kind).map(|(_, value)| value)
}

/// Returns an attribute of the object in `reply`.
fn attribute<'a>(reply: &Reply<'a>, wanted_kind: u16) -> Option<&'a [u8]> {
    find(reply.body.get(4..)?, wanted_kind)
}

/// Returns a counter's packet count.
pub(super) fn packets(counter: &Reply<'_>) -> Option<u64> {
    let data = attribute(counter, 4)?;
    find(data, 2)?.first_chunk().copied().map(u64::from_be_bytes)
}

/// Returns the chain's name if it belongs to `table`.
pub(super) fn chain(reply: &Reply<'_>, table: &str) -> Option<String> {
    attribute(reply, 1).filter(|name| text(name) == table)?;
    attribute(reply, 3).map(text)
}

/// Decodes the elements of `map`. Yields `None` for an element in a format that stead does not
/// write.
pub(super) fn elements(reply: &Reply<'_>, map: Map) -> impl Iterator<Item = Option<Element>> {
    attributes(attribute(reply, 3).unwrap_or_default()).map(move |(_, one)| element(one, map))
}

fn element(bytes: &[u8], map: Map) -> Option<Element> {
    let value = |kind| find(find(bytes, kind)?, 1);
    let (key, data) = (value(1)?, value(2)?);
    let (address, port) = if map.by_address {
        pair(key, map.family).map(|(address, port)| (Some(address), port))?
    } else {
        (None, port(key)?)
    };
    let (target, target_port) = pair(data, map.family)?;
    Some(Element { map, address, port, target, target_port })
}

fn pair(bytes: &[u8], family: Family) -> Option<(IpAddr, u16)> {
    let (address, rest) = match family {
        Family::V4 => bytes.split_first_chunk::<4>().map(|(v4, rest)| ((*v4).into(), rest))?,
        Family::V6 => bytes.split_first_chunk::<16>().map(|(v6, rest)| ((*v6).into(), rest))?,
    };
    Some((address, port(rest)?))
}

fn port(bytes: &[u8]) -> Option<u16> {
    bytes.first_chunk().copied().map(u16::from_be_bytes)
}
