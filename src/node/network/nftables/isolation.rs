//! Installs the tables of [`crate::isolation`]. Attribute numbers are from
//! `linux/netfilter/nf_tables.h`.

use std::io;
use std::os::fd::OwnedFd;

use super::Nftables;
use super::encode::{self, APPEND, CREATE, REG_1, add_expression};
use super::mesh::{has_mark, set_mark, value};
use crate::isolation::chains::{self, ALLOWED_MARK, Field, Key, Layer, PEERS, Set, Step};
use crate::isolation::members::{Element, Members, Update};
use crate::nfnetlink::wire::{Attributes, Message};
use crate::rules::{Expression, Family};

const LAYERS: [Layer; 2] = [Layer::Bridge, Layer::Inet];

impl Nftables {
    /// Returns a copy of the socket, which keeps the tables that it owns alive.
    pub(crate) fn share(&self) -> io::Result<OwnedFd> {
        self.netlink.share()
    }

    /// Replaces both tables with this name in one transaction.
    pub(crate) fn put_isolation(
        &mut self,
        name: &str,
        is_owned: bool,
        bridge: &str,
        members: &Members,
    ) -> io::Result<()> {
        let mut batch = Batch { table: name, messages: Vec::new() };
        batch.delete_tables();
        for layer in LAYERS {
            batch.push(layer, libc::NFT_MSG_NEWTABLE, CREATE, |a| {
                a.be32(2, if is_owned { encode::TABLE_HAS_OWNER } else { 0 });
            });
        }
        Set::fixed().for_each(|set| batch.add_set(set));
        for layer in LAYERS {
            for chain in chains::chains(layer, bridge, &members.routed) {
                batch.push(layer, libc::NFT_MSG_NEWCHAIN, CREATE, |a| {
                    a.text(3, chain.name);
                    if let Some((hook, priority)) = chain.hook {
                        a.text(7, "filter").nested(4, |h| {
                            h.be32(1, hook.cast_unsigned()).be32(2, priority.cast_unsigned());
                        });
                    }
                });
                batch.add_rules(layer, chain.name, &chain.rules);
            }
        }
        batch.update(&members.all(), members);
        self.commit(batch.messages)
    }

    /// Applies `update`, which led to `members`, to the tables with these names in one transaction.
    pub(crate) fn update_isolation(
        &mut self,
        names: &[String],
        update: &Update,
        members: &Members,
    ) -> io::Result<()> {
        let mut batch = Batch { table: "", messages: Vec::new() };
        for name in names {
            batch.table = name;
            batch.update(update, members);
        }
        self.commit(batch.messages)
    }

    /// Deletes both tables with this name, if they exist.
    pub(crate) fn delete_isolation(&mut self, name: &str) -> io::Result<()> {
        let mut batch = Batch { table: name, messages: Vec::new() };
        batch.delete_tables();
        self.commit(batch.messages)
    }
}

struct Batch<'a> {
    table: &'a str,
    messages: Vec<Message>,
}

