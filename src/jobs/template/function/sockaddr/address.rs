//! Attributes and arithmetic of one interface address. Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use num_bigint::BigUint;

use super::ranges::{Block, bits, width};
use crate::data_source::InterfaceAddress;
use crate::function::Outcome;
use crate::go::{Object, Value};

pub(super) fn block(one: &InterfaceAddress) -> Block {
    Block { address: one.address, prefix: one.prefix }
}

/// Formats the address in CIDR notation, without the prefix length of a single address.
pub(super) fn cidr(one: &InterfaceAddress) -> String {
    if one.prefix >= width(one.address) {
        return one.address.to_string();
    }
    format!("{}/{}", one.address, one.prefix)
}

/// Returns the value of `attr` and `join`.
pub(super) fn attribute(one: &InterfaceAddress, name: &str) -> Result<String, String> {
    let (block, number, is_v4) = (block(one), bits(one.address), one.address.is_ipv4());
    let (first, last) = (block.network(), block.network() | block.host_mask());
    let at = |number| block.address_at(number).to_string();
    let digits = usize::from(width(one.address));
    // IPv4 networks reserve their first and last address, except /31 and /32.
    let reserved = u128::from(is_v4 && one.prefix < 31);
    Ok(match name.to_lowercase().as_str() {
        "name" => one.interface.clone(),
        "flags" => {
            let flags = one.flags.iter().filter(|flag| **flag != "bridge");
            flags.map(|flag| flag.to_lowercase()).collect::<Vec<_>>().join("|")
        }
        "type" => if is_v4 { "IPv4" } else { "IPv6" }.to_owned(),
        "string" => cidr(one),
        "address" | "host" => one.address.to_string(),
        "port" => "0".to_owned(),
        "netmask" => at(!block.host_mask()),
        "network" => at(first),
        "mask_bits" => one.prefix.to_string(),
        "binary" => format!("{number:0digits$b}"),
        "hex" => format!("{number:0width$x}", width = digits / 4),
        "first_usable" => at(first + reserved),
        "last_usable" => at(last - reserved),
        "octets" => {
            let octets = match one.address {
                IpAddr::V4(v4) => v4.octets().to_vec(),
                IpAddr::V6(v6) => v6.octets().to_vec(),
            };
            octets.iter().map(u8::to_string).collect::<Vec<_>>().join(" ")
        }
        "size" => (BigUint::from(block.host_mask()) + 1_u8).to_string(),
        "broadcast" if is_v4 => at(last),
        "uint32" if is_v4 => number.to_string(),
        "uint128" if !is_v4 => number.to_string(),
        _ => return Err(format!("unknown address attribute {name:?}")),
    })
}

/// Implements `math`. `address` wraps around the address space, and `network` around the network.
pub(super) fn math(
    operation: &str,
    operand: &str,
    one: InterfaceAddress,
) -> Result<InterfaceAddress, String> {
    let block = block(&one);
    let signed = || {
        let number = operand.parse::<i128>().ok().filter(|_| operand.starts_with(['+', '-']));
        let invalid =
            || format!("invalid operand {operand:?}: expected a signed number, such as +1");
        number.map(i128::cast_unsigned).ok_or_else(invalid)
    };
    let (number, prefix) = match operation.to_lowercase().as_str() {
        "address" => (bits(one.address).wrapping_add(signed()?), one.prefix),
        "network" => (block.network() | (signed()? & block.host_mask()), one.prefix),
        "mask" => {
            let most = width(one.address);
            let prefix = operand.parse::<u8>().ok().filter(|prefix| *prefix <= most);
            let prefix =
                prefix.ok_or_else(|| format!("invalid mask {operand:?}: expected 0 to {most}"))?;
            (Block { prefix, ..block }.network(), prefix.min(one.prefix))
        }
        _ => {
            return Err(format!(
                "unknown operation {operation:?}: expected address, network or mask"
            ));
        }
    };
    Ok(InterfaceAddress { address: block.address_at(number), prefix, ..one })
}

impl Object for InterfaceAddress {
    fn type_name(&self) -> &'static str {
        "sockaddr.IfAddr"
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        let name = match (name, arguments) {
            ("Interface", []) => return Some(Ok(Value::object(self.clone()))),
            ("Name" | "Flags" | "Type", []) => name.to_owned(),
            ("SockAddr", []) => "string".to_owned(),
            ("Attr", [name]) => super::text(name),
            _ => return None,
        };
        Some(attribute(self, &name).map(Value::text))
    }

    fn text(&self) -> Option<String> {
        Some(format!("{}/{} {}", self.address, self.prefix, self.interface))
    }
}
