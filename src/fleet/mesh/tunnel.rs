//! The agent's handle on the tunnel. The tunnel keeps running when the handle is dropped.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use stead_network::mesh::{Change, Changes, MeshLink, Routing};
use stead_sys::clock;
use stead_sys::tasks::blocking;
use tokio::time::Instant;

use crate::config::{Backend, PeerStatus, TunnelConfig, TunnelStatus};
use crate::device::{DeviceConfig, DevicePeer, Endpoints};
use crate::userspace::handle::Process;
use crate::{host, kernel};

/// Batches changes, and prevents a busy loop with a program that reverts every repair.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Failure of an operation on the tunnel.
#[derive(Debug, thiserror::Error)]
#[error("failed to {action}")]
pub struct TunnelError {
    action: String,
    /// The cause.
    #[source]
    pub source: io::Error,
}

fn failed(action: &str) -> impl FnOnce(io::Error) -> TunnelError {
    let action = action.to_owned();
    move |source| TunnelError { action, source }
}

/// Settings of the handle.
#[derive(Debug, Clone)]
pub struct TunnelOptions {
    /// A directory for the tunnel alone. It exists exactly while the tunnel may, and the user-space
    /// process exits when it is deleted.
    pub dir: PathBuf,
    /// The binary that runs the user-space process.
    pub program: PathBuf,
    /// Link name of this node's bridge.
    pub bridge: String,
}

/// Handle on the tunnel of the caller's network namespace.
#[derive(Debug)]
pub struct Tunnel {
    options: TunnelOptions,
    /// Locked only on blocking threads.
    routing: Arc<Mutex<Option<Routing>>>,
    process: Process,
    endpoints: Endpoints,
    changes: Option<Changes>,
    is_table_changed: bool,
    /// See [`Routing::contested`].
    pub(crate) contested: Option<String>,
    /// The time at which [`Self::changed`] reports the changes that it has seen.
    report_at: Option<Instant>,
}

impl Tunnel {
    /// Returns a handle, without any I/O.
    pub fn new(options: TunnelOptions) -> Self {
        Self {
            process: Process::new(options.dir.clone(), options.program.clone()),
            options,
            routing: Arc::default(),
            endpoints: Endpoints::default(),
            changes: None,
            is_table_changed: false,
            contested: None,
            report_at: None,
        }
    }

    /// Returns whether this or an earlier agent has created a tunnel and not removed it.
    pub fn is_left(&self) -> bool {
        self.options.dir.is_dir()
    }

    /// Creates or repairs the tunnel, and keeps the sessions that `config` allows. Each call also
    /// derives the MTU again, probes the peers, and tries the next endpoint of a silent one.
    ///
    /// If the device cannot be configured, the routes are still installed, so that traffic to the
    /// peers is dropped and not sent unencrypted.
    pub async fn apply(&mut self, config: &TunnelConfig) -> Result<TunnelStatus, TunnelError> {
        let link = self.ensure_link(config.backend).await?;
        let backend = host::backend(link);
        let observed = self.peers(backend).await.map(|(_, peers)| peers).unwrap_or_default();
        let device = self.endpoints.plan(config, &observed, clock::uptime());
        let in_use = |peer: &DevicePeer| {
            let known = observed.iter().find(|known| known.public_key == peer.public_key);
            peer.endpoint.or_else(|| known?.endpoint)
        };
        let endpoints: Vec<_> = device.peers.iter().map(in_use).collect();
        let (desired, bridge) = (config.clone(), self.options.bridge.clone());
        let raised = self.with_routing(move |routing| {
            let topology = host::topology(routing, &desired, bridge, &endpoints)?;
            routing.raise_link(link, topology.mtu)?;
            Ok(topology)
        });
        let topology = raised.await.map_err(failed("bring the link stead-wg up"))?;
        let configured = self.configure(backend, device).await;
        let (mtu, peers) = (topology.mtu, config.peers.clone());
        let is_table_changed = std::mem::take(&mut self.is_table_changed);
        let routed = self.with_routing(move |routing| {
            if is_table_changed {
                routing.distrust_table();
            }
            routing.route(link, &topology)?;
            host::probe(&peers, &topology);
            Ok(routing.contested())
        });
        self.contested = routed.await.map_err(failed("route traffic into the link stead-wg"))?;
        configured.map_err(failed(&format!("run WireGuard on UDP port {}", config.port)))?;
        let (pid, peers) = self.peers(backend).await?;
        Ok(TunnelStatus { backend, mtu, pid, peers })
    }

