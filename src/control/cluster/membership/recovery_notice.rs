//! Notifies the servers that a forced recovery removed, so that they fence themselves.
//!
//! They also learn it when they call the survivor, but it may be down, or have a new address or a
//! closed port. Two of them would then elect a leader, and run the jobs a second time. So every
//! agent stores the notice and relays it. A client receives it with its reverse connection.
//!
//! The survivor signs the notice with a key that only servers have, so a client cannot forge one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join, join_all};
use hmac::{Hmac, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use stead_server::secrets::Keyring;
use stead_sys::error::ErrorKind;

use super::Membership;
use super::local_server::LocalServer;
use super::protocol::{RECOVERED_PATH, RPC_TIMEOUT};
use crate::RpcError;
use crate::pki::tls::Role;
use crate::rpc::peers::PeerPool;
use crate::rpc::server_addresses::ServerAddresses;

/// Below the time from the start of a server to its first election.
const NOTICE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of rounds after which the calls slow down, because the servers may never return. A week.
const FAST_ROUNDS: u64 = 7 * 24 * 3600;
/// Well below the time after which a new leader declares the survivor's node lost.
const SLOW_INTERVAL: Duration = Duration::from_secs(5);

/// The result of a forced recovery. It names servers by ID, because addresses are reused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecoveryNotice {
    pub survivor: u64,
    removed: BTreeSet<u64>,
    /// The addresses of the recovered cluster's servers.
    addresses: Vec<String>,
    /// The addresses at which the removed servers may return.
    #[serde(default)]
    former: BTreeSet<String>,
    /// Covers `survivor` and `removed`. Absent on older servers.
    #[serde(default)]
    signature: Vec<u8>,
}

/// The response of a server that the notice names.
#[derive(Debug, Serialize, Deserialize)]
struct ReturnedServer {
    id: u64,
    name: String,
    is_fenced: bool,
}

impl RecoveryNotice {
    fn mac(&self, keyring: &Keyring) -> Hmac<Sha256> {
        let mac = Hmac::<Sha256>::new_from_slice(keyring.share().as_bytes());
        let mac = mac.expect("HMAC accepts keys of any length").chain_update("stead recovery");
        let ids = std::iter::once(&self.survivor).chain(&self.removed);
        ids.fold(mac, |mac, id| mac.chain_update(id.to_be_bytes()))
    }

    fn is_signed(&self, keyring: &Keyring) -> bool {
        self.mac(keyring).verify_slice(&self.signature).is_ok()
    }

    /// Adopts a notice of the same survivor, unless it is older. Returns whether this one changed.
    pub(crate) fn merge(&mut self, mut other: Self) -> bool {
        other.former.extend(self.former.iter().cloned());
        let is_new = other.removed.is_superset(&self.removed) && other != *self;
        if is_new {
            *self = other;
        }
        is_new
    }
}

impl Membership {
    /// Stores the notice of this server's own recoveries, if it had any.
    pub(super) fn record_recovery(&self, former: Vec<String>) {
        let mut notice = RecoveryNotice {
            survivor: self.local.raft.id(),
            removed: self.local.raft.removed_by_recovery().clone(),
            addresses: addresses(&self.local),
            former: former.into_iter().collect(),
            signature: Vec::new(),
        };
        if !notice.removed.is_empty() {
            notice.signature = notice.mac(&self.keys.keyring).finalize().into_bytes().to_vec();
            self.bootstrapper.peer_addresses.add_recovery(notice);
        }
    }

    /// Returns the notices for a client.
    pub(crate) fn recoveries(&self) -> Vec<RecoveryNotice> {
        self.bootstrapper.peer_addresses.recoveries().borrow().values().cloned().collect()
    }

    /// Fences this server if the notice names it. Stores the cluster's addresses for its node, and
    /// for its return as a new member.
    pub(crate) fn accept_recovery(&self, sender: Role, body: &[u8]) -> Result<Vec<u8>, RpcError> {
        let invalid =
            |error: serde_json::Error| RpcError::new(ErrorKind::Invalid, error.to_string());
        let mut notice: RecoveryNotice = stead_sys::json::from_slice(body).map_err(invalid)?;
        let (raft, peers) = (&self.local.raft, &self.bootstrapper.peer_addresses);
        let is_signed = notice.is_signed(&self.keys.keyring);
        if sender != Role::Server {
            if !is_signed {
                let reason = "the recovery notice was not signed by a server of this cluster";
                return Err(RpcError::new(ErrorKind::Denied, reason));
            }
            // A client may not choose the addresses that the cluster keeps calling.
            notice.former.clear();
            notice.addresses.retain(|it| peers.has_known(it));
            if let Some(known) = peers.recoveries().borrow().get(&notice.survivor) {
                notice.addresses.clone_from(&known.addresses);
            }
        }
        let is_removed = notice.removed.contains(&raft.id());
        // A server that was itself recovered continues without the survivor on purpose.
        if is_removed && self.local.member_addresses().contains_key(&notice.survivor) {
            raft.fence_as_removed(notice.survivor);
            notice.former.extend(addresses(&self.local));
            peers.update(notice.addresses.clone());
        }
        if is_signed {
            peers.add_recovery(notice);
        }
        let name = self.local.member.name.clone();
        let own = ReturnedServer { id: raft.id(), name, is_fenced: raft.is_outcast() };
        serde_json::to_vec(&is_removed.then_some(own)).map_err(invalid)
    }
}

