//! Resolves the names of external hosts with the host's resolver.
//!
//! The proxy gets only addresses that the agent has checked, so a changed DNS record cannot lead a
//! job's route to an address that the job may not reach.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

const REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// Time for which a table waits for a new name.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// Each lookup in progress has a thread.
const MAX_LOOKUPS: usize = 8;
const MAX_NAMES: usize = 1024;
const MAX_ADDRESSES: usize = 8;

type Lookup = Result<Vec<IpAddr>, String>;
/// A name has `None` until its first lookup completes.
type Lookups = BTreeMap<String, Option<Lookup>>;

/// The names that the table needs, with their addresses.
#[derive(Debug, Default)]
pub(crate) struct Names {
    known: watch::Sender<Lookups>,
    /// Signalled when the table is outdated.
    pub(super) changed: Notify,
}

fn has_new(known: &Lookups) -> bool {
    known.values().any(Option::is_none)
}

fn is_complete(known: &Lookups) -> bool {
    !has_new(known)
}

impl Names {
    /// Replaces the set of names. If one is new, waits briefly for its addresses and returns `true`.
    pub(super) async fn follow(&self, names: BTreeSet<String>) -> bool {
        let is_added = self.known.send_if_modified(|known| {
            known.retain(|name, _| names.contains(name));
            let before = known.len();
            for name in names {
                if known.len() < MAX_NAMES {
                    known.entry(name).or_default();
                }
            }
            known.len() > before
        });
        if is_added {
            timeout(FIRST_LOOKUP_TIMEOUT, self.until(is_complete)).await.unwrap_or(());
        }
        is_added
    }

    pub(super) fn addresses(&self, name: &str) -> Lookup {
        let found = match self.known.borrow().get(name) {
            Some(Some(lookup)) => lookup.clone(),
            Some(None) => Err("no response yet".to_owned()),
            None => Err(format!("routes have more than {MAX_NAMES} names")),
        };
        found.map_err(|cause| {
            format!(
                "failed to resolve {name}: {cause}; hint: run `getent hosts {name}` on the node"
            )
        })
    }

    async fn until(&self, condition: fn(&Lookups) -> bool) {
        drop(self.known.subscribe().wait_for(condition).await);
    }

    /// Keeps the addresses current, with no timer while there is no name. Drop the future to stop.
    pub(super) async fn run(&self) {
        let mut receiver = self.known.subscribe();
        while receiver.wait_for(|known| !known.is_empty()).await.is_ok() {
            let (new, old): (Lookups, Lookups) =
                self.known.borrow().clone().into_iter().partition(|(_, lookup)| lookup.is_none());
            let names: Vec<String> = new.into_keys().chain(old.into_keys()).collect();
            futures::stream::iter(names)
                .for_each_concurrent(MAX_LOOKUPS, |it| self.refresh(it))
                .await;
            timeout(REFRESH_INTERVAL, self.until(has_new)).await.unwrap_or(());
        }
    }

    async fn refresh(&self, name: String) {
        let found = lookup(&name).await;
        let has_changed = self.known.send_if_modified(|known| match known.get_mut(&name) {
            None => false,
            // The route outlasts an outage of the resolver.
            Some(Some(Ok(_))) if found.is_err() => false,
            Some(last) => last.replace(found) != *last,
        });
        if has_changed {
            self.changed.notify_one();
        }
    }
}

/// Returns the IPv4 addresses, or else those of IPv6.
async fn lookup(name: &str) -> Lookup {
    let found = tokio::net::lookup_host((name, 0)).await.map_err(|error| error.to_string())?;
    let all: BTreeSet<IpAddr> = found.map(|address| address.ip().to_canonical()).collect();
    let has_ipv4 = all.iter().any(IpAddr::is_ipv4);
    Ok(all.into_iter().filter(|ip| ip.is_ipv4() == has_ipv4).take(MAX_ADDRESSES).collect())
}
