//! The items that involve other apps: shared networks, volumes and paths, private routes, and
//! missing isolation.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use stead_driver::reach::{Grant, Storage};
use stead_ingress::feature::PrivateRoute;
use stead_model::exposure::NodeExposure;
use stead_model::isolation::Membership;
use stead_model::task_network::TaskNetwork;
use stead_state::State;
use stead_view::reach::Kind;

use crate::report::{Found, code, verb};
use crate::subject::{App, Subject};

/// Maximum number of apps that one item names.
const MAX_NAMES: usize = 5;

/// An app's use of some storage.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct User<'a> {
    app: &'a App,
    /// ID of the node. Empty if it is unknown or does not matter.
    node: &'a str,
    read_only: bool,
}

/// The users of each network and of all storage.
pub(crate) struct Index<'a> {
    /// The namespaces whose apps the caller may see by name.
    visible: &'a BTreeSet<String>,
    networks: BTreeMap<String, BTreeSet<&'a App>>,
    not_isolated: BTreeSet<&'a App>,
    storage: BTreeMap<PathBuf, BTreeSet<User<'a>>>,
    routes: Vec<(App, &'a PrivateRoute)>,
}

/// Returns `None` unless the task is on a bridge.
fn membership(subject: &Subject) -> Option<Membership> {
    let (_, group, task) = subject.definition()?;
    let is_bridged = !subject.has(&Grant::HostNetwork)
        && group.task_network(task) == TaskNetwork::Group
        && matches!(group.network_mode(), "" | "host" | "bridge");
    is_bridged.then(|| Membership::of(&subject.alloc).unwrap_or_default())
}

/// Returns the addresses that the ingress can see for a task. Another node sees that of its host.
fn source_addresses(subject: &Subject, state: &State) -> Vec<IpAddr> {
    let (member, is_on_host) = (membership(subject), subject.has(&Grant::HostNetwork));
    if member.as_ref().is_some_and(|it| it.is_internal) {
        return Vec::new();
    }
    let own = subject.alloc.network_status.iter().flat_map(|it| [&it.address, &it.address_ipv6]);
    let mut found: Vec<IpAddr> = own.filter_map(|it| it.parse().ok()).collect();
    // Loopback also stands for the private address that a bridged task has yet to get.
    if is_on_host || member.is_some() && found.is_empty() {
        found.push(Ipv4Addr::LOCALHOST.into());
    }
    if is_on_host || !found.is_empty() && state.nodes().nth(1).is_some() {
        found.extend(subject.node.iter().flat_map(|node| NodeExposure::of(node).addresses("")));
    }
    found
}

/// Returns the storage's path, and relative paths that stand for its names.
fn keys(subject: &Subject, storage: &Storage) -> Vec<PathBuf> {
    let volume = storage.volume.as_ref().map(|it| format!("volume/{}/{it}", subject.app.namespace));
    let remote = storage.file_system.as_ref().map(|it| format!("file system/{it}"));
    let path = storage.path.clone().filter(|path| path.is_absolute());
    volume.into_iter().chain(remote).map(PathBuf::from).chain(path).collect()
}

fn user<'a>(subject: &'a Subject, storage: &Storage) -> User<'a> {
    let node = if storage.file_system.is_some() { "" } else { subject.alloc.node_id.as_str() };
    User { app: &subject.app, node, read_only: storage.read_only }
}

