//! Keeps the isolation tables current. Nothing is installed until an allocation is isolated.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_model::isolation::{Membership, RemoteMembers};

use super::{Actor, log, setup};
use crate::endpoint::Assignment;
use crate::error::NetworkError;
use crate::isolation::chains::Routed;
use crate::isolation::members::{Members, Owner, Port, Update};
use crate::isolation::{keeper, table_name};
use crate::mesh;
use crate::nftables::Nftables;
use crate::types::{Attachment, NetworkPlan};

/// An input of the tables.
#[derive(Debug)]
pub(crate) enum IsolationChange {
    /// The membership for the setup that follows.
    Join(String, Membership),
    /// The memberships of all recovered allocations.
    Recover(BTreeMap<String, Membership>),
    Remote(RemoteMembers),
}

/// The other nodes. Stored for the next agent, which may not reach a server.
#[derive(Debug, Default, Serialize, Deserialize)]
struct OtherNodes {
    members: RemoteMembers,
    hosts: BTreeSet<IpAddr>,
}

/// The desired and the installed tables.
#[derive(Debug)]
pub(super) struct IsolationState {
    /// A connection of its own, because the keeper must not hold the DNS table.
    pub(super) nftables: Nftables,
    memberships: BTreeMap<String, Membership>,
    others: OtherNodes,
    members: Members,
    /// Names of the installed tables: the persistent one, then the owned copy.
    tables: Vec<String>,
    /// The last write failed.
    is_stale: bool,
}

impl IsolationState {
    pub(super) fn open() -> io::Result<Self> {
        Ok(Self {
            nftables: Nftables::open(String::new())?,
            memberships: BTreeMap::new(),
            others: OtherNodes::default(),
            members: Members::default(),
            tables: Vec::new(),
            is_stale: false,
        })
    }
}

impl Actor {
    pub(super) fn change_isolation(&mut self, change: IsolationChange) {
        match change {
            IsolationChange::Join(id, member) => {
                drop(self.isolation.memberships.insert(id, member));
            }
            IsolationChange::Recover(memberships) => self.recover_isolation(memberships),
            IsolationChange::Remote(mut members) => {
                // Nodes from 0.1.0 all have the same subnet.
                for addresses in members.networks.values_mut() {
                    addresses.retain(|address| self.leases.pool.offset_of(*address).is_none());
                }
                self.isolation.others.members = members;
                self.sync_other_nodes();
            }
        }
    }

    /// Puts a plan's link into its networks. Call it before the link exists. Fails only for an
    /// isolated allocation, because the tables can at most keep another one from its peers.
    pub(super) fn sync_isolation(&mut self, plan: &NetworkPlan) -> Result<(), NetworkError> {
        self.follow_mesh_hosts();
        let update = self.put_member(plan);
        if self.isolation.memberships.get(&plan.alloc_id).is_some_and(|it| it.is_isolated) {
            return self.write_isolation(&update);
        }
        self.write_or_retry(&update);
        Ok(())
    }

    /// Updates a recovered allocation, whose fixed addresses were unknown until its setup.
    pub(super) fn refresh_member(&mut self, plan: &NetworkPlan) {
        let update = self.put_member(plan);
        self.write_or_retry(&update);
    }

    pub(super) fn leave_networks(&mut self, alloc_id: &str) {
        if self.isolation.memberships.remove(alloc_id).is_some() {
            let update = self.isolation.members.remove(Owner::Alloc(alloc_id.to_owned()));
            self.write_or_retry(&update);
        }
    }

