//! Installs the tables of [`super::rules`] and [`super::dns`] in the kernel. Each change is one
//! nftables transaction.
//!
//! For a packet in flight, a transaction is atomic only per chain. The packet can traverse a new
//! chain before the commit and the deleted chain after it, match the rules of neither, and have its
//! connection refused. Tables are therefore updated in place, and recreated only if that fails.

mod copies;
mod decode;
mod docker_bridge;
mod encode;
pub(crate) mod endpoint;
mod filter;
mod isolation;
mod mesh;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;

pub(crate) use copies::Copies;
use encode::TableLifetime;
use stead_sys::sort::Order as _;

use super::docker_bridge::Rule;
use super::nfnetlink::Netlink;
use super::nfnetlink::wire::Message;
use super::rules::{self, Element, Table};

/// An nftables connection.
#[derive(Debug)]
pub(crate) struct Nftables {
    netlink: Netlink,
    table: String,
}

impl Nftables {
    /// `table` is the name of the persistent table.
    pub(crate) fn open(table: String) -> io::Result<Self> {
        Ok(Self { netlink: Netlink::open()?, table })
    }

    /// Returns the netlink port ID that identifies this connection's changes in notifications.
    pub(crate) fn port(&self) -> io::Result<u32> {
        self.netlink.port()
    }

    /// Replaces the persistent table's contents. A port published both before and after stays
    /// reachable throughout. `appended` are added to chains of `table`.
    pub(crate) fn replace(
        &mut self,
        table: &Table,
        elements: &[Element],
        appended: &[Rule],
    ) -> io::Result<()> {
        self.put(&self.table.clone(), TableLifetime::UntilDeleted, table, elements, appended)
    }

    /// Like [`Self::replace`], for a table that the kernel deletes when this connection closes,
    /// even if the process is killed. Needs Linux 5.12.
    pub(crate) fn replace_owned(
        &mut self,
        name: &str,
        table: &Table,
        elements: &[Element],
    ) -> io::Result<()> {
        self.put(name, TableLifetime::WhileConnected, table, elements, &[])
    }

    fn put(
        &mut self,
        name: &str,
        lifetime: TableLifetime,
        table: &Table,
        elements: &[Element],
        appended: &[Rule],
    ) -> io::Result<()> {
        let complete = |mut messages: Vec<Message>| {
            messages.extend(docker_bridge::add_rules(name, appended));
            messages
        };
        let current = self.read(name, table);
        let updated = current.and_then(|current| {
            self.commit(complete(in_place_update(name, lifetime, &current, table, elements)))
        });
        updated.or_else(|error| {
            tracing::debug!(%error, table = name, "network: failed to update the table in place; recreating it");
            self.commit(complete(replacement(name, lifetime, table, elements)))
        })
    }

    /// Reads the table's chains and elements. Fails if any map of `desired` is missing.
    fn read(&mut self, name: &str, desired: &Table) -> io::Result<TableContents> {
        let (mut chains, mut elements) = (Vec::new(), Vec::new());
        for map in &desired.maps {
            let request = encode::get_elements(name, *map);
            self.netlink
                .dump_consistent(request, |reply| elements.extend(decode::elements(reply, *map)))?;
        }
        let request = encode::get_chains(name);
        self.netlink.dump_consistent(request, |reply| chains.extend(decode::chain(reply, name)))?;
        let elements = elements.into_iter().collect::<Option<_>>();
        let elements =
            elements.ok_or_else(|| io::Error::other("a map element has an unexpected format"))?;
        Ok(TableContents { chains, elements })
    }

    /// Adds map elements.
    pub(crate) fn add(&mut self, elements: &[Element]) -> io::Result<()> {
        self.commit(by_map(&self.table, elements, encode::add_elements))
    }

    /// Deletes map elements. Fails without changes if any is missing.
    pub(crate) fn remove(&mut self, elements: &[Element]) -> io::Result<()> {
        self.commit(by_map(&self.table, elements, encode::delete_elements))
    }

