//! Decides whether a restarted agent works as well as its predecessor. A fault that existed before
//! does not count, so that a broken node can be upgraded.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// One observation of the agent. The default is an agent that is down.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Health {
    pub(crate) responds: bool,
    /// Whether a server has a leader and a working disk, or a client a valid heartbeat.
    pub(crate) is_connected: bool,
    pub(crate) proxy: Option<Proxy>,
    /// The addresses of the entry points that listen.
    pub(crate) ports: BTreeSet<String>,
    /// Each route, with the reason if it serves no requests. Only servers report routes.
    pub(crate) routes: BTreeMap<String, Option<String>>,
}

/// The ingress proxy that accepts connections.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Proxy {
    pub(crate) pid: u64,
    /// Whether it runs another binary than the agent.
    pub(crate) is_outdated: bool,
    /// The reason why it lacks the latest table.
    pub(crate) error: Option<String>,
    /// The routes and certificates that it cannot use, with the reasons.
    pub(crate) problems: BTreeMap<String, String>,
}

impl Health {
    /// Describes the first thing that worked `before`, and does not now.
    pub(crate) fn regression(&self, before: &Self) -> Option<String> {
        if !self.responds {
            return Some("the agent does not respond".to_owned());
        }
        if before.is_connected && !self.is_connected {
            return Some("the agent reaches no leader, or cannot write to its disk".to_owned());
        }
        if before.proxy.is_some() && self.proxy.is_none() {
            return Some("the ingress proxy does not run".to_owned());
        }
        // Without a leader, an agent leaves the proxy of its predecessor alone.
        if !self.is_connected {
            return None;
        }
        let proxies = self.proxy.as_ref().zip(before.proxy.as_ref());
        if let Some(fault) = proxies.and_then(|(new, old)| new.regression(old)) {
            return Some(fault);
        }
        if let Some(address) = before.ports.difference(&self.ports).next() {
            return Some(format!("the ingress does not listen on {address}"));
        }
        let mut served = before.routes.iter().filter(|(_, fault)| fault.is_none());
        served.find_map(|(name, _)| {
            let fault = self.routes.get(name).map_or(Some("it is missing"), Option::as_deref)?;
            Some(format!("route {name} is not served: {fault}"))
        })
    }
}

impl Proxy {
    fn regression(&self, before: &Self) -> Option<String> {
        if before.error.is_some() {
            return None;
        }
        if let Some(error) = &self.error {
            return Some(format!("the ingress proxy failed: {error}"));
        }
        if self.is_outdated {
            return Some("the ingress proxy was not replaced".to_owned());
        }
        let new = self.problems.iter().find(|(name, _)| !before.problems.contains_key(*name));
        new.map(|(name, cause)| format!("the ingress proxy cannot use {name}: {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy() -> Health {
        Health {
            responds: true,
            is_connected: true,
            proxy: Some(Proxy::default()),
            ports: ["[::]:443".to_owned()].into(),
            routes: [("web".to_owned(), None)].into(),
        }
    }

    fn with_proxy(proxy: Proxy) -> Health {
        Health { proxy: Some(proxy), ..healthy() }
    }

    #[test]
    fn a_fault_counts_only_if_it_is_new() {
        let problems = [("web".to_owned(), "invalid key".to_owned())].into();
        for broken in [
            Health { is_connected: false, ..healthy() },
            Health { proxy: None, ..healthy() },
            Health { ports: BTreeSet::new(), ..healthy() },
            Health { routes: BTreeMap::new(), ..healthy() },
            Health { routes: [("web".to_owned(), Some("down".to_owned()))].into(), ..healthy() },
            with_proxy(Proxy { error: Some("exited".to_owned()), ..Proxy::default() }),
            with_proxy(Proxy { problems, ..Proxy::default() }),
        ] {
            assert!(broken.regression(&healthy()).is_some(), "{broken:?}");
            assert_eq!(broken.regression(&broken), None);
            assert_eq!(broken.regression(&Health::default()), None);
            assert_eq!(healthy().regression(&broken), None);
        }
        assert!(Health::default().regression(&Health::default()).is_some());
    }

    #[test]
    fn the_old_proxy_may_remain_only_without_a_leader() {
        let outdated = with_proxy(Proxy { is_outdated: true, ..Proxy::default() });
        assert!(outdated.regression(&healthy()).is_some());
        let leaderless = |health| Health { is_connected: false, ..health };
        assert_eq!(leaderless(outdated).regression(&leaderless(healthy())), None);
    }
}