    /// Returns the state of the tunnel, which an earlier agent may have created.
    pub async fn status(&mut self) -> Result<Option<TunnelStatus>, TunnelError> {
        if !self.is_left() {
            return Ok(None);
        }
        let link = self.with_routing(Routing::link).await;
        let Some(link) = link.map_err(failed("find the link stead-wg"))? else { return Ok(None) };
        let backend = host::backend(link);
        let (pid, peers) = self.peers(backend).await?;
        Ok(Some(TunnelStatus { backend, mtu: link.mtu, pid, peers }))
    }

    /// Waits until the tunnel may need another [`Self::apply`]: its process has exited, or the host's
    /// network has changed. Never returns before the first `apply`. Cancel-safe.
    pub async fn changed(&mut self) {
        let Self { changes, process, is_table_changed, report_at, .. } = self;
        let Some(changes) = changes else { return std::future::pending().await };
        loop {
            let due = *report_at;
            let report = async {
                match due {
                    Some(due) => tokio::time::sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = report => break,
                change = changes.next() => *is_table_changed |= change == Change::Table,
                () = process.exited() => {}
            }
            report_at.get_or_insert_with(|| Instant::from_std(clock::monotonic() + DEBOUNCE));
        }
        *report_at = None;
    }

    /// Stops the process, and removes the link, its routing and the directory. Does nothing unless
    /// [`Self::is_left`].
    pub async fn remove(&mut self) -> Result<(), TunnelError> {
        if !self.is_left() {
            return Ok(());
        }
        let removed = self.with_routing(Routing::remove).await;
        let stopped = self.process.stop().await;
        *self = Self::new(self.options.clone());
        removed.map_err(failed("remove the link stead-wg and its routing"))?;
        stopped.map_err(failed("stop the process stead-mesh"))?;
        let dir = self.options.dir.clone();
        blocking(move || fs::remove_dir_all(dir)).await.map_err(failed("delete the tunnel's files"))
    }

    async fn ensure_link(&mut self, wanted: Option<Backend>) -> Result<MeshLink, TunnelError> {
        let (dir, is_watched) = (self.options.dir.clone(), self.changes.is_some());
        let ensured = self.with_routing(move |routing| {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            let existing = routing.link()?;
            let link = host::ensure_link(routing, wanted)?;
            let changes = if is_watched { None } else { Some(routing.watch()?) };
            Ok((link, existing != Some(link), changes))
        });
        let (link, is_new, changes) = ensured.await.map_err(failed("create the link stead-wg"))?;
        self.changes = self.changes.take().or(changes);
        if is_new {
            // A process of the previous link still holds the port.
            self.process.stop().await.map_err(failed("stop the process stead-mesh"))?;
        }
        Ok(link)
    }

    async fn configure(&mut self, backend: Backend, device: DeviceConfig) -> io::Result<()> {
        match backend {
            Backend::Kernel => blocking(move || kernel::configure(&device)).await,
            Backend::Userspace => self.process.configure(device).await,
        }
    }

    /// Returns the ID of the process, if there is one, and the state of the peers.
    async fn peers(&self, backend: Backend) -> Result<(Option<u32>, Vec<PeerStatus>), TunnelError> {
        let peers = match backend {
            Backend::Kernel => blocking(kernel::status).await.map(|peers| (None, peers)),
            Backend::Userspace => self.process.status().await,
        };
        peers.map_err(failed("read the state of WireGuard"))
    }

    async fn with_routing<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Routing) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let shared = Arc::clone(&self.routing);
        blocking(move || {
            let mut guard = shared.lock().unwrap_or_else(PoisonError::into_inner);
            let routing = guard.take().map_or_else(Routing::open, Ok)?;
            work(guard.insert(routing))
        })
        .await
    }
}
