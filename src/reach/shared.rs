//! The items that involve other apps: shared networks, volumes and paths, and missing isolation.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use stead_driver::reach::{Grant, Storage};
use stead_model::isolation::Membership;
use stead_model::task_network::TaskNetwork;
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
}

/// Returns `None` unless the task is on a bridge.
fn membership(subject: &Subject) -> Option<Membership> {
    let (_, group, task) = subject.definition()?;
    let is_bridged = !subject.has(&Grant::HostNetwork)
        && group.task_network(task) == TaskNetwork::Group
        && matches!(group.network_mode(), "" | "host" | "bridge");
    is_bridged.then(|| Membership::of(&subject.alloc).unwrap_or_default())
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
    pub(crate) fn new(subjects: &'a [Subject], visible: &'a BTreeSet<String>) -> Self {
        let (networks, storage) = (BTreeMap::new(), BTreeMap::new());
        let mut index = Self { visible, networks, not_isolated: BTreeSet::new(), storage };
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

    pub(crate) fn items_of(&self, subject: &Subject) -> Vec<Found> {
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