impl<'a> Index<'a> {
    pub(crate) fn new(
        subjects: &'a [Subject],
        routes: &'a [PrivateRoute],
        visible: &'a BTreeSet<String>,
    ) -> Self {
        let (networks, storage) = (BTreeMap::new(), BTreeMap::new());
        let owner = |it: &PrivateRoute| App { namespace: it.namespace.clone(), id: it.job.clone() };
        let routes = routes.iter().map(|it| (owner(it), it)).collect();
        let mut index = Self { visible, networks, not_isolated: BTreeSet::new(), storage, routes };
        for subject in subjects {
            if let Some(member) = membership(subject).filter(|_| !subject.is_stopped()) {
                index.not_isolated.extend((!member.is_isolated).then_some(&subject.app));
                for name in member.networks {
                    index.networks.entry(name).or_default().insert(&subject.app);
                }
            }
            for storage in &subject.facts.access.storage {
                for key in keys(subject, storage) {
                    index.storage.entry(key).or_default().insert(user(subject, storage));
                }
            }
        }
        index
    }

    pub(crate) fn items_of(&self, subject: &Subject, state: &State) -> Vec<Found> {
        let mut found = Vec::new();
        if let Some(member) = membership(subject) {
            for network in &member.networks {
                let names = self.networks.get(network).and_then(|all| self.names(subject, all));
                let name = code(network.split_once('/').map_or(network.as_str(), |(_, it)| it));
                let text = names.map(|names| format!("shares the network {name} with {names}"));
                found.extend(text.map(|text| Found::new(Kind::App, text)));
            }
            if !member.is_isolated {
                let names = self.names(subject, &self.not_isolated);
                let rest = names.map(|it| format!(", and reaches all ports of {it}"));
                let text = format!("is not isolated{}", rest.unwrap_or_default());
                found.push(Found::new(Kind::NotIsolated, text));
            }
        }
        let sources = source_addresses(subject, state);
        let admitting = self.routes.iter().filter(|it| sources.iter().any(|ip| it.1.admits(*ip)));
        if let Some(names) = self.names(subject, &admitting.map(|it| &it.0).collect()) {
            found.push(Found::new(
                Kind::PrivateRoute,
                format!("reaches the private routes of {names}"),
            ));
        }
        let storage = subject.facts.access.storage.iter();
        found.extend(storage.filter_map(|it| self.of_storage(subject, it)));
        found
    }

    fn of_storage(&self, subject: &Subject, storage: &Storage) -> Option<Found> {
        let (own, mut apps) = (user(subject, storage), BTreeSet::new());
        for key in keys(subject, storage) {
            let above = key.ancestors().skip(1).filter_map(|it| self.storage.get(it));
            // A reader of a parent directory, such as a monitor, has no data of its own there.
            let above = above.flatten().filter(|it| !it.read_only);
            let within = self.storage.range(key.clone()..).take_while(|it| it.0.starts_with(&key));
            for other in within.flat_map(|(_, users)| users).chain(above) {
                let is_near =
                    own.node.is_empty() || other.node.is_empty() || own.node == other.node;
                if is_near && !(own.read_only && other.read_only) {
                    apps.insert(other.app);
                }
            }
        }
        let names = self.names(subject, &apps)?;
        let path = storage.path.as_deref().map(Path::to_string_lossy);
        let place = match &storage.volume {
            Some(name) => format!("the volume {}", code(name)),
            None => code(storage.file_system.as_deref().or(path.as_deref())?),
        };
        Some(Found::new(Kind::App, format!("{} files of {names} in {place}", verb(storage))))
    }

    /// Names the apps other than the subject's. Those that the caller may not see are only counted.
    fn names(&self, subject: &Subject, apps: &BTreeSet<&App>) -> Option<String> {
        let own = &subject.app;
        let shown = apps.iter().filter(|it| **it != own && self.visible.contains(&it.namespace));
        let name = |App { namespace, id }: &App| {
            if *namespace == own.namespace { code(id) } else { code(&format!("{id}@{namespace}")) }
        };
        let mut names: Vec<String> = shown.take(MAX_NAMES).copied().map(name).collect();
        match apps.len() - usize::from(apps.contains(&own)) - names.len() {
            0 => {}
            1 => names.push("1 other app".to_owned()),
            more => names.push(format!("{more} other apps")),
        }
        (!names.is_empty()).then(|| names.join(", "))
    }
}