    /// Returns the addresses that a plan's link may use.
    fn addresses_of(&self, plan: &NetworkPlan) -> Vec<IpAddr> {
        let v4 = plan.address().map(IpAddr::V4);
        let assigned = self.endpoints.ledger.allocs.get(&plan.alloc_id).into_iter();
        let leased = assigned.flat_map(Assignment::on_bridge).flat_map(|it| [it.kept, it.own]);
        let mut all: Vec<_> = leased.chain(v4).chain(plan.address_v6().map(IpAddr::V6)).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    fn put_member(&mut self, plan: &NetworkPlan) -> Update {
        let id = &plan.alloc_id;
        let (Attachment::Bridge { veth, v4, .. }, Some(member)) =
            (&plan.attachment, self.isolation.memberships.get(id))
        else {
            return Update::default();
        };
        let mac = self.fixed.get(id).and_then(|fixed| fixed.mac);
        let mac = mac.unwrap_or_else(|| setup::mac_address(v4));
        let port = Port { veth, mac, addresses: self.addresses_of(plan) };
        self.isolation.members.put_alloc(id, &port, member)
    }

    fn recover_isolation(&mut self, memberships: BTreeMap<String, Membership>) {
        let stored = std::fs::read(self.other_nodes_file()).unwrap_or_default();
        let state = &mut self.isolation;
        state.memberships = memberships;
        state.others = stead_sys::json::from_slice(&stored).unwrap_or_default();
        state.members.put_remote(&state.others.members, &state.others.hosts);
        let plans: Vec<_> = self.allocs.values().map(|alloc| alloc.plan.clone()).collect();
        for plan in &plans {
            self.put_member(plan);
        }
        self.follow_host_routes();
        if self.needs_isolation() {
            self.write_or_retry(&Update::default());
        } else if self.bridge_lock.is_some() {
            self.remove_isolation().unwrap_or_else(|error| log(&error));
        }
    }

    /// Reads the mesh's peers. The mesh installs its table before its routes.
    pub(super) fn follow_mesh_hosts(&mut self) {
        let hosts = mesh::installed_table().as_ref().map(|table| table.peers.clone());
        if let Some(hosts) = hosts.filter(|hosts| *hosts != self.isolation.others.hosts) {
            self.isolation.others.hosts = hosts;
            self.sync_other_nodes();
        }
    }

    /// Admits the subnets that the operator has routed through isolated containers.
    pub(super) fn follow_host_routes(&mut self) {
        if !self.needs_isolation() {
            return;
        }
        match self.routed_subnets() {
            Ok(routed) if routed == self.isolation.members.routed => {}
            Ok(routed) => {
                (self.isolation.members.routed, self.isolation.is_stale) = (routed, true);
                self.write_or_retry(&Update::default());
            }
            Err(error) => tracing::warn!(%error, "network: failed to list the host's routes"),
        }
    }

    fn routed_subnets(&mut self) -> io::Result<Vec<Routed>> {
        let Some(bridge) = self.links.find(&self.config.bridge)? else { return Ok(Vec::new()) };
        let mut routed = Vec::new();
        for (subnet, gateway) in self.links.gateway_routes(bridge.index)? {
            for plan in self.allocs.values().map(|alloc| &alloc.plan) {
                if let Attachment::Bridge { veth, .. } = &plan.attachment
                    && let Some(member) = self.isolation.memberships.get(&plan.alloc_id)
                    && !member.is_internal
                    && self.addresses_of(plan).contains(&gateway)
                {
                    let networks = self.isolation.members.ids_of(member);
                    routed.push(Routed { subnet, veth: veth.clone(), networks });
                }
            }
        }
        Ok(routed)
    }

    fn sync_other_nodes(&mut self) {
        let state = &mut self.isolation;
        let update = state.members.put_remote(&state.others.members, &state.others.hosts);
        self.write_or_retry(&update);
        if !self.isolation.tables.is_empty()
            && let Err(error) = self.store_other_nodes()
        {
            tracing::warn!(%error, "network: failed to store the members on other nodes");
        }
    }

    /// A truncated file only closes the networks to other nodes until a server responds.
    fn store_other_nodes(&self) -> io::Result<()> {
        std::fs::create_dir_all(&self.config.runtime_dir)?;
        std::fs::write(self.other_nodes_file(), serde_json::to_vec(&self.isolation.others)?)
    }

    /// The file exists as long as the tables may.
    fn other_nodes_file(&self) -> PathBuf {
        self.config.runtime_path("isolation.json")
    }

    fn keeper_file(&self) -> PathBuf {
        self.config.runtime_path("isolation-keeper")
    }

    fn needs_isolation(&self) -> bool {
        let has_tasks = || self.allocs.values().any(|alloc| alloc.plan.address().is_some());
        self.isolation.members.restricts() && (self.watching.is_some() || has_tasks())
    }

    fn write_or_retry(&mut self, update: &Update) {
        let written = self.write_isolation(update);
        if written.is_err() {
            self.repair.record_table(&table_name(&self.config.bridge), &written);
        }
    }

    fn write_isolation(&mut self, update: &Update) -> Result<(), NetworkError> {
        let state = &mut self.isolation;
        state.is_stale = state.is_stale
            || state.tables.is_empty()
            || state.nftables.update_isolation(&state.tables, update, &state.members).is_err();
        if state.is_stale { self.rewrite_isolation() } else { Ok(()) }
    }

    /// Replaces the tables. One copy filters while the other is being replaced.
    pub(super) fn rewrite_isolation(&mut self) -> Result<(), NetworkError> {
        let written = if self.isolation.tables.is_empty() {
            if self.needs_isolation() { self.install_isolation() } else { Ok(()) }
        } else {
            let IsolationState { nftables, tables, members, is_stale, .. } = &mut self.isolation;
            // No other program can change the owned copy.
            let mut changed = tables.iter().zip([false, true]).take(1 + usize::from(*is_stale));
            changed.try_for_each(|(name, is_owned)| {
                nftables.put_isolation(name, is_owned, &self.config.bridge, members)
            })
        };
        self.isolation.is_stale = written.is_err();
        written.map_err(|error| NetworkError::Open {
            action: "isolate the networks",
            source: io::Error::other(format!(
                "{error}; hint: isolation needs the bridge family of nftables \
                 (CONFIG_NF_TABLES_BRIDGE); to run a project without it, set `x-stead-isolate: \
                 false` in its Compose file"
            )),
        })
    }

    fn install_isolation(&mut self) -> io::Result<()> {
        self.store_other_nodes()?;
        let (bridge, file) = (&self.config.bridge, self.keeper_file());
        let IsolationState { nftables, tables, members, .. } = &mut self.isolation;
        let name = table_name(bridge);
        // The previous agent's copy may still exist.
        let copy = format!("{name}-{}", nftables.port()?);
        nftables.put_isolation(&name, false, bridge, members)?;
        tables.push(name);
        let copied = nftables.put_isolation(&copy, true, bridge, members);
        tables.extend(copied.is_ok().then_some(copy));
        // Stops the previous keeper, if there is one.
        std::fs::remove_file(&file).unwrap_or_default();
        if let Err(error) = copied.and_then(|()| keeper::start(&file, nftables.share()?)) {
            tracing::warn!(%error, "network: failed to protect isolation from a flush of nftables");
        }
        Ok(())
    }

    /// Removes the tables and the keeper, including those of a previous agent.
    pub(super) fn remove_isolation(&mut self) -> Result<(), NetworkError> {
        let mut tables = std::mem::take(&mut self.isolation.tables);
        if tables.is_empty() && self.other_nodes_file().exists() {
            tables.push(table_name(&self.config.bridge));
        }
        let deleted = tables.into_iter().try_for_each(|table| {
            let deleted = self.isolation.nftables.delete_isolation(&table);
            deleted.map_err(|source| NetworkError::Rules { table, action: "delete", source })
        });
        for file in [self.keeper_file(), self.other_nodes_file()] {
            std::fs::remove_file(file).unwrap_or_default();
        }
        deleted
    }
}
