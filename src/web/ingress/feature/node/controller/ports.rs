//! Decides which entry points the proxy may bind. Jobs and other programs always come first.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use stead_network::port_owner::{self, PortOwnerInfo};
use stead_network::types::Protocol;
use stead_proxy::Port;
use stead_routes::extensions::ExtendedTable;
use stead_routes::table::EntryPoint;
use stead_routes::udp::HTTP3_SUFFIX;
use stead_sys::tasks::blocking;

use crate::feature::feed::JobPort;

/// An entry point that a route needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Listener {
    pub name: String,
    pub address: SocketAddr,
    /// The reason why the proxy does not listen on it.
    pub blocker: Option<Blocker>,
    #[serde(default)]
    pub is_udp: bool,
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
    /// Returns the text that follows the port.
    pub(crate) fn suffix(&self) -> &'static str {
        if self.is_udp { "/udp" } else { "" }
    }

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
                return Some(format!(
                    "failed to listen on {}{}: {error}",
                    self.address,
                    self.suffix()
                ));
            }
        };
        Some(format!("port {}{} is in use by {owner}", self.address.port(), self.suffix()))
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
        match self.name.strip_suffix(HTTP3_SUFFIX) {
            Some(name) => format!("{first}set `http3 = false` in the entry point `{name}`"),
            None => format!("{first}give the entry point `{}` another address", self.name),
        }
    }
}

/// A program that has bound the address of an entry point.
#[derive(Debug)]
struct Holder {
    name: String,
    /// Whether it was gone at the last check.
    was_absent: bool,
}

/// The ports of other programs, by address and whether they use UDP.
#[derive(Debug, Default)]
pub(super) struct Ports(BTreeMap<(SocketAddr, bool), Holder>);

impl Ports {
    /// Removes the entry points that must not be bound, and returns the state of all.
    pub(super) fn select(&mut self, table: &mut ExtendedTable, jobs: &[JobPort]) -> Vec<Listener> {
        let (mut held, mut listeners) = (std::mem::take(&mut self.0), Vec::new());
        let mut is_free = |entry: &EntryPoint, is_udp: bool| {
            let (name, address) = (entry.name.clone(), entry.address);
            let job = jobs.iter().find(|job| job.port == address.port());
            let job =
                job.map(|it| Blocker::Job { namespace: it.namespace.clone(), job: it.job.clone() });
            let blocker = job.or_else(|| {
                let (key, holder) = held.remove_entry(&(address, is_udp))?;
                Some(Blocker::Program(self.0.entry(key).or_insert(holder).name.clone()))
            });
            let is_free = blocker.is_none();
            listeners.push(Listener { name, address, blocker, is_udp });
            is_free
        };
        let tcp = &mut table.base.entry_points;
        tcp.retain(|entry| is_free(entry, false));
        // The web server that has the TCP port may want the UDP port too.
        table.extensions.udp_entry_points.retain(|entry| {
            (!entry.is_http3() || tcp.iter().any(|it| it.address == entry.base.address))
                && is_free(&entry.base, true)
        });
        listeners
    }

    /// Adds the failures in `bound` to `listeners`.
    pub(super) async fn record(&mut self, bound: &[Port], listeners: &mut Vec<Listener>) {
        // HTTP/3 is not tried after its TCP port has failed.
        listeners.retain(|it| {
            !it.is_udp
                || it.blocker.is_some()
                || bound.iter().any(|port| port.entry_point == it.name)
        });
        for listener in listeners {
            let port = bound.iter().find(|port| port.entry_point == listener.name);
            let Some(error) = port.and_then(|port| port.error) else { continue };
            listener.blocker = Some(if error == ErrorKind::AddrInUse {
                let name = owner(listener.address, listener.is_udp).await.to_string();
                self.0.insert(
                    (listener.address, listener.is_udp),
                    Holder { name: name.clone(), was_absent: false },
                );
                Blocker::Program(name)
            } else {
                Blocker::Failure(error.to_string())
            });
        }
    }

    /// Frees the ports whose program was absent at two checks in a row. A web server that only
    /// restarts therefore keeps its port.
    pub(super) async fn check_programs(&mut self) {
        for ((address, is_udp), mut holder) in std::mem::take(&mut self.0) {
            let is_absent = owner(address, is_udp).await == PortOwnerInfo::Unseen;
            let was_absent = std::mem::replace(&mut holder.was_absent, is_absent);
            if !(is_absent && was_absent) {
                self.0.insert((address, is_udp), holder);
            }
        }
    }
}

async fn owner(address: SocketAddr, is_udp: bool) -> PortOwnerInfo {
    let protocol = if is_udp { Protocol::Udp } else { Protocol::Tcp };
    let found = blocking(move || Ok(port_owner::find(protocol, address.ip(), address.port())));
    found.await.unwrap_or(PortOwnerInfo::Unseen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_ports_are_left_out_and_name_their_owner_only_with_permission() {
        let mut table = ExtendedTable::default();
        table.base.entry_points = stead_routes::Settings::default().entry_points;
        let holder = Holder { name: "nginx (pid 7)".to_owned(), was_absent: false };
        let mut ports = Ports(BTreeMap::from([((table.entry_points[0].address, false), holder)]));
        let (namespace, job) = ("team".to_owned(), "edge".to_owned());
        let jobs = [JobPort { node: "a".into(), port: 443, namespace, job }];
        let listeners = ports.select(&mut table, &jobs);
        assert!(table.entry_points.is_empty());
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
