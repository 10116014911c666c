//! Encodes and installs the copies of tables that [`crate::interim_rules`] holds.

use std::io;

use super::encode::{self, TableLifetime};
use super::{Nftables, docker_bridge, filter, replacement};
use crate::docker_bridge::Rule;
use crate::filter::Filter;
use crate::nfnetlink::wire::{self, Attributes, Message};
use crate::rules::{Element, Expression, Table};

/// Netlink messages that create tables which belong to the connection that sends them.
#[derive(Debug, Default)]
pub(crate) struct Copies(pub(crate) Vec<u8>);

impl Copies {
    pub(crate) fn add_main(
        &mut self,
        name: &str,
        mut table: Table,
        elements: &[Element],
        appended: &[Rule],
    ) {
        // These chains would drop the next agent's forwarding probe before it is counted.
        let counts = |step: &Expression| matches!(step, Expression::Count(_));
        table.chains.retain(|chain| !chain.rules.iter().flatten().any(counts));
        let name = copy_name(name);
        self.extend(replacement(&name, TableLifetime::WhileConnected, &table, elements));
        self.extend(docker_bridge::add_rules(&name, appended));
    }

    pub(crate) fn add_filter(&mut self, name: &str, desired: &Filter) {
        let name = copy_name(name);
        self.extend([encode::put_table(&name, TableLifetime::WhileConnected)]);
        self.extend(filter::fill(&name, desired));
    }

    pub(crate) fn add_mesh(&mut self) {
        let Some(desired) = crate::mesh::installed_table().clone() else { return };
        let name = copy_name(crate::mesh::TABLE);
        self.extend([encode::put_table(&name, TableLifetime::WhileConnected)]);
        self.extend(super::mesh::fill(&name, &desired));
    }

    fn extend(&mut self, messages: impl IntoIterator<Item = Message>) {
        self.0.extend(messages.into_iter().flat_map(|message| message.finish(0)));
    }

    /// Creates the tables in one transaction. They exist until the result is dropped.
    pub(crate) fn install(&self) -> io::Result<Nftables> {
        let (mut owner, none) = (Nftables::open(String::new())?, Attributes::default());
        let messages = wire::replies(&self.0);
        owner
            .commit(messages.map(|it| Message::new(it.kind, it.flags, it.body, &none)).collect())?;
        Ok(owner)
    }
}

/// The name is unique, because the previous agent's copy may still exist.
fn copy_name(table: &str) -> String {
    format!("standby-{}-{table}", std::process::id())
}
