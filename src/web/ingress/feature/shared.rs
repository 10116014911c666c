//! Keeps the ingress's settings in the cluster, so that a new node or leader has them.
//!
//! ```text
//! files of one server, the source ─▶ variables ─▶ the feed of each node ─┐
//!                                              └▶ the leader ────────────┴▶ under the host's own files
//! ```
//!
//! The oldest server is the source. Once it no longer votes, the leader takes its place, and
//! the settings stay until that server's files name them. [`stead_config::shared`] selects and merges.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_config::shared::{self, Flat, unit};
use stead_feature::calls::{json_body, within};
use stead_feature::{Caller, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::INGRESS_NAMESPACE;
use stead_model::{Node, NodeId, VariableKey};
use stead_raft::Role;
use stead_routes::extensions::ExtendedSettings;
use stead_server::Server;
use stead_state::{State, Table, Topic};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;
use tokio::sync::watch;

use super::feed::{Query, Variables};
use super::{DIR, Ingress, variables};

/// Path of the record that all nodes get.
const PATH: &str = "settings";
/// Path of the settings that only servers get. See [`stead_acme::stored::SERVER_PREFIX`].
const SERVER_PATH: &str = "leader/settings";
const ITEM: &str = "json";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Holds the roots of the cluster's `ca_file`, in the proxy's directory.
const CA_FILE: &str = "acme-ca.pem";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    settings: Flat,
    /// The ID of the source, its name, and its node.
    server: u64,
    name: String,
    node: Option<NodeId>,
    /// The units that are in the source's files.
    written: BTreeSet<String>,
    /// The names of the hosts that were there before this record.
    earlier_hosts: BTreeSet<String>,
    /// The groups of settings that have changed since then.
    changed: BTreeSet<String>,
    /// Whether the source has yet to store its settings for the first time, which is no change.
    is_pending: bool,
}

/// Returns the name of the settings that an earlier host starts to follow together.
fn group(path: &[String]) -> String {
    match path.first().map(String::as_str) {
        Some("acme") => "acme".to_owned(),
        Some(key) if key.starts_with("ui_") => "ui".to_owned(),
        _ => unit(path),
    }
}

impl Record {
    /// Replaces the source's settings.
    fn update(&mut self, offered: &Flat) {
        if std::mem::take(&mut self.is_pending) {
            self.settings.clone_from(offered);
        }
        let units: BTreeSet<String> = offered.iter().map(|it| unit(&it.0)).collect();
        let mut all = self.settings.clone();
        all.retain(|it| !self.written.contains(&unit(&it.0)) && !units.contains(&unit(&it.0)));
        all.extend(offered.iter().cloned());
        all.sort_by(|one, other| one.0.cmp(&other.0));
        let changed = all.iter().chain(&self.settings);
        let changed = changed.filter(|it| !(all.contains(it) && self.settings.contains(it)));
        self.changed.extend(changed.map(|it| group(&it.0)).collect::<Vec<_>>());
        (self.settings, self.written) = (all, units);
    }

    /// Returns the settings for a host. One from before the upgrade serves what it has served, until
    /// the owner changes a setting.
    fn for_host(&self, name: &str, predates: bool) -> Flat {
        let mut all = self.settings.clone();
        if predates && self.earlier_hosts.contains(name) {
            let is_changed = |path: &[String]| self.changed.contains(&group(path));
            let names_middlewares = all.iter().any(|(path, _)| {
                is_changed(path) && path.last().is_some_and(|it| it.ends_with("middlewares"))
            });
            all.retain(|(path, _)| {
                is_changed(path) || names_middlewares && path[0] == "middleware"
            });
        }
        all
    }

