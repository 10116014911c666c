//! Installs the table of [`crate::mesh::table`]. Attribute numbers are from
//! `linux/netfilter/nf_tables.h`.

use std::io;
use std::net::IpAddr;

use super::Nftables;
use super::encode::{self, CREATE, REG_1, TableLifetime, add_expression, add_rule, object};
use super::filter::encode_step as encode_filter_step;
use crate::filter;
use crate::mesh::table::{BYPASS_MARK, FAMILIES, Step, Table};
use crate::nfnetlink::wire::{Attributes, Message};
use crate::rules::Family;

/// `NFT_CT_DST_IP` and `NFT_CT_DST_IP6`.
const CT_DESTINATION_V4: u32 = 20;
const CT_DESTINATION_V6: u32 = 22;
const TCP_SYN: u8 = 2;

impl Nftables {
    /// Creates this connection's table, or replaces its contents, in one transaction.
    pub(crate) fn put_mesh(&mut self, desired: &Table) -> io::Result<()> {
        let name = self.table.clone();
        self.commit(rewrite(&name, desired)).or_else(|error| {
            tracing::debug!(%error, table = name, "network: failed to update the table in place; recreating it");
            let mut messages = vec![encode::add_table(&name), encode::delete_table(&name)];
            messages.extend(rewrite(&name, desired));
            self.commit(messages)
        })
    }
}

fn set_name(family: Family) -> &'static str {
    match family {
        Family::V4 => "peers4",
        Family::V6 => "peers6",
    }
}

fn rewrite(table: &str, desired: &Table) -> Vec<Message> {
    let mut messages =
        vec![encode::put_table(table, TableLifetime::UntilDeleted), encode::delete_rules(table)];
    messages.extend(fill(table, desired));
    messages
}

/// Builds the sets, chains and rules of a table that has no rules.
pub(super) fn fill(table: &str, desired: &Table) -> Vec<Message> {
    let mut messages = Vec::new();
    for (family, id) in FAMILIES.into_iter().zip(1..) {
        let is_member = |address: &&IpAddr| address.is_ipv4() == (family == Family::V4);
        let members: Vec<IpAddr> = desired.peers.iter().filter(is_member).copied().collect();
        messages.extend(put_set(table, family, id, &members));
    }
    for chain in &desired.chains {
        messages.push(encode::add_base_chain(
            table,
            chain.name,
            chain.hook,
            chain.priority,
            chain.kind,
        ));
        messages.extend(chain.rules.iter().map(|it| add_rule(table, chain.name, it, encode_step)));
    }
    messages
}

fn put_set(table: &str, family: Family, id: u32, members: &[IpAddr]) -> Vec<Message> {
    let name = set_name(family);
    let (key_type, key_length) = match family {
        Family::V4 => (encode::TYPE_IPV4, 4),
        Family::V6 => (encode::TYPE_IPV6, 16),
    };
    let create = object(table, libc::NFT_MSG_NEWSET, CREATE, |a| {
        a.text(2, name).be32(3, 0).be32(4, key_type).be32(5, key_length).be32(10, id);
    });
    let flush = object(table, libc::NFT_MSG_DELSETELEM, 0, |a| {
        a.text(2, name);
    });
    let fill = members.chunks(encode::MAX_ELEMENTS_PER_MESSAGE).map(|chunk| {
        object(table, libc::NFT_MSG_NEWSETELEM, CREATE, |a| {
            a.text(2, name).nested(3, |list| {
                for address in chunk {
                    list.nested(1, |element| value(element, 1, &encode::address_bytes(*address)));
                }
            });
        })
    });
    [create, flush].into_iter().chain(fill).collect()
}

fn encode_step(list: &mut Attributes, step: &Step) {
    match step {
        Step::Plain(expression) => encode::encode(list, expression),
        Step::ToPeer(family) => look_up_destination(list, *family, 0),
        Step::NotToPeer(family) => look_up_destination(list, *family, libc::NFT_LOOKUP_F_INV),
        Step::Reply => encode_filter_step(list, &filter::Step::Reply),
        Step::FromKind(kind) => encode_filter_step(list, &filter::Step::FromKind(kind)),
        Step::OpenedTo { network, mask } => {
            let key = if network.is_ipv4() { CT_DESTINATION_V4 } else { CT_DESTINATION_V6 };
            // Direction 0 is the original one.
            add_expression(list, "ct", |d| {
                d.be32(1, REG_1).be32(2, key).bytes(3, &[0]);
            });
            encode::mask(list, &encode::address_bytes(*mask));
            encode::compare(list, libc::NFT_CMP_EQ, &encode::address_bytes(*network));
        }
        Step::Marked => has_mark(list, BYPASS_MARK),
        Step::Mark => set_mark(list, BYPASS_MARK),
        Step::ClampMss(mss) => {
            encode::payload(list, REG_1, 2, 13, 1);
            encode::mask(list, &[TCP_SYN]);
            encode::compare(list, libc::NFT_CMP_NEQ, &[0]);
            load(list, &mss.to_be_bytes());
            // Writes two bytes at offset 2 of TCP option 2. The kernel never raises an MSS.
            add_expression(list, "exthdr", |d| {
                d.bytes(2, &[2]).be32(3, 2).be32(4, 2).be32(6, 1).be32(7, REG_1);
            });
        }
        Step::SetSource(address) => {
            load(list, &encode::address_bytes(*address));
            source_nat(list, if address.is_ipv4() { Family::V4 } else { Family::V6 });
        }
        Step::KeepSource(family) => {
            match family {
                Family::V4 => encode::payload(list, REG_1, 1, 12, 4),
                Family::V6 => encode::payload(list, REG_1, 1, 8, 16),
            }
            source_nat(list, *family);
        }
    }
}

pub(super) fn has_mark(list: &mut Attributes, bit: u32) {
    encode::meta(list, libc::NFT_META_MARK);
    encode::mask(list, &bit.to_ne_bytes());
    encode::compare(list, libc::NFT_CMP_NEQ, &[0; 4]);
}

pub(super) fn set_mark(list: &mut Attributes, bit: u32) {
    encode::meta(list, libc::NFT_META_MARK);
    add_expression(list, "bitwise", |d| {
        d.be32(1, REG_1).be32(2, REG_1).be32(3, 4);
        value(d, 4, &(!bit).to_ne_bytes());
        value(d, 5, &bit.to_ne_bytes());
    });
    add_expression(list, "meta", |d| {
        d.be32(2, libc::NFT_META_MARK.cast_unsigned()).be32(3, REG_1);
    });
}

pub(super) fn value(attributes: &mut Attributes, kind: u16, bytes: &[u8]) {
    attributes.nested(kind, |data| {
        data.bytes(1, bytes);
    });
}

fn load(list: &mut Attributes, bytes: &[u8]) {
    add_expression(list, "immediate", |d| value(d.be32(1, REG_1), 2, bytes));
}

fn look_up_destination(list: &mut Attributes, family: Family, flags: i32) {
    match family {
        Family::V4 => encode::payload(list, REG_1, 1, 16, 4),
        Family::V6 => encode::payload(list, REG_1, 1, 24, 16),
    }
    add_expression(list, "lookup", |d| {
        d.text(1, set_name(family)).be32(2, REG_1).be32(5, flags.cast_unsigned());
    });
}

fn source_nat(list: &mut Attributes, family: Family) {
    add_expression(list, "nat", |d| {
        d.be32(1, 0).be32(2, encode::family_number(family).into()).be32(3, REG_1);
    });
}
