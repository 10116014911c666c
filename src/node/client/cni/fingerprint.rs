//! Publishes the node's CNI networks and plugin versions, and follows their files with inotify.
//!
//! The agent's start waits only for the files. Plugins are run afterwards, and only those that a
//! network uses.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use stead_model::cni::{self, ATTRIBUTE_PREFIX, INVALID_FILES_ATTRIBUTE, MODE_PREFIX, NetworkInfo};
use stead_model::node::NodeNetwork;
use stead_model::{NetworkResource, Node};
use stead_network::cni::{Inventory, PluginVersion, Settings};
use stead_sys::inotify::{Wanted, Watch};

use crate::config::ClientConfig;
use crate::context::ClientContext;

const VERSION_PREFIX: &str = "plugins.cni.version.";
/// Plugins whose attributes describe the built-in bridge. Jobs in bridge mode depend on them.
const BUILT_IN: [&str; 5] = ["bridge", "firewall", "host-local", "loopback", "portmap"];
/// Maximum number of faults that are reported, so that they do not displace all node events.
const MAX_REPORTED: usize = 4;
/// Time allowed for an editor or a package manager to finish writing.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Adds the networks to a node that is about to register.
pub(crate) fn describe(config: &ClientConfig, node: &mut Node) {
    if config.network.is_some() {
        apply(node, &Inventory::scan(&config.cni), &BTreeMap::new());
    }
}

/// Replaces the node's CNI networks and attributes.
fn apply(node: &mut Node, inventory: &Inventory, versions: &BTreeMap<String, PluginVersion>) {
    node.attributes.retain(|name, _| match name.strip_prefix(VERSION_PREFIX) {
        Some(plugin) => BUILT_IN.contains(&plugin),
        None => !name.starts_with(ATTRIBUTE_PREFIX) && name != INVALID_FILES_ATTRIBUTE,
    });
    for (plugin, version) in versions {
        let release = || version.release.clone().unwrap_or_else(|| "unknown".to_owned());
        node.attributes.entry(format!("{VERSION_PREFIX}{plugin}")).or_insert_with(release);
    }
    if !inventory.invalid_files.is_empty() {
        let errors: Vec<_> = inventory.invalid_files.iter().take(MAX_REPORTED).cloned().collect();
        node.attributes.insert(INVALID_FILES_ATTRIBUTE.to_owned(), errors.join("; "));
    }
    let resources = &mut node.node_resources;
    resources.networks.retain(|network| cni::network_name(&network.mode).is_none());
    resources.node_networks.retain(|network| cni::network_name(&network.mode).is_none());
    for (name, entry) in &inventory.networks {
        let info = NetworkInfo { error: entry.error.clone(), ..entry.config.info() };
        node.attributes.extend(info.to_attributes(name));
        node.attributes.extend(entry.config.routing().to_attributes(name));
        if entry.error.is_none() {
            let mode = || format!("{MODE_PREFIX}{name}");
            resources.networks.push(NetworkResource { mode: mode(), ..NetworkResource::default() });
            resources.node_networks.push(NodeNetwork { mode: mode(), ..NodeNetwork::default() });
        }
    }
}

/// Keeps the node's description current. Returns only if the files cannot be watched.
pub(super) async fn follow(client: &ClientContext, settings: &Settings) {
    let watch = Watch::new();
    let (mut known, mut is_published) = (Inventory::default(), false);
    loop {
        if let Ok(watch) = &watch {
            add_watches(watch, &known.watched_dirs(settings));
        }
        let found = Inventory::scan(settings);
        let is_changed = found != known;
        if is_changed || !is_published {
            (known, is_published) = (found.clone(), true);
            Box::pin(publish(client, found)).await;
        }
        if is_changed {
            // Other directories may matter now, and they must be watched before they are read.
            continue;
        }
        let changed = match &watch {
            Ok(watch) => watch.changed().await.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = changed {
            tracing::warn!(%error, "failed to watch the CNI directories; new networks need a restart");
            return;
        }
        tokio::time::sleep(DEBOUNCE).await;
    }
}

/// Watches each directory, or its closest ancestor while it is missing.
fn add_watches(watch: &Watch, dirs: &[PathBuf]) {
    let entries = Wanted::IN_CREATE | Wanted::IN_DELETE | Wanted::IN_MOVE | Wanted::IN_MOVE_SELF;
    let contents = entries | Wanted::IN_CLOSE_WRITE | Wanted::IN_ATTRIB;
    for dir in dirs {
        let Some(existing) = dir.ancestors().find(|path| path.is_dir()) else { continue };
        // One directory can have both roles, and a second watch replaces the first one's mask.
        let mask = if dirs.iter().any(|dir| dir == existing) { contents } else { entries };
        if let Err(error) = File::open(existing).and_then(|opened| watch.add(opened, mask)) {
            tracing::debug!(%error, dir = %existing.display(), "failed to watch a CNI directory");
        }
    }
}

async fn publish(client: &ClientContext, mut inventory: Inventory) {
    let versions = inventory.probe().await;
    client.node_out.send_if_modified(|node| {
        let mut updated = Node::clone(node);
        apply(&mut updated, &inventory, &versions);
        let is_changed = updated.attributes != node.attributes;
        if is_changed {
            *node = Arc::new(updated);
        }
        is_changed
    });
    let files = inventory.invalid_files.iter().map(|error| format!("Invalid CNI file {error}"));
    let networks = inventory.networks.iter().filter_map(|(name, entry)| {
        Some(format!("CNI network `{name}` is unavailable: {}", entry.error.as_ref()?))
    });
    for (number, message) in files.chain(networks).enumerate() {
        if number < MAX_REPORTED {
            client.emit_node_event(&message);
        } else {
            tracing::warn!("{message}");
        }
    }
}