    fn decode(variables: &Variables) -> NodeApiResult<Option<Self>> {
        fn read<T: serde::de::DeserializeOwned>(
            all: &Variables,
            path: &str,
        ) -> NodeApiResult<Option<T>> {
            let text = all.get(path).and_then(|items| items.get(ITEM));
            let damaged =
                |_| fail(ErrorKind::Internal, "the cluster's ingress settings are damaged");
            text.map(|it| stead_sys::json::from_str(it).map_err(damaged)).transpose()
        }
        let Some(mut record) = read::<Self>(variables, PATH)? else { return Ok(None) };
        record.settings.extend(read::<Flat>(variables, SERVER_PATH)?.unwrap_or_default());
        record.settings.retain(|it| !it.0.is_empty());
        record.settings.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(Some(record))
    }

    fn read(server: &Server) -> NodeApiResult<Option<Self>> {
        let is_own = |path: &str| [PATH, SERVER_PATH].contains(&path);
        Self::decode(&variables(server).select(&server.state(), "", is_own)?)
    }

    async fn write(mut self, server: &Server) -> NodeApiResult<()> {
        let hidden: Flat =
            self.settings.extract_if(.., |it| shared::is_for_servers(&it.0)).collect();
        let (store, item) =
            (variables(server), |json: Value| [(ITEM.to_owned(), json.to_string())].into());
        if hidden.is_empty() && server.state().variable(&key(SERVER_PATH)).is_some() {
            store.delete(SERVER_PATH).await?;
        } else if !hidden.is_empty() {
            store.put(SERVER_PATH, item(json!(hidden))).await?;
        }
        Ok(store.put(PATH, item(json!(self))).await?)
    }
}

fn key(path: &str) -> VariableKey {
    VariableKey::new(INGRESS_NAMESPACE, path)
}

/// The settings of this agent.
pub(super) struct Shared {
    inputs: Mutex<Inputs>,
    effective: watch::Sender<Arc<ExtendedSettings>>,
    /// The other nodes that serve the ingress, as they report to the leader.
    nodes: Mutex<BTreeMap<NodeId, Serving>>,
}

struct Serving {
    /// The entry points that serve everyone. `None` from 0.4.0, which ignores the cluster's settings.
    open: Option<Vec<String>>,
    reads_traefik: bool,
}

stead_sys::redacted_debug!(Shared);

struct Inputs {
    /// The `ingress` block, which a reload replaces.
    own: watch::Receiver<Arc<ExtendedSettings>>,
    /// `None` if the cluster's settings are unreadable.
    cluster: Option<Flat>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    pub(super) fn new(mut own: watch::Receiver<Arc<ExtendedSettings>>) -> Self {
        let effective = watch::Sender::new(Arc::clone(&own.borrow_and_update()));
        let inputs = Mutex::new(Inputs { own, cluster: Some(Flat::new()) });
        Self { inputs, effective, nodes: Mutex::default() }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<ExtendedSettings>> {
        self.effective.subscribe()
    }

    /// Returns the settings in effect, also just after a reload.
    pub(super) fn current(&self) -> Arc<ExtendedSettings> {
        let mut inputs = lock(&self.inputs);
        if inputs.own.has_changed().unwrap_or(false) {
            self.effective.send_replace(inputs.merge());
        }
        Arc::clone(&self.effective.borrow())
    }

    /// Returns whether the settings in effect have changed.
    fn set(&self, cluster: Option<Flat>) -> bool {
        let mut inputs = lock(&self.inputs);
        if inputs.cluster == cluster {
            return false;
        }
        inputs.cluster = cluster;
        let is_reloaded = inputs.own.has_changed().unwrap_or(false);
        let merged = inputs.merge();
        self.effective
            .send_if_modified(|old| *std::mem::replace(old, merged) != **old || is_reloaded)
    }

    pub(super) fn note_node(&self, node: &NodeId, query: &Query) {
        let serving = Serving { open: query.open.clone(), reads_traefik: query.traefik };
        lock(&self.nodes).insert(node.clone(), serving);
    }
}

impl Inputs {
    fn merge(&mut self) -> Arc<ExtendedSettings> {
        let own = Arc::clone(&self.own.borrow_and_update());
        let cause = match &self.cluster {
            Some(all) if all.is_empty() => return own,
            Some(all) => match shared::inherit(&own, all).or_else(|error| {
                // A fault in the certificate authority's settings is no reason to close a site.
                let others = all.iter().filter(|it| it.0[0] != "acme").cloned().collect();
                shared::inherit(&own, &others).inspect(|_| {
                    tracing::error!(%error, "ingress: failed to apply the cluster's `acme` settings");
                })
            }) {
                Ok(merged) => return Arc::new(merged),
                Err(error) => error.to_string(),
            },
            None => "they are damaged".to_owned(),
        };
        tracing::error!(%cause, "ingress: failed to apply the cluster's settings; serving only private networks");
        let mut closed = ExtendedSettings::clone(&own);
        closed.entry_points.iter_mut().for_each(|it| it.private = true);
        closed.extensions.udp.iter_mut().for_each(|it| it.base.private = true);
        Arc::new(closed)
    }
}

impl Ingress {
    /// Takes the cluster's settings from the `variables` of a feed. Returns whether the settings in
    /// effect have changed.
    pub(super) fn inherit_from_feed(&self, variables: &Variables) -> bool {
        match self.server.as_ref().filter(|it| is_leader(it)) {
            Some(server) => self.inherit(Record::read(server)),
            None => self.inherit(Record::decode(variables)),
        }
    }

