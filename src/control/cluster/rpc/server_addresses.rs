//! The server addresses that an agent knows: those in its configuration and those that servers have
//! advertised since.
//!
//! The list is stored in `servers.json`, so a client depends on no particular server, even after a
//! restart. A server stores its peers here in case it loses its Raft data. Addresses that leave
//! the list are kept as a last resort.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use stead_sys::fs::write_atomic;
use tokio::sync::watch;

use super::unreachable_since::UnreachableSince;
use crate::membership::recovery_notice::RecoveryNotice;

/// Maximum number of advertised addresses, and of former ones. Far above any real cluster size.
const MAX_SERVERS: usize = 64;

/// Known server addresses. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct ServerAddresses {
    configured: Arc<[String]>,
    advertised: watch::Sender<Vec<String>>,
    /// Addresses that are no longer advertised, the most recent first.
    former: watch::Sender<Vec<String>>,
    /// Whether the servers enforce ACLs.
    have_acl: Arc<AtomicBool>,
    /// The known forced recoveries, by survivor.
    recoveries: watch::Sender<BTreeMap<u64, RecoveryNotice>>,
    /// Locked during a write, because concurrent writes would share a temporary file.
    file: Option<Arc<Mutex<PathBuf>>>,
    pub(crate) outage: UnreachableSince,
}

/// Contents of `servers.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
struct StoredServerList {
    /// The configured addresses at the time of writing. If only unknown ones have replaced them, the
    /// node may belong to another cluster.
    configured: Vec<String>,
    #[serde(rename = "told")]
    advertised: Vec<String>,
    #[serde(default)]
    former: Vec<String>,
    #[serde(default)]
    have_acl: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    recoveries: BTreeMap<u64, RecoveryNotice>,
}

impl ServerAddresses {
    /// Combines the configured addresses with the advertised ones stored in `file`.
    pub fn new(configured: Vec<String>, file: Option<PathBuf>) -> Self {
        let text = file.as_ref().and_then(|file| std::fs::read(file).ok()).unwrap_or_default();
        // An unreadable file is harmless: the servers advertise their addresses again.
        let stored: StoredServerList = stead_sys::json::from_slice(&text).unwrap_or_default();
        let is_known =
            |it: &String| stored.configured.contains(it) || stored.advertised.contains(it);
        let is_same_cluster = configured.iter().any(is_known);
        let (advertised, former) = if configured.is_empty() {
            // The addresses were given only once, on the command line.
            (stored.configured.into_iter().chain(stored.advertised).collect(), stored.former)
        } else if is_same_cluster {
            (stored.advertised, stored.former)
        } else {
            (Vec::new(), Vec::new())
        };
        let advertised = watch::channel(advertised).0;
        // Changing the addresses must not disable ACLs. The new servers report their own mode.
        let have_acl = Arc::new(AtomicBool::new(stored.have_acl));
        Self {
            configured: configured.into(),
            advertised,
            former: watch::channel(former).0,
            have_acl,
            recoveries: watch::Sender::new(stored.recoveries),
            file: file.map(|file| Arc::new(Mutex::new(file))),
            outage: UnreachableSince::default(),
        }
    }

    /// Returns whether the servers enforced ACLs at the last contact.
    pub fn have_acl(&self) -> bool {
        self.have_acl.load(Ordering::Relaxed)
    }

    pub fn set_acl(&self, have_acl: bool) {
        if self.have_acl.swap(have_acl, Ordering::Relaxed) != have_acl {
            self.persist();
        }
    }

    /// Returns the advertised addresses.
    pub fn advertised(&self) -> Vec<String> {
        self.advertised.borrow().clone()
    }

    /// Returns the addresses that were advertised earlier. Another cluster may have them now.
    pub(crate) fn former(&self) -> Vec<String> {
        self.former.borrow().clone()
    }

    /// Returns whether `address` was ever advertised.
    pub(crate) fn has_known(&self, address: &str) -> bool {
        [self.advertised(), self.former()].concat().iter().any(|known| known == address)
    }

    /// Returns all current addresses, the configured ones first.
    pub fn all(&self) -> Vec<String> {
        let mut all = self.configured.to_vec();
        for address in self.advertised.borrow().iter() {
            if !all.contains(address) {
                all.push(address.clone());
            }
        }
        all
    }

    /// Records the addresses that a server advertised.
    pub(crate) fn update(&self, mut advertised: Vec<String>) {
        let is_loopback = |address: &String| {
            let address = address.parse::<std::net::SocketAddr>();
            address.is_ok_and(|address| address.ip().is_loopback())
        };
        if !self.configured.iter().any(is_loopback) {
            // A loopback address is usable only on the server's own host.
            advertised.retain(|address| !is_loopback(address));
        }
        advertised.truncate(MAX_SERVERS);
        // Older servers advertise no addresses.
        if !advertised.is_empty() {
            self.set(advertised);
        }
    }

    /// Replaces the advertised addresses.
    pub fn set(&self, advertised: Vec<String>) {
        if *self.advertised.borrow() != advertised {
            let mut former = [self.advertised(), self.former()].concat();
            former.retain(|address| !advertised.contains(address));
            former.truncate(MAX_SERVERS);
            self.former.send_replace(former);
            self.advertised.send_replace(advertised);
            self.persist();
        }
    }

    pub(crate) fn recoveries(&self) -> watch::Receiver<BTreeMap<u64, RecoveryNotice>> {
        self.recoveries.subscribe()
    }

    pub(crate) fn add_recovery(&self, notice: RecoveryNotice) {
        if self
            .recoveries
            .send_if_modified(|all| all.entry(notice.survivor).or_default().merge(notice))
        {
            self.persist();
        }
    }

    fn persist(&self) {
        let Some(file) = self.file.as_deref().map(crate::lock) else { return };
        let (configured, advertised) = (self.configured.to_vec(), self.advertised());
        let stored = StoredServerList {
            configured,
            advertised,
            former: self.former(),
            have_acl: self.have_acl(),
            recoveries: self.recoveries.borrow().clone(),
        };
        let text = serde_json::to_vec(&stored).unwrap_or_default();
        if let Err(error) = write_atomic(&file, &text, 0o600) {
            tracing::warn!(file = %file.display(), %error, "failed to store the server addresses");
        }
    }

    /// Subscribes to changes of the advertised addresses.
    pub fn subscribe(&self) -> watch::Receiver<Vec<String>> {
        self.advertised.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(addresses: &[&str]) -> Vec<String> {
        addresses.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_node_that_joined_one_server_knows_all_of_them_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("servers.json");
        let open = |joined: &str| ServerAddresses::new(strings(&[joined]), Some(file.clone()));
        let all = ["10.0.0.1:4647", "10.0.0.2:4647", "10.0.0.3:4647"];
        open(all[0]).update(strings(&[all[2], all[0], "127.0.0.1:4647", all[1]]));
        open(all[0]).update(Vec::new());
        open(all[0]).set_acl(true);
        assert!(open(all[0]).have_acl() && open("10.9.9.9:4647").have_acl());
        assert_eq!(open(all[0]).all(), strings(&[all[0], all[2], all[1]]));
        assert_eq!(open("10.9.9.9:4647").all(), strings(&["10.9.9.9:4647"]), "another cluster");
        assert_eq!(open(all[1]).all().len(), 3, "another server of the same cluster");
        open(all[0]).update(strings(&all[..1]));
        assert_eq!(open(all[0]).former(), strings(&[all[2], all[1]]));
        open(all[0]).update(strings(&all[1..]));
        assert_eq!(open(all[0]).former(), strings(&all[..1]));
    }
}