impl Batch<'_> {
    fn push(&mut self, layer: Layer, message: i32, flags: u16, fill: impl FnOnce(&mut Attributes)) {
        let mut attributes = Attributes::default();
        fill(attributes.text(1, self.table));
        // `NFPROTO_BRIDGE` or `NFPROTO_INET`.
        let header = [if layer == Layer::Bridge { 7 } else { 1 }, 0, 0, 0];
        self.messages.push(Message::new(encode::kind(message), flags, &header, &attributes));
    }

    fn delete_tables(&mut self) {
        for layer in LAYERS {
            self.push(layer, libc::NFT_MSG_NEWTABLE, CREATE, |_| ());
            self.push(layer, libc::NFT_MSG_DELTABLE, 0, |_| ());
        }
    }

    fn update(&mut self, update: &Update, members: &Members) {
        let sets = |ids: &[u64]| ids.iter().copied().flat_map(Set::of_network).collect::<Vec<_>>();
        for set in sets(&update.added_networks) {
            self.add_set(set);
        }
        self.change_elements(libc::NFT_MSG_DELSETELEM, 0, &update.removed);
        self.change_elements(libc::NFT_MSG_NEWSETELEM, CREATE, &update.added);
        // Deleting a single rule would need its handle.
        let rewrites = !update.removed_networks.is_empty();
        let appended = if rewrites { members.network_ids() } else { update.added_networks.clone() };
        for layer in LAYERS {
            if rewrites {
                self.push(layer, libc::NFT_MSG_DELRULE, 0, |a| {
                    a.text(2, PEERS);
                });
            }
            for id in &appended {
                self.add_rules(layer, PEERS, &chains::peers(layer, *id, &members.routed));
            }
        }
        for set in sets(&update.removed_networks) {
            self.push(set.layer(), libc::NFT_MSG_DELSET, 0, |a| {
                a.text(2, &set.name());
            });
        }
    }

    fn add_set(&mut self, set: Set) {
        let keys = set.keys();
        let concatenate = |(first, start): (u32, u32), (second, rest): (u32, u32)| {
            (first << 6 | second, start + rest.next_multiple_of(4))
        };
        let (kind, length) =
            keys.iter().copied().map(key_type).reduce(concatenate).unwrap_or_default();
        let id = u32::try_from(self.messages.len()).unwrap_or_default();
        self.push(set.layer(), libc::NFT_MSG_NEWSET, CREATE, |a| {
            a.text(2, &set.name()).be32(3, 0).be32(4, kind).be32(5, length).be32(10, id);
            if let Some(data) = user_data(&keys) {
                a.bytes(13, &data);
            }
        });
    }

    /// `elements` are sorted by set.
    fn change_elements(&mut self, message: i32, flags: u16, elements: &[Element]) {
        let sets = elements.chunk_by(|one, other| one.0 == other.0);
        for chunk in sets.flat_map(|set| set.chunks(encode::MAX_ELEMENTS_PER_MESSAGE)) {
            let set = chunk[0].0;
            self.push(set.layer(), message, flags, |a| {
                a.text(2, &set.name()).nested(3, |list| {
                    for (_, key) in chunk {
                        list.nested(1, |element| value(element, 1, key));
                    }
                });
            });
        }
    }

    fn add_rules(&mut self, layer: Layer, chain: &str, rules: &[Vec<Step>]) {
        for rule in rules {
            self.push(layer, libc::NFT_MSG_NEWRULE, CREATE | APPEND, |a| {
                a.text(2, chain).nested(4, |list| {
                    for step in rule {
                        encode_step(list, layer, step);
                    }
                });
            });
        }
    }
}

/// Returns the byte order and the `typeof` with which the `nft` tool lists a set so that it loads
/// again. The numbers are from libnftnl's `udata.h` and the tool's `expression.h`.
fn user_data(keys: &[Key]) -> Option<Vec<u8>> {
    let item = |kind: u8, bytes: &[u8]| {
        [&[kind, u8::try_from(bytes.len()).unwrap_or_default()][..], bytes].concat()
    };
    let number = |kind: u8, number: u32| item(kind, &number.to_ne_bytes());
    let expression =
        |kind: u32, data: &[Vec<u8>]| [number(0, kind), item(1, &data.concat())].concat();
    // `@th,72,120` and `iifname`.
    let target =
        || expression(7, &[(0, 0), (1, 0), (2, 3), (3, 72), (4, 120)].map(|(a, b)| number(a, b)));
    let link = || expression(9, &[number(0, 6)]);
    match keys {
        [Key::Link] => Some(number(0, 1)),
        [Key::Target] => Some([number(0, 2), item(3, &target())].concat()),
        [Key::Link, Key::Target] => {
            Some(item(3, &expression(13, &[item(0, &link()), item(1, &target())])))
        }
        _ => None,
    }
}