    /// Like [`Self::inherit_from_feed`], from this server's state.
    pub(super) fn inherit_from_state(&self, server: &Server) {
        self.inherit(Record::read(server));
    }

    fn inherit(&self, record: NodeApiResult<Option<Record>>) -> bool {
        let for_host = |mut record: Option<Record>| {
            // The source's files are newer than their copy in the record.
            let id = self.server.as_ref().map(|it| it.raft().id());
            if let Some(Record { settings, written, .. }) =
                record.as_mut().filter(|it| Some(it.server) == id)
            {
                settings.retain(|it| !written.contains(&unit(&it.0)));
            }
            let predates = || !stead_config::safe_defaults::shares_settings(&self.config.data_dir);
            let mut all =
                record.map(|it| it.for_host(&self.config.name, predates())).unwrap_or_default();
            for (_, value) in all.iter_mut().filter(|it| it.0 == ["acme", "ca_file"]) {
                *value = json!(self.store_roots(value.as_str().unwrap_or_default()));
            }
            all
        };
        self.shared.set(record.ok().map(for_host))
    }

    /// Writes the roots for the certificate authority, and returns their file.
    fn store_roots(&self, text: &str) -> PathBuf {
        let dir = self.config.data_dir.join(DIR);
        let path = dir.join(CA_FILE);
        if !std::fs::read_to_string(&path).is_ok_and(|old| old == text) {
            let created =
                std::os::unix::fs::DirBuilderExt::mode(&mut std::fs::DirBuilder::new(), 0o700)
                    .recursive(true)
                    .create(&dir);
            // An order reports the missing file.
            drop(created.and_then(|()| stead_sys::fs::write_atomic(&path, text.as_bytes(), 0o644)));
        }
        path
    }

    /// Returns the settings that serve whatever any node serves, to all who reach it on any node.
    pub(super) fn widest_settings(&self) -> Arc<ExtendedSettings> {
        let (mut settings, mut nodes) = (self.settings(), lock(&self.shared.nodes));
        let Some(state) = self.server.as_ref().map(Server::state) else { return settings };
        let own = self.node.as_ref().map(|it| it.node().id.clone());
        nodes.retain(|id, _| state.node(id).is_some() && Some(id) != own.as_ref());
        for node in nodes.values() {
            let wide = Arc::make_mut(&mut settings);
            wide.enabled = true;
            if node.reads_traefik {
                wide.traefik.get_or_insert_default();
            }
            for it in &mut wide.entry_points {
                it.private &= node.open.as_ref().is_some_and(|open| !open.contains(&it.name));
            }
        }
        settings
    }

    /// Returns the name of the source, once it has stored its settings.
    pub(super) fn settings_source(&self) -> Option<String> {
        let record = Record::read(self.server.as_ref()?).ok()??;
        (!record.is_pending).then_some(record.name)
    }

