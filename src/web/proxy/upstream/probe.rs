//! Connects to instances for a status report, since a route without traffic shows no fault and no
//! recovery. It covers the instances that have failed, external hosts, which have no health checks,
//! and the first TLS handshake with any instance.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::CONNECT_TIMEOUT;
use super::instance::Instance;
use super::pool::Cause;
use crate::front::proxy_protocol;

/// Time for which a report waits. A slower probe continues, and a later report has its result.
const REPORT_TIMEOUT: Duration = Duration::from_millis(700);
/// Pause after a successful probe. An agent polls the reports while it drains an instance.
const PAUSE: Duration = Duration::from_secs(1);
const MAX_PROBES: usize = 512;
const PENDING: Cause = "no response yet";

/// The state of one instance's probes.
#[derive(Debug, Default)]
pub(super) struct State {
    is_busy: AtomicBool,
    has_shaken_hands: AtomicBool,
}

/// Updates the failures of `instances`.
pub(crate) async fn run(instances: &[Arc<Instance>]) {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let due = instances.iter().filter(|it| it.is_in_doubt() || it.lacks_handshake());
    let idle = due.filter(|instance| !instance.probe.is_busy.swap(true, Relaxed)).take(MAX_PROBES);
    let probes: Vec<_> = idle.map(|it| (it, spawn_local(probe(Arc::clone(it))))).collect();
    for (instance, task) in probes {
        if timeout_at(deadline, task).await.is_err() && instance.failure().is_none() {
            instance.eject(PENDING);
        }
    }
}

async fn probe(instance: Arc<Instance>) {
    let result = timeout(CONNECT_TIMEOUT, instance.try_connect()).await;
    let result = result.unwrap_or_else(|elapsed| Err(elapsed.into()));
    // A task that is starting or asleep does not listen.
    let is_closed = result.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::ConnectionRefused);
    if (is_closed && !instance.is_in_doubt()) || instance.record(result).is_err() {
        return instance.probe.is_busy.store(false, Relaxed);
    }
    instance.probe.has_shaken_hands.store(true, Relaxed);
    spawn_local(async move {
        sleep(PAUSE).await;
        instance.probe.is_busy.store(false, Relaxed);
    });
}

impl Instance {
    fn is_in_doubt(&self) -> bool {
        self.external.is_some() || self.failure().is_some()
    }

    fn lacks_handshake(&self) -> bool {
        self.uses_tls && !self.probe.has_shaken_hands.load(Relaxed)
    }

    async fn try_connect(&self) -> io::Result<()> {
        let source = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let header = self.proxy_protocol.map(|it| proxy_protocol::encode(it, source, self.address));
        let preamble = header.unwrap_or_default();
        // A printer can take seconds for a handshake. Without ALPN, a server of only HTTP/2 agrees too.
        if self.lacks_handshake() || self.failure().is_some() {
            super::tls::confirm(self.dial(b"", &preamble).await?).await
        } else {
            self.dial_tcp(&preamble).await.map(drop)
        }
    }
}