    /// Replaces the map elements `old` with `new` in one transaction.
    pub(crate) fn exchange(
        &mut self,
        old: &BTreeSet<Element>,
        new: &BTreeSet<Element>,
    ) -> io::Result<()> {
        let mut messages = by_map(&self.table, old.difference(new), encode::delete_elements);
        messages.extend(by_map(&self.table, new.difference(old), encode::add_elements));
        self.commit(messages)
    }

    /// Deletes a table if it exists.
    pub(crate) fn delete(&mut self, name: &str) -> io::Result<()> {
        self.commit(vec![encode::add_table(name), encode::delete_table(name)])
    }

    /// Returns a counter's packet count.
    pub(crate) fn count(&mut self, counter: &str) -> io::Result<u64> {
        let mut packets = None;
        let request = encode::get_counter(&self.table, counter);
        self.netlink.get(request, |reply| packets = decode::packets(reply))?;
        packets.ok_or_else(|| io::Error::other("the kernel's response has no packet count"))
    }

    fn commit(&mut self, changes: Vec<Message>) -> io::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let last = changes.len();
        self.netlink.transact(encode::transaction(changes), last)
    }
}

/// Chains and map elements of a table in the kernel.
struct TableContents {
    chains: Vec<String>,
    elements: BTreeSet<Element>,
}

/// Builds the messages that update `current` to `table` in place. Common chains and elements are
/// kept, and all rules are rewritten.
fn in_place_update(
    name: &str,
    lifetime: TableLifetime,
    current: &TableContents,
    table: &Table,
    elements: &[Element],
) -> Vec<Message> {
    let mut messages = vec![encode::put_table(name, lifetime), encode::delete_rules(name)];
    let is_unwanted = |chain: &&String| table.chains.iter().all(|desired| desired.name != *chain);
    let unwanted = current.chains.iter().filter(is_unwanted);
    messages.extend(unwanted.map(|chain| encode::delete_chain(name, chain)));
    messages.extend(encode::fill_table(name, table));
    let desired: BTreeSet<Element> = elements.iter().copied().collect();
    messages.extend(by_map(name, current.elements.difference(&desired), encode::delete_elements));
    messages.extend(by_map(name, desired.difference(&current.elements), encode::add_elements));
    messages
}

fn replacement(
    name: &str,
    lifetime: TableLifetime,
    table: &Table,
    elements: &[Element],
) -> Vec<Message> {
    // Deleting a missing table fails, so add it first.
    let mut messages = vec![
        encode::add_table(name),
        encode::delete_table(name),
        encode::put_table(name, lifetime),
    ];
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
    sorted.order_by_key(|element| element.map);
    let maps = sorted.chunk_by(|one, two| one.map == two.map);
    maps.flat_map(|chunk| encode(table, chunk[0].map, chunk)).collect()
}

/// Summary of the nftables changes made by other programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ExternalChange {
    /// stead's table was changed.
    pub(crate) ours: bool,
    /// Any table was changed.
    pub(crate) any: bool,
}

impl ExternalChange {
    /// Parses a datagram of notifications, ignoring those from `own_port` (see [`Nftables::port`]).
    /// Only the table name of each change is inspected.
    pub(crate) fn read(datagram: &[u8], own_port: u32, table: &str) -> Self {
        let mut seen = Self::default();
        for reply in super::nfnetlink::wire::replies(datagram) {
            if reply.port == own_port {
                continue;
            }
            seen.any = true;
            let kind = i32::from(reply.kind & 0xff);
            // The first attribute is the table name, except in generation messages.
            let table_attribute = reply.attributes(4).find(|(attribute, _)| *attribute == 1);
            seen.ours |= kind != libc::NFT_MSG_NEWGEN
                && table_attribute
                    .is_some_and(|(_, name)| name.strip_suffix(&[0]) == Some(table.as_bytes()));
        }
        seen
    }

    /// Merges two summaries.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self { ours: self.ours || other.ours, any: self.any || other.any }
    }
}
