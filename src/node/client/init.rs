//! First phase of client start-up: directories, identity, journal and fingerprint. It is slow and
//! needs no server, so it can run while the servers start.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_driver::Drivers;
use stead_model::Node;
use stead_sys::sort::CollectMap as _;

use super::config::ClientConfig;
use super::fingerprint::{self, Fingerprint};
use super::identity::Identity;
use super::ingress::IngressHooks;
use super::journal::{self, Journal, Recovered};
use super::metadata::Metadata;
use super::volume::guard::{self, KnownDisks};
use super::{ClientDeps, StartError, bridge_subnet, context, node};

/// A client that is fingerprinted but not yet started.
#[derive(Debug)]
pub struct InitializedClient {
    pub(crate) config: ClientConfig,
    pub(crate) deps: ClientDeps,
    pub(crate) identity: Identity,
    pub(crate) meta: Metadata,
    pub(crate) journal: (Journal, journal::Writer, Recovered),
    pub(crate) node: Node,
    pub(crate) ingress: Option<Arc<dyn IngressHooks>>,
}

impl InitializedClient {
    /// Loads the previous agent's state and fingerprints the host. Blocks on disk I/O.
    pub fn new(mut config: ClientConfig, deps: ClientDeps) -> Result<Self, StartError> {
        create_dirs(&config)?;
        let identity = Identity::load(&config.state_dir).map_err(StartError::Identity)?;
        let meta = load_metadata(&mut config)?;
        let journal = Journal::open(&config.state_dir.join("client.db"));
        let mut journal = journal.map_err(StartError::Journal)?;
        super::alloc::mixed::keep_shared_networks(&mut journal.2);
        guard::adopt_copy(&journal.0, &config);
        let subnet_attributes = bridge_subnet::restore(&mut config, &journal.2);
        let mut found = fingerprint::detect_with_late_volumes(&config, &KnownDisks::of(&journal.0));
        found.attributes.extend(subnet_attributes);
        let is_journaled = |id: &str| journal.2.allocs.keys().any(|it| it.as_str() == id);
        found.attributes.extend(super::user_namespace::restore(&config, is_journaled));
        let node = build_node(&config, &identity, &found, &deps.drivers);
        Ok(Self { config, deps, identity, meta, journal, node, ingress: None })
    }

    /// Applies [`KnownDisks::relaxed`] to the node's tasks.
    #[must_use]
    pub fn with_relaxed_disks(self, is_relaxed: bool) -> Self {
        if is_relaxed {
            KnownDisks::relax(&self.journal.0);
        }
        self
    }

    /// Adds attributes to the node.
    #[must_use]
    pub fn with_attributes(mut self, added: impl IntoIterator<Item = (String, String)>) -> Self {
        self.node.attributes.extend(added);
        self
    }

    /// Makes allocations wait for the ingress.
    #[must_use]
    pub fn with_ingress(self, ingress: Arc<dyn IngressHooks>) -> Self {
        Self { ingress: Some(ingress), ..self }
    }
}

/// Loads the dynamic metadata and merges it into `config.meta`.
fn load_metadata(config: &mut ClientConfig) -> Result<Metadata, StartError> {
    let configured = std::mem::take(&mut config.meta);
    let meta = Metadata::load(&config.state_dir, configured).map_err(StartError::Metadata)?;
    config.meta = meta.all();
    Ok(meta)
}

fn create_dirs(config: &ClientConfig) -> Result<(), StartError> {
    for (dir, mode) in [(&config.state_dir, 0o700), (&config.alloc_dir, 0o711)] {
        create_dir(dir, mode).map_err(|source| StartError::Dir { path: dir.clone(), source })?;
    }
    Ok(())
}

fn create_dir(path: &std::path::Path, mode: u32) -> std::io::Result<()> {
    use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
    std::fs::DirBuilder::new().recursive(true).mode(mode).create(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
}

/// Fingerprints the drivers and builds the node.
fn build_node(
    config: &ClientConfig,
    identity: &Identity,
    found: &Fingerprint,
    drivers: &Drivers,
) -> Node {
    let mut attributes = drivers.attributes();
    attributes.extend(super::restrictions::attributes(config));
    attributes.insert(stead_model::connect::NATIVE_ATTRIBUTE.to_owned(), "1".to_owned());
    if config.network.is_some() {
        attributes.insert(stead_model::connect::ATTRIBUTE.to_owned(), "1".to_owned());
    }
    let drivers: BTreeMap<String, stead_driver::Fingerprint> = drivers
        .names()
        .into_iter()
        .filter_map(|name| Some((name.to_owned(), drivers.get(name).ok()?.fingerprint())))
        .collect_map();
    let mut node = node::node(config, identity, found, &drivers, context::now());
    node.attributes.extend(attributes);
    super::cni::describe(config, &mut node);
    node
}
