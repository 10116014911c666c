//! Installs and reads the table of [`crate::filter`]. Attribute numbers are from
//! `linux/netfilter/nf_tables.h`.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use super::encode::{self, CREATE, REG_1, TableLifetime, add_expression, add_rule, object};
use super::{Nftables, decode};
use crate::filter::{Chain, Entry, Filter, Set, SetId, Step};
use crate::nfnetlink::wire::{Attributes, Message, attributes, text};
use crate::rules::{Element, Family, Map};

/// `NFT_META_IIFKIND`, since Linux 5.1.
const META_INPUT_KIND: i32 = 26;

impl Nftables {
    /// Changes the table `name` from `current` to `desired` in one transaction. `current` is `None`
    /// if the table's state is unknown.
    pub(crate) fn put_filter(
        &mut self,
        name: &str,
        current: Option<&Filter>,
        desired: &Filter,
    ) -> io::Result<()> {
        if let Some(current) = current.filter(|current| current.chains == desired.chains) {
            let removed = current.entries.difference(&desired.entries);
            let mut messages = change_entries(name, libc::NFT_MSG_DELSETELEM, 0, removed);
            let added = desired.entries.difference(&current.entries);
            messages.extend(change_entries(name, libc::NFT_MSG_NEWSETELEM, CREATE, added));
            if self.commit(messages).is_ok() {
                return Ok(());
            }
        }
        self.commit(rewrite(name, desired)).or_else(|error| {
            tracing::debug!(%error, table = name, "network: failed to update the table in place; recreating it");
            let mut messages = vec![encode::add_table(name), encode::delete_table(name)];
            messages.extend(rewrite(name, desired));
            self.commit(messages)
        })
    }

    /// Reads the set entries of the table `name`. A missing table has none.
    pub(crate) fn filter_entries(&mut self, name: &str) -> io::Result<BTreeSet<Entry>> {
        let mut entries = BTreeSet::new();
        for set in SetId::all() {
            let request = object(name, libc::NFT_MSG_GETSETELEM, 0, |a| {
                a.text(2, &set.name());
            });
            ignore_missing(self.netlink.dump(request, |reply| {
                let list = reply.attributes(4).find(|(kind, _)| *kind == 3);
                let elements = attributes(list.map(|(_, list)| list).unwrap_or_default());
                entries.extend(elements.filter_map(|(_, element)| entry(set, element)));
            }))?;
        }
        Ok(entries)
    }

    /// Reads the DNAT elements of the main table. A missing table has none.
    pub(crate) fn redirects(&mut self) -> io::Result<Vec<Element>> {
        let mut elements = Vec::new();
        for map in Map::all() {
            ignore_missing(self.netlink.dump(encode::get_elements(&self.table, map), |reply| {
                elements.extend(decode::elements(reply, map).flatten());
            }))?;
        }
        Ok(elements)
    }