/// Returns the type ID of the `nft` tool, and the length in bytes.
fn key_type(key: Key) -> (u32, u32) {
    match key {
        Key::Link => (41, 16),
        Key::Mac => (9, 6),
        Key::V4 => (encode::TYPE_IPV4, 4),
        Key::V6 => (encode::TYPE_IPV6, 16),
        Key::Target => (4, 15),
        Key::Port => (encode::TYPE_SERVICE, 2),
    }
}

fn encode_step(list: &mut Attributes, layer: Layer, step: &Step) {
    match step {
        Step::Plain(Expression::Family(family)) if layer == Layer::Bridge => {
            let ether_type: u16 = if *family == Family::V4 { 0x0800 } else { 0x86dd };
            encode::meta(list, libc::NFT_META_PROTOCOL);
            encode::compare(list, libc::NFT_CMP_EQ, &ether_type.to_be_bytes());
        }
        Step::Plain(expression) => encode::encode(list, expression),
        Step::Starts(field, bytes) => {
            load(list, *field, REG_1, u32::try_from(bytes.len()).unwrap_or_default());
            encode::compare(list, libc::NFT_CMP_EQ, bytes);
        }
        Step::In(fields, set) => look_up(list, fields, *set, 0),
        Step::NotIn(fields, set) => look_up(list, fields, *set, libc::NFT_LOOKUP_F_INV),
        Step::RoutedTo(link) => {
            // Result 2 is the name of the output link, and flag 2 selects the destination.
            add_expression(list, "fib", |d| {
                d.be32(1, REG_1).be32(2, 2).be32(3, 2);
            });
            let mut name = link.as_bytes().to_vec();
            name.resize(libc::IFNAMSIZ, 0);
            encode::compare(list, libc::NFT_CMP_EQ, &name);
        }
        Step::Marked => has_mark(list, ALLOWED_MARK),
        Step::Mark => set_mark(list, ALLOWED_MARK),
        Step::Jump(chain) => super::filter::encode_step(list, &crate::filter::Step::Jump(chain)),
    }
}

fn look_up(list: &mut Attributes, fields: &[Field], set: Set, flags: i32) {
    let mut register = libc::NFT_REG32_00.cast_unsigned();
    for (field, key) in fields.iter().zip(set.keys()) {
        let (_, length) = key_type(key);
        load(list, *field, register, length);
        register += length.div_ceil(4);
    }
    add_expression(list, "lookup", |d| {
        d.text(1, &set.name()).be32(2, REG_1).be32(5, flags.cast_unsigned());
    });
}

/// `length` is the number of bytes to load from a header.
fn load(list: &mut Attributes, field: Field, register: u32, length: u32) {
    let keyed = |list: &mut Attributes, name: &str, key: i32| {
        add_expression(list, name, |d| {
            d.be32(1, register).be32(2, key.cast_unsigned());
            if field == Field::OriginalPort {
                d.bytes(3, &[0]);
            }
        });
    };
    // Base 0 is the link header, 1 the network header and 2 the transport header.
    let (base, offset) = match field {
        Field::InputLink => return keyed(list, "meta", libc::NFT_META_IIFNAME),
        Field::OutputLink => return keyed(list, "meta", libc::NFT_META_OIFNAME),
        Field::EtherType => return keyed(list, "meta", libc::NFT_META_PROTOCOL),
        Field::Transport => return keyed(list, "meta", libc::NFT_META_L4PROTO),
        Field::OriginalPort => return keyed(list, "ct", libc::NFT_CT_PROTO_DST),
        Field::Direction => return keyed(list, "ct", libc::NFT_CT_DIRECTION),
        Field::SourceMac => (0, 6),
        Field::ArpSender => (1, 14),
        Field::Source(ip) => (1, if ip == Key::V4 { 12 } else { 8 }),
        Field::Destination(ip) => (1, if ip == Key::V4 { 16 } else { 24 }),
        Field::IcmpType => (2, 0),
        Field::Port => (2, 2),
        Field::NeighbourTarget => (2, 8),
        Field::TargetKey => (2, 9),
    };
    encode::payload(list, register, base, offset, length);
}
