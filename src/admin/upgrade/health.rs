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
    /// The cluster's routes by name. Only servers report routes.
    pub(crate) routes: BTreeMap<String, Route>,
    /// The jobs that are not stopped, as `namespace/id`, if they are known.
    pub(crate) jobs: Option<BTreeSet<String>>,
    /// The allocation and task of each container that a user has stopped or paused, if known.
    pub(crate) held: Option<BTreeSet<(String, String)>>,
    /// The error of a query about the ingress.
    pub(crate) query_error: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Route {
    /// `None` for the web UI.
    pub(crate) job: Option<String>,
    /// The allocations of its healthy instances.
    pub(crate) allocs: BTreeSet<String>,
    /// The reason why it serves no requests.
    pub(crate) fault: Option<String>,
    /// Whether that reason is the lack of a healthy instance.
    pub(crate) is_unavailable: bool,
    /// Whether all of its instances are on other nodes.
    pub(crate) is_remote: bool,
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
        if before.is_connected && before.query_error.is_none() && self.query_error.is_some() {
            return self.query_error.clone();
        }
        // A port closes with its last route, and the proxy exits with its last port.
        let has_fewer_jobs = before.routes.values().any(|route| self.is_stopped(route));
        let is_idle = has_fewer_jobs && self.routes.is_empty();
        if before.proxy.is_some() && self.proxy.is_none() && !is_idle {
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
        if let Some(address) =
            before.ports.difference(&self.ports).next().filter(|_| !has_fewer_jobs)
        {
            return Some(format!("the ingress does not listen on {address}"));
        }
        let mut served =
            before.routes.iter().filter(|(_, old)| old.fault.is_none() && !self.is_stopped(old));
        served.find_map(|(name, old)| {
            let fault = match self.routes.get(name) {
                Some(new)
                    if new.is_unavailable && (old.is_remote || self.is_newly_held(old, before)) =>
                {
                    return None;
                }
                Some(new) => new.fault.as_deref()?,
                None => "it is missing",
            };
            Some(format!("route {name} is not served: {fault}"))
        })
    }

    fn is_stopped(&self, route: &Route) -> bool {
        self.jobs.as_ref().zip(route.job.as_ref()).is_some_and(|(jobs, job)| !jobs.contains(job))
    }

    /// Whether a user has stopped a container in each allocation of `route` since `before`.
    fn is_newly_held(&self, route: &Route, before: &Self) -> bool {
        let Some((now, then)) = self.held.as_ref().zip(before.held.as_ref()) else { return false };
        let has_new_hold = |id| now.difference(then).any(|(alloc, _)| alloc == id);
        !route.allocs.is_empty() && route.allocs.iter().all(has_new_hold)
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
            routes: routes(None, false),
            jobs: Some(["default/web".to_owned()].into()),
            held: Some(BTreeSet::new()),
            query_error: None,
        }
    }

    fn routes(fault: Option<&str>, is_remote: bool) -> BTreeMap<String, Route> {
        let (job, is_unavailable) = (Some("default/web".to_owned()), fault.is_some());
        let allocs = ["a".to_owned()].into();
        let route =
            Route { job, allocs, fault: fault.map(str::to_owned), is_unavailable, is_remote };
        [("web".to_owned(), route)].into()
    }

    #[test]
    fn a_stopped_job_and_an_app_on_another_node_do_not_count() {
        let jobs = Some(BTreeSet::new());
        let idle = Health { responds: true, is_connected: true, jobs, ..Health::default() };
        assert_eq!(idle.regression(&healthy()), None);
        let remote = |fault| Health { routes: routes(fault, true), ..healthy() };
        assert_eq!(remote(Some("down")).regression(&remote(None)), None);
    }

    #[test]
    fn a_stopped_service_excuses_only_its_own_route() {
        let down = Health { routes: routes(Some("down"), false), ..healthy() };
        let with_held = |id: &str| Health {
            held: Some([(id.to_owned(), "side".to_owned())].into()),
            ..down.clone()
        };
        assert_eq!(with_held("a").regression(&healthy()), None);
        assert!(with_held("b").regression(&healthy()).is_some());
        for held in [with_held("a").held, None] {
            assert!(with_held("a").regression(&Health { held, ..healthy() }).is_some());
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
            Health { routes: routes(Some("down"), false), ..healthy() },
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
