//! The choices of `compose up` that a Compose file does not contain.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

pub(super) use stead_model::job_meta::PUBLIC_META;
use stead_model::{Items, Job, TaskGroup};

/// Key in a service's `meta` with the `-domain` options that it serves, separated by spaces.
pub const DOMAINS_META: &str = "stead_domains";
/// The attribute of the constraint that pins a project to its node.
pub(super) const NODE_ATTRIBUTE: &str = "${node.unique.id}";

/// Options of [`super::convert`].
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The project's directory on the node. With `None`, as for a pasted file, each relative bind
    /// mount becomes a named volume.
    pub directory: Option<PathBuf>,
    /// `None` leaves the namespace to the submitter.
    pub namespace: Option<String>,
    /// ID of the node that runs the project.
    pub node: Option<String>,
    /// `-domain`.
    pub domains: Vec<Domain>,
    /// `-public`.
    pub public: Vec<PublicPort>,
    /// The stored variables below [`super::variable_prefix`], by path. Their salts are reused, so
    /// that unchanged values give an unchanged job.
    pub stored: BTreeMap<String, Items>,
    /// A new random secret of at least 128 bits. The job contains a salted digest of each service's
    /// values, so that a change replaces the service. If it is empty, the job has no digests.
    pub salt: String,
}

impl Options {
    /// Returns the namespace, node, domains and public ports with which `job` was converted.
    pub fn of_job(job: &Job) -> Self {
        let services = job.task_groups.iter().flat_map(TaskGroup::all_services);
        let domains = services.filter_map(|service| service.meta.get(DOMAINS_META));
        let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
        let public = tasks.filter_map(|task| task.meta.get(PUBLIC_META));
        let pin = job.constraints.iter().find(|one| one.left == NODE_ATTRIBUTE);
        Self {
            namespace: Some(job.namespace.clone()),
            node: pin.map(|pin| pin.right.clone()),
            domains: parse_words(domains),
            public: parse_words(public),
            ..Self::default()
        }
    }
}

fn parse_words<'a, T: FromStr>(lists: impl Iterator<Item = &'a String>) -> Vec<T> {
    lists.flat_map(|list| list.split(' ')).filter_map(|word| word.parse().ok()).collect()
}

fn parse_port(text: &str) -> Result<u16, String> {
    let port = text.parse().ok().filter(|port| *port > 0);
    port.ok_or_else(|| format!("invalid port {text:?}: expected a number from 1 to 65535"))
}

/// A host name for a service: `service[:port]=host[/path]`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Domain {
    /// Name of the service.
    pub service: String,
    /// The port in the container. By default it is taken from the Compose file.
    pub port: Option<u16>,
    /// The host name in lower case, optionally with a path.
    pub host: String,
}

impl FromStr for Domain {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "invalid domain {text:?}: expected `service[:port]=host`, such as \
                 `web=photos.example.com`"
            )
        };
        let (target, address) = text.split_once('=').ok_or_else(invalid)?;
        let (service, port) = match target.split_once(':') {
            Some((service, port)) => (service, Some(parse_port(port)?)),
            None => (target, None),
        };
        let address = address.strip_prefix("https://").unwrap_or(address).trim_end_matches('/');
        let (name, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        let is_name = stead_model::fixed_address::is_alias(name.strip_prefix("*.").unwrap_or(name));
        let is_path = path.chars().all(|c| c.is_ascii_alphanumeric() || "/-._~".contains(c));
        if service.is_empty() || !is_name || !is_path {
            return Err(invalid());
        }
        Ok(Self { service: service.to_owned(), port, host: name.to_ascii_lowercase() + path })
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => write!(f, "{}:{port}={}", self.service, self.host),
            None => write!(f, "{}={}", self.service, self.host),
        }
    }
}

/// Published ports that the internet may reach: `port`, `first-last`, or either after `service:`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublicPort {
    /// Name of the service, or `None` for any.
    pub service: Option<String>,
    /// The first port on the host. A port without a number on the host has that of the container.
    pub first: u16,
    /// The last port, inclusive.
    pub last: u16,
}

impl PublicPort {
    pub(crate) fn matches(&self, service: &str, port: u16) -> bool {
        self.service.as_deref().is_none_or(|name| name == service)
            && (self.first..=self.last).contains(&port)
    }
}

impl FromStr for PublicPort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (service, ports) = match text.split_once(':') {
            Some((service, ports)) => (Some(service.to_owned()), ports),
            None => (None, text),
        };
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        let (first, last) = (parse_port(first)?, parse_port(last)?);
        if first > last {
            return Err(format!("invalid port range {ports:?}: expected the lower port first"));
        }
        Ok(Self { service, first, last })
    }
}

impl fmt::Display for PublicPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(service) = &self.service {
            write!(f, "{service}:")?;
        }
        write!(f, "{}", self.first)?;
        if self.last > self.first { write!(f, "-{}", self.last) } else { Ok(()) }
    }
}
