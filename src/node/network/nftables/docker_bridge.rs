//! Encodes the rules of [`crate::docker_bridge`]. Attribute numbers are from
//! `linux/netfilter/nf_tables.h`. Pure: no I/O, clock or randomness.

use super::encode::{self, REG_1, REG32_01, add_expression};
use crate::docker_bridge::{ADDRESS, Rule, Step};
use crate::nfnetlink::wire::{Attributes, Message};

/// Appends `rules` to their chains, which must exist.
pub(super) fn add_rules(table: &str, rules: &[Rule]) -> Vec<Message> {
    rules.iter().map(|(chain, steps)| encode::add_rule(table, chain, steps, encode_step)).collect()
}

fn encode_step(list: &mut Attributes, step: &Step) {
    match step {
        Step::Plain(expression) => encode::encode(list, expression),
        Step::NotLocal => {
            // The address type of the destination is not `RTN_LOCAL`.
            add_expression(list, "fib", |d| {
                d.be32(1, REG_1).be32(2, 3).be32(3, 2);
            });
            encode::compare(list, libc::NFT_CMP_NEQ, &2_u32.to_ne_bytes());
        }
        Step::RedirectAs(map, gateway) => {
            // The key is the destination XOR a constant. `nft` cannot load a saved ruleset that
            // has the gateway itself in a key.
            let difference = ADDRESS.to_bits() ^ gateway.to_bits();
            encode::payload(list, REG_1, 1, 16, 4);
            add_expression(list, "bitwise", |d| {
                d.be32(1, REG_1).be32(2, REG_1).be32(3, 4);
                data(d, 4, &[0xff; 4]);
                data(d, 5, &difference.to_be_bytes());
            });
            encode::destination_port(list, REG32_01);
            add_expression(list, "lookup", |d| {
                d.text(1, map.name()).be32(2, REG_1).be32(3, REG_1);
            });
            dnat(list, true);
        }
        Step::RedirectTo(address, port) => {
            load(list, REG_1, &address.octets());
            if let Some(port) = port {
                load(list, REG32_01, &port.to_be_bytes());
            }
            dnat(list, port.is_some());
        }
    }
}

fn data(attributes: &mut Attributes, kind: u16, value: &[u8]) {
    attributes.nested(kind, |data| {
        data.bytes(1, value);
    });
}

pub(super) fn load(list: &mut Attributes, register: u32, value: &[u8]) {
    add_expression(list, "immediate", |d| data(d.be32(1, register), 2, value));
}

/// Applies IPv4 DNAT to the address, and the port, in the registers.
pub(super) fn dnat(list: &mut Attributes, with_port: bool) {
    add_expression(list, "nat", |d| {
        d.be32(1, 1).be32(2, 2).be32(3, REG_1);
        if with_port {
            d.be32(5, REG32_01);
        }
    });
}
