//! The leader's check that all servers can connect to each other. It transfers leadership as
//! `links` decides, and names the broken links in the servers' health.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use stead_raft::{Leadership, Role};
use stead_server::Server;
use tokio::sync::watch;

use super::links::Links;
use super::local_server::LocalServer;
use super::protocol::{LINKS_PATH, RPC_TIMEOUT};
use super::server_health::{HealthProblem, PeerHealth};

const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// Delay before a changed result is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Equal results in a row before the leader acts. A server that starts or stops causes fewer.
const CONFIRMATIONS: u32 = 3;

/// The confirmed state of the links, on the leader. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub(super) struct Connectivity(watch::Sender<Links>);

impl Connectivity {
    /// Describes the broken links to server `id`.
    pub(super) fn problem(&self, local: &LocalServer, id: u64) -> Option<String> {
        let (blocked, members) = (self.0.borrow().cut_off_from(id), local.raft.members());
        let address = &members.iter().find(|it| it.id == id)?.member.address;
        let blocked = members.iter().filter(|it| blocked.contains(&it.id));
        let names: Vec<&str> = blocked.map(|it| it.member.name.as_str()).collect();
        (!names.is_empty()).then(|| {
            format!(
                "{} cannot connect to it at {address}; hint: allow that TCP port in the firewalls",
                names.join(" and ")
            )
        })
    }

    /// Probes the links whenever this server leads other servers. Cancel-safe.
    pub(super) async fn run(self, local: LocalServer, health: PeerHealth, server: Server) {
        let (mut leadership, mut members) = (local.raft.leadership(), local.raft.follow_members());
        while members.wait_for(|members| members.len() > 1).await.is_ok()
            && leadership.wait_for(Leadership::is_leader).await.is_ok()
        {
            let (mut last, mut repeats) = (Links::default(), 0);
            while leadership.borrow().is_leader() && members.borrow().len() > 1 {
                let links = probe(&local).await;
                repeats = if links == last { CONFIRMATIONS.min(repeats + 1) } else { 1 };
                last = links;
                if repeats < CONFIRMATIONS {
                    tokio::time::sleep(RECHECK_INTERVAL).await;
                    continue;
                }
                self.publish(&local, &last);
                step_down(&server, &health, &last).await;
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
            self.0.send_replace(Links::default());
        }
    }

    fn publish(&self, local: &LocalServer, links: &Links) {
        if self.0.send_replace(links.clone()) == *links {
            return;
        }
        for server in local.raft.members() {
            if let Some(problem) = self.problem(local, server.id) {
                tracing::warn!(server = server.member.name, "{problem}");
            }
        }
    }
}

/// Transfers leadership if a voter with free disk space is better connected.
async fn step_down(server: &Server, health: &PeerHealth, links: &Links) {
    let own = server.raft().id();
    let may_lead =
        |id: u64| links.is_better(id, own) && health.get(id) != Some(HealthProblem::DiskFull);
    if server.raft().members().iter().any(|it| it.role == Role::Voter && may_lead(it.id)) {
        tracing::warn!("transferring leadership: another server is better connected");
        server.retire(may_lead).await;
    }
}

/// Collects the report of each server that responds. Older versions send none.
async fn probe(local: &LocalServer) -> Links {
    let (addresses, timeout) = (&local.member_addresses(), local.raft.scaled(RPC_TIMEOUT));
    let reports = addresses.iter().map(|(id, address)| async move {
        if *id == local.raft.id() {
            return Some((*id, unreached(local, addresses).await));
        }
        let call = async {
            let conn = local.any_route.conn(address).await.ok()?;
            conn.call::<_, (u64, BTreeSet<u64>)>(LINKS_PATH, addresses, timeout).await.ok()
        };
        // A server that lost its disk has a new ID at the old address.
        tokio::time::timeout(timeout, call).await.ok()?.filter(|(sender, _)| sender == id)
    });
    Links(join_all(reports).await.into_iter().flatten().collect())
}

/// Returns the servers to which this one cannot connect.
pub(super) async fn unreached(
    local: &LocalServer,
    addresses: &BTreeMap<u64, String>,
) -> BTreeSet<u64> {
    let probes = addresses.iter().map(|(id, address)| async move {
        let is_reached = *id == local.raft.id()
            || local.identify(address).await.is_some_and(|hello| hello.id == *id);
        (!is_reached).then_some(*id)
    });
    join_all(probes).await.into_iter().flatten().collect()
}
