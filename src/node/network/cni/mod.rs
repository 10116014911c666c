//! Attaches allocations to networks through CNI plugins (specification 0.1 to 1.1).
//!
//! ```text
//! files ──config──► inventory ──► Attachment ──chain──► exec ──► plugins ──► result
//!                                     ▲          │
//!                                   ports     namespace
//! ```
//!
//! - [`config`], [`result`], [`ports`] and `attachment` are pure.
//! - [`Runtime`] runs the plugins on the caller's task, never on the network actor, so a plugin that
//!   hangs delays only its own allocation.
//!
//! An [`Attachment`] holds everything that DEL needs. The client journals it before ADD, and decides
//! when to retry. This module filters no port: the client registers mapped ports with the actor as
//! ports in the host's network, whose filter runs before the plugins' DNAT.

mod attachment;
mod chain;
pub mod config;
mod error;
mod exec;
mod inventory;
pub(crate) mod namespace;
pub mod ports;
pub mod result;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

pub use attachment::{Attachment, Phase, arguments};
pub use error::CniError;
pub use inventory::{Entry, Inventory, Inventory as Catalog, PluginVersion};
pub use namespace::{AddressWatch, DnsRedirect, DnsSockets, tcp_socket};

use crate::NetworkConfig;
use crate::plan::{self, Leases, PlanError};
use crate::types::{Mode, NetworkPlan, NetworkRequest};

/// Nomad's plugin directories, then Debian's.
const DEFAULT_PLUGIN_DIRS: [&str; 3] = ["/opt/cni/bin", "/usr/libexec/cni", "/usr/lib/cni"];
/// Extension of the copy of an attachment in the runtime directory.
const COPY_EXTENSION: &str = "json";

/// CNI settings of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Directories that are searched for a plugin, in order.
    pub plugin_dirs: Vec<PathBuf>,
    /// Directory of the network configuration files.
    pub config_dir: PathBuf,
    /// Time limit of one run of a plugin.
    pub timeout: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            plugin_dirs: DEFAULT_PLUGIN_DIRS.map(PathBuf::from).to_vec(),
            config_dir: PathBuf::from("/opt/cni/config"),
            timeout: Duration::from_mins(1),
        }
    }
}

/// Runs plugins, and owns the namespaces of their attachments.
#[derive(Debug, Clone)]
pub struct Runtime {
    settings: Settings,
    network: NetworkConfig,
    /// Holds each namespace and a copy of its attachment. A reboot clears it.
    dir: PathBuf,
}

impl Runtime {
    /// Creates nothing on the host.
    pub fn new(settings: Settings, network: &NetworkConfig) -> Self {
        Self { settings, dir: network.runtime_path("cni"), network: network.clone() }
    }

    /// Returns the node's settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the plan of a namespace without ports, which has the validated hostname.
    pub fn plan(&self, alloc_id: &str, hostname: Option<String>) -> Result<NetworkPlan, PlanError> {
        let alloc_id = alloc_id.to_owned();
        let request =
            NetworkRequest { alloc_id, mode: Mode::None, hostname, dns: None, ports: Vec::new() };
        plan::plan(&request, &Leases::new(&self.network.settings), &self.network.settings)
    }

    /// Returns the path of an allocation's namespace.
    pub fn netns(&self, alloc_id: &str) -> PathBuf {
        self.dir.join(alloc_id)
    }

    fn copy_path(&self, alloc_id: &str) -> PathBuf {
        self.netns(alloc_id).with_extension(COPY_EXTENSION)
    }

    /// Stores a copy of `attachment` beside its namespace, for `doctor` and for an agent that has
    /// lost its journal.
    pub fn store_copy(&self, attachment: &Attachment) -> io::Result<()> {
        std::fs::create_dir_all(&self.dir)?;
        let bytes = serde_json::to_vec(attachment).map_err(io::Error::other)?;
        stead_sys::fs::write_atomic(&self.copy_path(&attachment.alloc_id), &bytes, 0o600)
    }

    /// Removes the copy of an attachment, if it exists.
    pub fn remove_copy(&self, alloc_id: &str) -> io::Result<()> {
        stead_sys::fs::remove_with_temporaries(&self.copy_path(alloc_id))
    }

    /// Returns the attachments that were stored since the host booted.
    pub fn copies(&self) -> Vec<Attachment> {
        let paths = std::fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let read = |path: PathBuf| stead_sys::json::from_slice(&std::fs::read(path).ok()?).ok();
        let paths = paths.map(|entry| entry.path());
        let paths = paths.filter(|path| stead_sys::text::has_extension(path, &[COPY_EXTENSION]));
        paths.filter_map(read).collect()
    }

    /// Removes the directories if they are empty. No ADD may be in progress.
    pub fn remove_empty_dirs(&self) {
        if std::fs::remove_dir(&self.dir).is_ok() {
            std::fs::remove_dir(&self.network.runtime_dir).unwrap_or_default();
        }
    }
}
