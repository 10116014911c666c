//! Decides which entry points the proxy may bind. Jobs and other programs always come first.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use stead_network::port_owner::{self, PortOwnerInfo};
use stead_network::types::Protocol;
use stead_proxy::Port;
use stead_routes::table::EntryPoint;
use stead_sys::tasks::blocking;

use crate::feature::catalog::JobPort;

/// An entry point that a route needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Listener {
    pub name: String,
    pub address: SocketAddr,
    /// The reason why the proxy does not listen on it.
    pub blocker: Option<Blocker>,
}

/// The reason why a port is not bound.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Blocker {
    /// A job uses the port.
    Job { namespace: String, job: String },
    /// This program has bound it.
    Program(String),
    /// Binding failed with this error.
    Failure(String),
}

impl Listener {
    /// Returns whether only polling notices the end of the blocker.
    pub(super) fn is_retried(&self) -> bool {
        matches!(self.blocker, Some(Blocker::Program(_) | Blocker::Failure(_)))
    }

    /// Describes the blocker. `can_see` returns whether the reader may see the jobs of a namespace,
    /// or with `None` the host's processes.
    pub(crate) fn problem(&self, can_see: impl Fn(Option<&str>) -> bool) -> Option<String> {
        let owner = match self.blocker.as_ref()? {
            Blocker::Job { namespace, job } if can_see(Some(namespace)) => format!("job {job:?}"),
            Blocker::Job { .. } => "a job".to_owned(),
            Blocker::Program(program) if can_see(None) => program.clone(),
            Blocker::Program(_) => "another program".to_owned(),
            Blocker::Failure(error) => {
                return Some(format!("failed to listen on {}: {error}", self.address));
            }
        };
        Some(format!("port {} is in use by {owner}", self.address.port()))
    }

    /// Returns the fix for the blocker.
    pub(crate) fn hint(&self) -> String {
        let first = match &self.blocker {
            Some(Blocker::Failure(error)) if *error == ErrorKind::PermissionDenied.to_string() => {
                "run the agent as root, or "
            }
            Some(Blocker::Failure(_)) | None => "",
            Some(Blocker::Job { .. } | Blocker::Program(_)) => "stop it, or ",
        };
        format!("{first}give the entry point `{}` another address", self.name)
    }
}

/// A program that has bound the address of an entry point.
#[derive(Debug)]
struct Holder {
    name: String,
    /// Whether it was gone at the last check.
    was_absent: bool,
}

/// The ports of other programs.
#[derive(Debug, Default)]
pub(super) struct Ports(BTreeMap<SocketAddr, Holder>);

impl Ports {
    /// Removes the entry points that must not be bound, and returns the state of all.
    pub(super) fn select(
        &mut self,
        entries: &mut Vec<EntryPoint>,
        jobs: &[JobPort],
    ) -> Vec<Listener> {
        let job_on = |port: u16| jobs.iter().find(|job| job.port == port);
        self.0.retain(|address, _| {
            job_on(address.port()).is_none() && entries.iter().any(|it| it.address == *address)
        });
        let mut listeners = Vec::new();
        entries.retain(|entry| {
            let job = job_on(entry.address.port()).map(|found| Blocker::Job {
                namespace: found.namespace.clone(),
                job: found.job.clone(),
            });
            let program = self.0.get(&entry.address).map(|it| Blocker::Program(it.name.clone()));
            let blocker = job.or(program);
            let is_free = blocker.is_none();
            listeners.push(Listener { name: entry.name.clone(), address: entry.address, blocker });
            is_free
        });
        listeners
    }

    /// Adds the failures in `bound` to `listeners`.
    pub(super) async fn record(&mut self, bound: &[Port], listeners: &mut [Listener]) {
        for listener in listeners {
            let port = bound.iter().find(|port| port.entry_point == listener.name);
            let Some(error) = port.and_then(|port| port.error) else { continue };
            listener.blocker = Some(if error == ErrorKind::AddrInUse {
                let name = owner(listener.address).await.to_string();
                self.0.insert(listener.address, Holder { name: name.clone(), was_absent: false });
                Blocker::Program(name)
            } else {
                Blocker::Failure(error.to_string())
            });
        }
    }

    /// Frees the ports whose program was absent at two checks in a row. A web server that only
    /// restarts therefore keeps its port.
    pub(super) async fn check_programs(&mut self) {
        for (address, mut holder) in std::mem::take(&mut self.0) {
            let is_absent = owner(address).await == PortOwnerInfo::Unseen;
            let was_absent = std::mem::replace(&mut holder.was_absent, is_absent);
            if !(is_absent && was_absent) {
                self.0.insert(address, holder);
            }
        }
    }
}

async fn owner(address: SocketAddr) -> PortOwnerInfo {
    let found = blocking(move || Ok(port_owner::find(Protocol::Tcp, address.ip(), address.port())));
    found.await.unwrap_or(PortOwnerInfo::Unseen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_ports_are_left_out_and_name_their_owner_only_with_permission() {
        let mut entries = stead_routes::Settings::default().entry_points;
        let holder = Holder { name: "nginx (pid 7)".to_owned(), was_absent: false };
        let mut ports = Ports(BTreeMap::from([(entries[0].address, holder)]));
        let (namespace, job) = ("team".to_owned(), "edge".to_owned());
        let jobs = [JobPort { node: "a".into(), port: 443, namespace, job }];
        let listeners = ports.select(&mut entries, &jobs);
        assert!(entries.is_empty());
        let problems = |can_see: bool| -> Vec<String> {
            listeners.iter().filter_map(|it| it.problem(|_| can_see)).collect()
        };
        assert_eq!(
            problems(true),
            ["port 80 is in use by nginx (pid 7)", "port 443 is in use by job \"edge\""]
        );
        assert_eq!(
            problems(false),
            ["port 80 is in use by another program", "port 443 is in use by a job"]
        );
        assert!(listeners[0].is_retried() && !listeners[1].is_retried());
    }
}