    /// Stores the settings of this server's files, if it is the source or has to become that.
    async fn publish(&self, server: &Server, offered: &Flat) -> NodeApiResult<()> {
        let (old, id) = (Record::read(server).unwrap_or_default(), server.raft().id());
        if !is_leader(server) {
            let is_outdated = old.is_some_and(|old| {
                let mut new = old.clone();
                new.update(offered);
                old.server == id && new != old
            });
            if is_outdated && self.node.is_some() {
                self.call_leader::<Value>("ingress/settings", offered, RETRY_INTERVAL).await?;
            } else if is_outdated {
                let (root, path) = (Caller::root(), "node-call/ingress/settings");
                let call = self.call_api_as(&root, Method::PUT, path, json_body(offered));
                drop(within(RETRY_INTERVAL, "the request to the leader timed out", call).await??);
            }
            return Ok(());
        }
        let members = server.raft().follow_members().borrow().clone();
        let mut new = match old.clone() {
            Some(old) if old.server == id => old,
            Some(old) if members.iter().any(|it| it.id == old.server && it.role == Role::Voter) => {
                return Ok(());
            }
            Some(old) => Record { written: BTreeSet::new(), ..old },
            None => {
                let state = server.state();
                let nodes = state.nodes().map(|it| it.name.clone());
                let servers = members.iter().map(|it| it.member.name.as_str());
                let servers = servers
                    .map(|it| it.strip_suffix(&format!(".{}", self.config.region)).unwrap_or(it));
                let servers: Vec<&str> = servers.collect();
                let earlier_hosts: BTreeSet<_> =
                    nodes.chain(servers.iter().map(|it| (*it).to_owned())).collect();
                if offered.is_empty() && earlier_hosts.len() < 2 {
                    return Ok(());
                }
                let record = Record { earlier_hosts, is_pending: true, ..Record::default() };
                // After an upgrade, any server may lead first. Only their nodes show their ages.
                let nodes = servers.iter().map(|name| newest_node(&state, name));
                let nodes: Vec<_> = nodes.collect::<Option<_>>().unwrap_or_default();
                let oldest = members.iter().zip(nodes).min_by_key(|it| it.1.create_index);
                if let Some((member, node)) = oldest.filter(|it| it.0.id != id) {
                    let (name, node) = (node.name.clone(), Some(node.id.clone()));
                    return Record { server: member.id, name, node, ..record }.write(server).await;
                }
                record
            }
        };
        (new.server, new.name) = (id, self.config.name.clone());
        new.node = self.node.as_ref().map(|it| it.node().id.clone());
        new.update(offered);
        if old.as_ref() == Some(&new) { Ok(()) } else { new.write(server).await }
    }

    /// Serves `PUT node-call/ingress/settings`, with which a source that does not lead publishes.
    pub(super) async fn receive_settings(
        &self,
        from: &NodeId,
        offered: &Flat,
    ) -> NodeApiResult<()> {
        let server = self.server()?;
        // A source without a node sends the management token instead.
        let from = Some(from).filter(|it| !it.as_str().is_empty());
        let record = Record::read(server)?.filter(|it| it.node.as_ref() == from);
        let mut record =
            record.ok_or_else(|| fail(ErrorKind::Denied, "the node is not the source"))?;
        record.update(offered);
        record.write(server).await
    }