fn addresses(local: &LocalServer) -> Vec<String> {
    local.hello().known.into_values().map(|member| member.address).collect()
}

/// Sends the stored notices to each former and current server until it responds. A server keeps
/// calling the removed ones, to report them. Idle in a cluster that was never recovered.
/// Cancel-safe.
pub(crate) async fn relay(pool: &PeerPool, servers: &ServerAddresses, local: Option<&LocalServer>) {
    let (mut notices, mut advertised) = (servers.recoveries(), servers.subscribe());
    let mut done = BTreeSet::new();
    for round in 0..u64::MAX {
        let local = local.filter(|local| !local.raft.is_outcast());
        let mut calls = Vec::new();
        let stored = notices.borrow_and_update().clone();
        for mut notice in stored.into_values() {
            if let Some(local) = local.filter(|local| local.raft.id() == notice.survivor) {
                notice.addresses = addresses(local);
            }
            let mut targets = notice.former.clone();
            targets.extend(servers.advertised());
            for address in targets {
                let key = (notice.signature.clone(), address.clone());
                if !done.contains(&key) {
                    let call = send(pool, address, notice.clone());
                    calls.push(async move { (key, call.await) });
                }
            }
        }
        let is_idle = calls.is_empty();
        let interval = if round < FAST_ROUNDS { NOTICE_INTERVAL } else { SLOW_INTERVAL };
        let pause = tokio::time::sleep(if is_idle { Duration::ZERO } else { interval });
        let is_outside = |id| local.is_some_and(|it| !it.member_addresses().contains_key(&id));
        let mut returned = BTreeMap::new();
        for (key, response) in join(join_all(calls), pause).await.0 {
            match response {
                Ok(Some(server)) if is_outside(server.id) => {
                    returned.insert(server.name, server.is_fenced);
                }
                // Failures are normal: the server is off, and may never return.
                Err(error) if error.kind == ErrorKind::Unavailable => {}
                Ok(_) | Err(_) => {
                    done.insert(key);
                }
            }
        }
        if let Some(local) = local {
            report(local, returned);
        }
        tokio::select! {
            biased;
            // An address may have a new server.
            Ok(()) = advertised.changed() => done.clear(),
            _ = notices.changed() => {}
            () = std::future::ready(()), if !is_idle => {}
        }
    }
}

async fn send(
    pool: &PeerPool,
    address: String,
    notice: RecoveryNotice,
) -> Result<Option<ReturnedServer>, RpcError> {
    // A slower dial continues, and serves a later round. A failed handshake is retried too, because
    // the host may have booted with a wrong clock.
    let conn = tokio::time::timeout(NOTICE_INTERVAL, pool.conn(&address)).await;
    let conn = conn.map_err(RpcError::unavailable)?.map_err(RpcError::unavailable)?;
    conn.call(RECOVERED_PATH, &notice, RPC_TIMEOUT).await
}

fn report(local: &LocalServer, returned: BTreeMap<String, bool>) {
    let published = local.raft.returned_servers();
    if *published.borrow() != returned {
        for (server, is_fenced) in &returned {
            tracing::warn!(%server, %is_fenced, "server that a forced recovery removed is running");
        }
        published.send_replace(returned);
    }
}

#[cfg(test)]
mod tests {
    use stead_server::secrets::KeyEncryptionKey;

    use super::*;

    #[test]
    fn signature_binds_the_cluster_and_the_servers() {
        let [own, other] = [(); 2].map(|()| Keyring::new(KeyEncryptionKey::in_memory()));
        let mut notice =
            RecoveryNotice { survivor: 1, removed: [2].into(), ..RecoveryNotice::default() };
        assert!(!notice.is_signed(&own));
        notice.signature = notice.mac(&own).finalize().into_bytes().to_vec();
        assert!(notice.is_signed(&own) && !notice.is_signed(&other));
        notice.removed.insert(3);
        assert!(!notice.is_signed(&own));
    }
}
