//! Gives the steps of a build a network namespace on the bridge.
//!
//! As under Docker, the daemon stays in the host's network, where it reaches registries and proxies
//! on loopback. The namespace is in no journal, so the next agent removes it after a crash.

use std::net::IpAddr;
use std::path::PathBuf;
use std::{fs, io};

use futures::future::BoxFuture;
use stead_image::Digest;
use stead_network::types::Attachment;
use stead_network::{Mode, Network, NetworkConfig, NetworkRequest, etc_files};

use crate::{Builder, Request, Target};

/// Opens the node's network on first use.
pub trait OpenNetwork: std::fmt::Debug + Send + Sync {
    /// Returns the network and its settings.
    fn open_network(&self) -> BoxFuture<'_, io::Result<(Network, NetworkConfig)>>;
}

/// The namespace of a request's steps.
pub(crate) struct Namespace {
    network: Network,
    id: String,
    pub path: PathBuf,
    pub gateway: IpAddr,
    pub resolver: IpAddr,
}

impl Namespace {
    pub(crate) async fn remove(&self) -> io::Result<()> {
        self.network.teardown(&self.id).await.map_err(io::Error::other)
    }
}

/// Whether the target's steps stay in the host's network.
pub(crate) fn uses_host(target: &Target) -> bool {
    target.entitlements.iter().any(|it| it == "network.host")
}

impl Builder {
    /// Creates the namespace, unless no target needs it.
    pub(crate) async fn create_namespace(
        &self,
        request: &Request,
    ) -> io::Result<Option<Namespace>> {
        if request.targets.iter().all(uses_host) {
            return Ok(None);
        }
        let (network, config) = self.network.open_network().await?;
        let id = Digest::of(self.settings.dir.as_os_str().as_encoded_bytes()).short();
        let wanted = NetworkRequest {
            alloc_id: id.clone(),
            mode: Mode::Bridge,
            hostname: None,
            dns: None,
            ports: Vec::new(),
        };
        if request.targets.iter().any(uses_host) {
            // All steps have the same resolver.
            network.serve_host(&id).await.map_err(io::Error::other)?;
        }
        let status = network.setup(&wanted).await.map_err(io::Error::other)?;
        let (Attachment::Bridge { v4, .. }, Some(path)) = (status.plan.attachment, status.netns)
        else {
            return Err(io::Error::other("the namespace is not on the bridge"));
        };
        let resolver = if config.dns_port.is_some() {
            None
        } else {
            let files = config.resolv_confs.iter().filter_map(|it| fs::read_to_string(it).ok());
            etc_files::first_reachable(&files.collect::<Vec<_>>(), v4.gateway)
        };
        let resolver = resolver.unwrap_or(v4.gateway).into();
        Ok(Some(Namespace { network, id, path, gateway: v4.gateway.into(), resolver }))
    }

    /// Selects the network in which the container starts the steps from now on.
    pub(crate) fn select_network(&self, target: &Target) -> io::Result<()> {
        let mode = if uses_host(target) { "host" } else { "bridge" };
        fs::write(self.work_dir().join("task/local/network"), mode)
    }
}