    /// Follows this host's files, and on a server the cluster's settings. Returns when the agent stops.
    pub(super) async fn share_settings(&self) {
        let mut own = lock(&self.shared.inputs).own.clone();
        loop {
            let written = own.borrow_and_update().extensions.written.clone();
            self.shared.current();
            let offered = match written.filter(|_| self.server.is_some()) {
                Some(written) => with_contents(shared::offered(&written)).await,
                None => None,
            };
            let follow = async {
                match &self.server {
                    Some(server) => self.follow_cluster(server, offered.as_ref()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = own.changed() => if changed.is_err() { return },
                () = follow => return,
            }
        }
    }

    async fn follow_cluster(&self, server: &Server, offered: Option<&Flat>) {
        let changes = server.watch().wait_for(&[Table::Variables, Table::Nodes].map(Topic::Table));
        let (mut leadership, mut members) =
            (server.raft().leadership(), server.raft().follow_members());
        let mut seen = None;
        loop {
            let (state, leads) = (server.state(), leadership.borrow_and_update().is_leader());
            let index = state.variable(&key(PATH)).map(|it| it.metadata.modify_index);
            let ids: Vec<_> =
                members.borrow_and_update().iter().map(|it| (it.id, it.role)).collect();
            let now = Some((index, leads, ids, state.nodes().nth(1).is_some()));
            drop(state);
            if std::mem::replace(&mut seen, now) != seen {
                if let Some(offered) = offered
                    && let Err(error) = Box::pin(self.publish(server, offered)).await
                {
                    tracing::debug!(%error, "ingress: failed to store the settings in the cluster");
                    seen = None;
                }
                // A follower's state can be far behind, so its node follows the leader's feed.
                if leads || self.node.is_none() {
                    self.inherit_from_state(server);
                }
            }
            tokio::select! {
                () = changes.changed() => {}
                changed = leadership.changed() => if changed.is_err() { return },
                changed = members.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RETRY_INTERVAL), if seen.is_none() => {}
            }
        }
    }
}

fn newest_node(state: &State, name: &str) -> Option<Arc<Node>> {
    state.nodes().filter(|it| it.name == name).max_by_key(|it| it.create_index).cloned()
}

fn is_leader(server: &Server) -> bool {
    server.raft().leadership().borrow().is_leader()
}

/// Replaces the names of files with their contents, which other servers cannot read.
async fn with_contents(mut all: Flat) -> Option<Flat> {
    let is_file =
        |path: &[String]| path[0] == "acme" && path.last().is_some_and(|it| it.ends_with("_file"));
    if !all.iter().any(|it| is_file(&it.0)) {
        return Some(all);
    }
    let read = blocking(move || {
        // An order on this server reports a file that it cannot read.
        let mut unreadable = BTreeSet::new();
        for (path, value) in &mut all {
            let Some(file) = value.as_str().filter(|_| is_file(path)) else { continue };
            let Ok(text) = std::fs::read_to_string(file) else {
                unreadable.insert(unit(path));
                continue;
            };
            if let Some(key) = path.last_mut().filter(|it| *it != "ca_file") {
                key.truncate(key.len() - "_file".len());
            }
            *value = text.trim().into();
        }
        all.retain(|it| !unreadable.contains(&unit(&it.0)));
        all.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(all)
    });
    read.await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flat(text: &str) -> Flat {
        let setting = |word: &str| {
            let (path, value) = word.split_once('=').unwrap();
            (path.split('.').map(str::to_owned).collect(), value.into())
        };
        text.split_whitespace().map(setting).collect()
    }

    #[test]
    fn an_earlier_host_follows_only_the_settings_that_change() {
        let first = flat("entry_point.web.private=true ui_host=a ui_private=true");
        let mut record = Record {
            settings: first.clone(),
            earlier_hosts: ["old".into()].into(),
            ..Record::default()
        };
        record.update(&first);
        assert_eq!(record.for_host("old", true), []);
        assert_eq!(
            [record.for_host("old", false), record.for_host("new", true)],
            [first.clone(), first]
        );
        record.update(&flat("entry_point.web.private=true ui_host=b ui_private=true"));
        assert_eq!(record.for_host("old", true), flat("ui_host=b ui_private=true"));
    }

    #[test]
    fn the_next_source_keeps_the_settings_that_its_files_do_not_name() {
        let mut record =
            Record { settings: flat("trusted_proxies=a ui_host=a"), ..Record::default() };
        record.update(&flat("ui_host=b"));
        assert_eq!(record.settings, flat("trusted_proxies=a ui_host=b"));
        record.update(&flat(""));
        assert_eq!(record.settings, flat("trusted_proxies=a"));
    }
}