    /// Returns the names of all chains, in any table and family.
    pub(crate) fn all_chain_names(&mut self) -> io::Result<Vec<String>> {
        let kind = encode::kind(libc::NFT_MSG_GETCHAIN);
        let mut names = Vec::new();
        self.netlink.dump(Message::new(kind, 0, &[0; 4], &Attributes::default()), |reply| {
            names.extend(reply.attributes(4).find(|(kind, _)| *kind == 3).map(|(_, n)| text(n)));
        })?;
        Ok(names)
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Builds the messages that create the table, or replace its rules and entries in place.
fn rewrite(table: &str, desired: &Filter) -> Vec<Message> {
    let mut messages =
        vec![encode::put_table(table, TableLifetime::UntilDeleted), encode::delete_rules(table)];
    messages.extend(fill(table, desired));
    messages
}

/// Builds the sets, chains and rules of a table that has no rules.
pub(super) fn fill(table: &str, desired: &Filter) -> Vec<Message> {
    let mut messages = Vec::new();
    for (set, id) in SetId::all().zip(1..) {
        messages.push(add_set(table, set, id));
        // Without a list of elements, this deletes all of them.
        messages.push(object(table, libc::NFT_MSG_DELSETELEM, 0, |a| {
            a.text(2, &set.name());
        }));
    }
    messages.extend(change_entries(table, libc::NFT_MSG_NEWSETELEM, CREATE, &desired.entries));
    messages.extend(desired.chains.iter().map(|chain| add_chain(table, chain)));
    for chain in &desired.chains {
        messages.extend(chain.rules.iter().map(|it| add_rule(table, chain.name, it, encode_step)));
    }
    messages
}

fn add_set(table: &str, set: SetId, id: u32) -> Message {
    let (key_type, key_length) = match set {
        SetId(_, None) => (encode::TYPE_SERVICE, 2),
        SetId(Set::Peers | Set::Nodes, Some(Family::V4)) => (encode::TYPE_IPV4, 4),
        SetId(Set::Peers | Set::Nodes, Some(Family::V6)) => (encode::TYPE_IPV6, 16),
        SetId(_, Some(Family::V4)) => (encode::TYPE_IPV4 << 6 | encode::TYPE_SERVICE, 8),
        SetId(_, Some(Family::V6)) => (encode::TYPE_IPV6 << 6 | encode::TYPE_SERVICE, 20),
    };
    object(table, libc::NFT_MSG_NEWSET, CREATE, |a| {
        a.text(2, &set.name()).be32(3, 0).be32(4, key_type).be32(5, key_length).be32(10, id);
    })
}

fn add_chain(table: &str, chain: &Chain) -> Message {
    let name = chain.name;
    match chain.hook {
        Some((hook, priority)) => encode::add_chain_at(table, name, hook, priority, "filter"),
        None => object(table, libc::NFT_MSG_NEWCHAIN, CREATE, |a| {
            a.text(3, name);
        }),
    }
}

pub(super) fn encode_step(list: &mut Attributes, step: &Step) {
    match step {
        Step::Plain(expression) => encode::encode(list, expression),
        Step::In(set) => {
            load_key(list, *set);
            add_expression(list, "lookup", |d| {
                d.text(1, &set.name()).be32(2, REG_1);
            });
        }
        Step::Reply => {
            add_expression(list, "ct", |d| {
                d.be32(1, REG_1).be32(2, libc::NFT_CT_DIRECTION.cast_unsigned());
            });
            encode::compare(list, libc::NFT_CMP_EQ, &[1]);
        }
        Step::NotRouted => destination_is_not(list, libc::RTN_UNICAST),
        Step::ToGroup => destination_is_not(list, libc::RTN_LOCAL),
        Step::Syn => {
            // Of the flags SYN and ACK, only SYN is set.
            encode::payload(list, REG_1, 2, 13, 1);
            encode::mask(list, &[0x12]);
            encode::compare(list, libc::NFT_CMP_EQ, &[0x02]);
        }
        Step::HasPriority(priority) => {
            encode::meta(list, libc::NFT_META_PRIORITY);
            encode::compare(list, libc::NFT_CMP_EQ, &priority.to_ne_bytes());
        }
        Step::SetPriority(priority) => {
            add_expression(list, "immediate", |d| {
                d.be32(1, REG_1).nested(2, |data| {
                    data.bytes(1, &priority.to_ne_bytes());
                });
            });
            add_expression(list, "meta", |d| {
                d.be32(2, libc::NFT_META_PRIORITY.cast_unsigned()).be32(3, REG_1);
            });
        }
        Step::FromKind(kind) => encode::compare_link(list, META_INPUT_KIND, kind, libc::NFT_CMP_EQ),
        Step::Jump(chain) => add_expression(list, "immediate", |d| {
            d.be32(1, encode::REG_VERDICT).nested(2, |data| {
                data.nested(2, |verdict| {
                    verdict.be32(1, libc::NFT_JUMP.cast_unsigned()).text(2, chain);
                });
            });
        }),
    }
}

fn destination_is_not(list: &mut Attributes, address_type: u8) {
    add_expression(list, "fib", |d| {
        d.be32(1, REG_1).be32(2, 3).be32(3, 2);
    });
    encode::compare(list, libc::NFT_CMP_NEQ, &u32::from(address_type).to_ne_bytes());
}

/// Loads the packet fields that form the key of `set`.
fn load_key(list: &mut Attributes, set: SetId) {
    match set {
        SetId(_, None) => encode::destination_port(list, REG_1),
        SetId(Set::Peers | Set::Nodes, Some(Family::V4)) => encode::payload(list, REG_1, 1, 12, 4),
        SetId(Set::Peers | Set::Nodes, Some(Family::V6)) => encode::payload(list, REG_1, 1, 8, 16),
        SetId(_, Some(Family::V4)) => {
            encode::payload(list, REG_1, 1, 16, 4);
            encode::destination_port(list, encode::REG32_01);
        }
        SetId(_, Some(Family::V6)) => {
            encode::payload(list, REG_1, 1, 24, 16);
            encode::destination_port(list, encode::REG32_04);
        }
    }
}

/// `entries` must be sorted, which groups them by set and family.
fn change_entries<'a>(
    table: &str,
    message: i32,
    flags: u16,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Vec<Message> {
    let entries: Vec<&Entry> = entries.into_iter().collect();
    let sets = entries.chunk_by(|one, two| one.set_id() == two.set_id());
    let encode_chunk = |chunk: &[&Entry]| {
        object(table, message, flags, |a| {
            a.text(2, &chunk[0].set_id().name()).nested(3, |list| {
                for entry in chunk {
                    list.nested(1, |element| {
                        element.nested(1, |data| {
                            data.bytes(1, &key(entry));
                        });
                    });
                }
            });
        })
    };
    sets.flat_map(|set| set.chunks(encode::MAX_ELEMENTS_PER_MESSAGE)).map(encode_chunk).collect()
}

fn key(entry: &Entry) -> Vec<u8> {
    let mut key = entry.address.map(encode::address_bytes).unwrap_or_default();
    key.extend(entry.port.into_iter().flat_map(u16::to_be_bytes));
    if entry.address.is_some() {
        // Each part of a concatenation fills whole 4-byte registers.
        key.resize(key.len().next_multiple_of(4), 0);
    }
    key
}

fn entry(set: SetId, element: &[u8]) -> Option<Entry> {
    let (_, data) = attributes(element).find(|(kind, _)| *kind == 1)?;
    let (_, key) = attributes(data).find(|(kind, _)| *kind == 1)?;
    let (address, rest): (Option<IpAddr>, &[u8]) = match set.1 {
        None => (None, key),
        Some(Family::V4) => key.split_first_chunk::<4>().map(|(a, r)| (Some((*a).into()), r))?,
        Some(Family::V6) => key.split_first_chunk::<16>().map(|(a, r)| (Some((*a).into()), r))?,
    };
    Some(Entry { set: set.0, address, port: rest.first_chunk().copied().map(u16::from_be_bytes) })
}
