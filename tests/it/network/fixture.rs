//! The network actor on a host of the lab, and requests for it.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_network::ipam::Subnet6;
use stead_network::{
    Mode, Network, NetworkConfig, NetworkPlan, NetworkRequest, NetworkStatus, PortRequest,
    Protocols, Restored,
};
use stead_sys::tasks::CancellationToken;
use stead_testkit::lab::{Namespace, WAIT_TIMEOUT};

pub(super) const HOST: &str = "10.77.0.1";
pub(super) const HOST_V6: &str = "fd77::1";
pub(super) const CLIENT: &str = "10.77.0.2";
pub(super) const CLIENT_V6: &str = "fd77::2";

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// A host namespace and a client namespace, connected by a veth pair.
#[derive(Clone)]
pub(super) struct Harness {
    pub(super) host: Namespace,
    pub(super) client: Namespace,
    runtime: Arc<RuntimeDir>,
}

/// The network's runtime directory. Its mounts are removed on drop, even if the test fails.
struct RuntimeDir(tempfile::TempDir);

impl Drop for RuntimeDir {
    fn drop(&mut self) {
        let Ok(entries) = std::fs::read_dir(self.0.path().join("netns")) else { return };
        for entry in entries.flatten() {
            let detach = nix::mount::MntFlags::MNT_DETACH;
            nix::mount::umount2(&entry.path(), detach).unwrap_or_default();
        }
    }
}

impl Harness {
    /// Returns `None` and prints the reason when not run as root.
    pub(super) fn new() -> Option<Self> {
        if !stead_testkit::require_root() {
            return None;
        }
        let (host, client) = (Namespace::new(), Namespace::new());
        host.connect("uplink", &client, "lan");
        host.sh(&format!(
            "ip addr add {HOST}/24 dev uplink; ip addr add {HOST_V6}/64 dev uplink nodad
             ip addr add 10.78.0.1/32 dev uplink"
        ));
        client.sh(&format!(
            "ip addr add {CLIENT}/24 dev lan; ip addr add {CLIENT_V6}/64 dev lan nodad
             ip route add 10.78.0.1 via {HOST}"
        ));
        host.sh(&format!(
            "ip route add default via {CLIENT}; ip -6 route add default via {CLIENT_V6}"
        ));
        let runtime = Arc::new(RuntimeDir(tempfile::tempdir().unwrap()));
        Some(Self { host, client, runtime })
    }

    pub(super) fn config(&self) -> NetworkConfig {
        let mut config = NetworkConfig::new(self.runtime_dir().to_owned());
        config.settings.subnet_v6 = Some(Subnet6::unique_local(7));
        config
    }

    pub(super) fn runtime_dir(&self) -> &Path {
        self.runtime.0.path()
    }

    /// Runs `test` in the host namespace with an open `Network`.
    pub(super) fn with_network<F>(&self, test: impl FnOnce(Self, Network) -> F + Send + 'static)
    where
        F: Future<Output = ()>,
    {
        self.with_plans(Vec::new(), |harness, network, _| test(harness, network));
    }

    /// Like [`Self::with_network`], recovering `plans` as after a restart.
    pub(super) fn with_plans<F>(
        &self,
        plans: Vec<NetworkPlan>,
        test: impl FnOnce(Self, Network, Restored) -> F + Send + 'static,
    ) where
        F: Future<Output = ()>,
    {
        self.with_runtime(|harness| async move {
            let (network, restored) = harness.open(harness.config(), plans).await;
            test(harness, network.clone(), restored).await;
            network.close().await;
        });
    }

    /// Opens the network once the bridge lock is free. A process forked by another test can briefly
    /// hold a copy of the previous lock.
    pub(super) async fn open(
        &self,
        config: NetworkConfig,
        plans: Vec<NetworkPlan>,
    ) -> (Network, Restored) {
        let host = self.host.clone();
        until("the bridge is free", move || {
            let sockets = host.run(|| std::fs::read("/proc/thread-self/net/unix").unwrap());
            !String::from_utf8_lossy(&sockets).contains("@stead-network:")
        })
        .await;
        Network::open(config, plans, &CancellationToken::new()).await.unwrap()
    }

    /// Runs `test` in the host namespace.
    pub(super) fn with_runtime<F>(&self, test: impl FnOnce(Self) -> F + Send + 'static)
    where
        F: Future<Output = ()>,
    {
        let harness = self.clone();
        self.host.run(move || block_on(test(harness)));
    }
}

pub(super) fn port(label: &str, host_ip: &str, host_port: u16, to: u16) -> PortRequest {
    let host_ip = host_ip.parse().unwrap();
    PortRequest { label: label.to_owned(), host_ip, host_port, to, protocols: Protocols::Both }
}

pub(super) fn bridge(alloc_id: &str, ports: Vec<PortRequest>) -> NetworkRequest {
    let (hostname, dns) = (None, None);
    NetworkRequest { alloc_id: alloc_id.to_owned(), mode: Mode::Bridge, hostname, dns, ports }
}

/// Opens an allocation's namespace.
pub(super) fn inside(status: &NetworkStatus) -> Namespace {
    Namespace::open(status.netns.as_ref().unwrap()).unwrap()
}

/// Runs blocking work off the runtime, so that the proxies keep running.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.unwrap()
}

/// Waits until `condition` holds, while the runtime keeps running. Panics with `description` after
/// the deadline.
pub(super) async fn until(description: &str, condition: impl Fn() -> bool + Send + Sync + 'static) {
    let deadline = stead_sys::clock::monotonic() + WAIT_TIMEOUT;
    let condition = Arc::new(condition);
    while !blocking({
        let condition = Arc::clone(&condition);
        move || condition()
    })
    .await
    {
        assert!(
            stead_sys::clock::monotonic() < deadline,
            "timed out after {WAIT_TIMEOUT:?}: {description}"
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub(super) fn elapsed_ms(since: Instant) -> f64 {
    (stead_sys::clock::monotonic() - since).as_secs_f64() * 1e3
}
