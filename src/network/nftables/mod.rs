//! ◇ Puts the tables of [`super::rules`] and [`super::dns`] into the kernel. Each change is one transaction: all of it or
//! nothing.
//!
//! To a packet a transaction is atomic only chain by chain. It may pass a new chain before the commit and the deleted one after it, and
//! so meet neither's rules: its connection is refused. Hence a table is changed in place, and made anew only where that fails.

mod decode;
mod encode;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;

use encode::Lasts;

use super::netlink::wire::Message;
use super::netlink::{Netlink, Protocol};
use super::rules::{self, Element, Table};

/// The connection to nftables.
#[derive(Debug)]
pub(crate) struct Nat {
    netlink: Netlink,
    table: String,
}

impl Nat {
    /// `table` is the name of the table that outlives this connection.
    pub(crate) fn open(table: String) -> io::Result<Self> {
        Ok(Self { netlink: Netlink::open(Protocol::Netfilter)?, table })
    }

    /// The number by which notifications name our own changes.
    pub(crate) fn port(&self) -> io::Result<u32> {
        self.netlink.port()
    }

    /// Replaces the table, whatever is there, by `table` with these elements. A port that both publish answers all the time.
    pub(crate) fn replace(&mut self, table: &Table, elements: &[Element]) -> io::Result<()> {
        self.put(&self.table.clone(), Lasts::UntilDeleted, table, elements)
    }

    /// The same for another table, of this name, which the kernel deletes when this connection ends: so also when the
    /// process is killed. Linux before 5.12 refuses it.
    pub(crate) fn replace_own(
        &mut self,
        name: &str,
        table: &Table,
        elements: &[Element],
    ) -> io::Result<()> {
        self.put(name, Lasts::WhileConnected, table, elements)
    }

    fn put(
        &mut self,
        name: &str,
        lasts: Lasts,
        table: &Table,
        elements: &[Element],
    ) -> io::Result<()> {
        let found = self.read(name, table);
        let amended =
            found.and_then(|found| self.commit(amendment(name, lasts, &found, table, elements)));
        amended.or_else(|error| {
            tracing::debug!(%error, table = name, "network: the table is made anew");
            self.commit(replacement(name, lasts, table, elements))
        })
    }

    /// What the table of this name has now. An error unless it has the maps of `wanted`.
    fn read(&mut self, name: &str, wanted: &Table) -> io::Result<Found> {
        let (mut chains, mut elements) = (Vec::new(), Vec::new());
        for map in &wanted.maps {
            let ask = encode::get_elements(name, *map);
            self.netlink.dump_whole(ask, |reply| elements.extend(decode::elements(reply, *map)))?;
        }
        let ask = encode::get_chains(name);
        self.netlink.dump_whole(ask, |reply| chains.extend(decode::chain(reply, name)))?;
        let elements = elements.into_iter().collect::<Option<_>>();
        let elements = elements.ok_or_else(|| io::Error::other("an element is not of our kind"))?;
        Ok(Found { chains, elements })
    }

    /// Publishes the ports of one plan.
    pub(crate) fn add(&mut self, elements: &[Element]) -> io::Result<()> {
        self.commit(by_map(&self.table, elements, encode::add_elements))
    }

    /// Ends the publication of ports that [`Self::add`] began.
    pub(crate) fn remove(&mut self, elements: &[Element]) -> io::Result<()> {
        self.commit(by_map(&self.table, elements, encode::delete_elements))
    }

    /// Deletes a table of ours. Nothing happens when there is none.
    pub(crate) fn delete(&mut self, name: &str) -> io::Result<()> {
        self.commit(vec![encode::add_table(name), encode::delete_table(name)])
    }

    /// How many packets a counter of ours has seen.
    pub(crate) fn count(&mut self, counter: &str) -> io::Result<u64> {
        let mut packets = None;
        let ask = encode::get_counter(&self.table, counter);
        self.netlink.get(ask, |reply| packets = decode::packets(reply))?;
        packets.ok_or_else(|| io::Error::other("the kernel's answer has no count"))
    }

    fn commit(&mut self, changes: Vec<Message>) -> io::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let last = changes.len();
        self.netlink.transact(encode::transaction(changes), last)
    }
}

/// What a table in the kernel has beside its rules.
struct Found {
    chains: Vec<String>,
    elements: BTreeSet<Element>,
}

/// Makes `table` of what was `found`. Chains and elements that both have stay; all rules are written again.
fn amendment(
    name: &str,
    lasts: Lasts,
    found: &Found,
    table: &Table,
    elements: &[Element],
) -> Vec<Message> {
    let mut messages = vec![encode::put_table(name, lasts), encode::delete_rules(name)];
    let is_unwanted = |chain: &&String| table.chains.iter().all(|wanted| wanted.name != *chain);
    let unwanted = found.chains.iter().filter(is_unwanted);
    messages.extend(unwanted.map(|chain| encode::delete_chain(name, chain)));
    messages.extend(encode::fill_table(name, table));
    let wanted: BTreeSet<Element> = elements.iter().copied().collect();
    messages.extend(by_map(name, found.elements.difference(&wanted), encode::delete_elements));
    messages.extend(by_map(name, wanted.difference(&found.elements), encode::add_elements));
    messages
}

fn replacement(name: &str, lasts: Lasts, table: &Table, elements: &[Element]) -> Vec<Message> {
    // A table that is not there cannot be deleted, so it is added first.
    let mut messages =
        vec![encode::add_table(name), encode::delete_table(name), encode::put_table(name, lasts)];
    messages.extend(encode::fill_table(name, table));
    messages.extend(by_map(name, elements, encode::add_elements));
    messages
}

fn by_map<'a>(
    table: &str,
    elements: impl IntoIterator<Item = &'a Element>,
    encode: fn(&str, rules::Map, &[Element]) -> Vec<Message>,
) -> Vec<Message> {
    let mut sorted: Vec<Element> = elements.into_iter().copied().collect();
    sorted.sort_by_key(|element| element.map);
    let maps = sorted.chunk_by(|one, two| one.map == two.map);
    maps.flat_map(|chunk| encode(table, chunk[0].map, chunk)).collect()
}

/// What a datagram of nftables notifications says happened to our table, when somebody else did it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Foreign {
    /// Our table was touched.
    pub(crate) ours: bool,
    /// Some table was touched.
    pub(crate) any: bool,
}

impl Foreign {
    /// Reads one datagram. `own_port` is [`Nat::port`], `table` the name of ours. Of others' tables nothing is read but that they have another name.
    pub(crate) fn read(datagram: &[u8], own_port: u32, table: &str) -> Self {
        let mut seen = Self::default();
        for reply in super::netlink::wire::replies(datagram) {
            if reply.port == own_port {
                continue;
            }
            seen.any = true;
            let kind = i32::from(reply.kind & 0xff);
            // The number of a generation has no table; everything else names its table first.
            let named = reply.attributes(4).find(|(attribute, _)| *attribute == 1);
            seen.ours |= kind != libc::NFT_MSG_NEWGEN
                && named.is_some_and(|(_, name)| name.strip_suffix(&[0]) == Some(table.as_bytes()));
        }
        seen
    }

    /// Both datagrams together.
    pub(crate) fn and(self, other: Self) -> Self {
        Self { ours: self.ours || other.ours, any: self.any || other.any }
    }
}
