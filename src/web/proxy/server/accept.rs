//! Accepts connections within the limits, and gives each to the worker that has the fewest.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::sys::socket::SockFlag;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{Notify, mpsc};

use super::worker::Message;
use crate::connection::Origin;
use crate::limits::MAX_CONNS_PER_CLIENT;
use crate::routing::Router;

/// Pause when no descriptor or memory is free. Connections wait in the kernel meanwhile.
const EXHAUSTED_DELAY: Duration = Duration::from_millis(50);

/// The open client connections.
#[derive(Debug)]
pub(crate) struct Connections {
    max: usize,
    counts: Mutex<Counts>,
    emptied: Notify,
}

#[derive(Debug)]
struct Counts {
    by_worker: Vec<usize>,
    by_client: HashMap<IpAddr, u32>,
}

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    connections: Arc<Connections>,
    pub(crate) worker: usize,
    client: Option<IpAddr>,
}

impl Connections {
    pub(super) fn new(workers: usize, max: usize) -> Self {
        let counts = Counts { by_worker: vec![0; workers], by_client: HashMap::new() };
        Self { max, counts: Mutex::new(counts), emptied: Notify::new() }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self) -> usize {
        self.counts().by_worker.iter().sum()
    }

    /// Returns once no connection is open. Only one caller may wait.
    pub(super) async fn emptied(&self) {
        while self.count() > 0 {
            self.emptied.notified().await;
        }
    }

    /// Admits a TCP or QUIC connection to the entry point with `address`.
    pub(crate) fn admit_at(
        self: &Arc<Self>,
        router: &Router,
        address: SocketAddr,
        peer: IpAddr,
    ) -> Option<Permit> {
        let entry = router.entry(address).filter(|it| router.accepts(it, peer))?;
        let is_known = router.is_private(peer) || entry.front.is_proxy(peer);
        self.admit((!is_known).then_some(peer))
    }

    /// `public` is the peer, unless it is private or a trusted proxy. Public peers leave a sixteenth
    /// of the connections to the others, so that a flood does not lock the operator out.
    fn admit(self: &Arc<Self>, public: Option<IpAddr>) -> Option<Permit> {
        let mut counts = self.counts();
        let reserved = if public.is_some() { self.max / 16 } else { 0 };
        if counts.by_worker.iter().sum::<usize>() + reserved >= self.max {
            return None;
        }
        let client = match public {
            Some(address) => Some(counts.add_client(address)?),
            None => None,
        };
        let (worker, count) = counts.by_worker.iter_mut().enumerate().min_by_key(|(_, n)| **n)?;
        *count += 1;
        Some(Permit { connections: Arc::clone(self), worker, client })
    }
}

/// Returns the address under which a public client is counted.
pub(crate) fn client_key(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

impl Counts {
    /// Counts a connection, and returns the key of its client, or `None` at the limit.
    fn add_client(&mut self, address: IpAddr) -> Option<IpAddr> {
        let client = client_key(address);
        let count = self.by_client.entry(client).or_default();
        *count = Some(*count + 1).filter(|count| *count <= MAX_CONNS_PER_CLIENT)?;
        Some(client)
    }
}

impl Permit {
    /// Counts the connection for the public client that a PROXY header names. Returns `false` if
    /// that exceeds a limit.
    pub(crate) fn assign(&mut self, client: IpAddr) -> bool {
        let (mut counts, max) = (self.connections.counts(), self.connections.max);
        if self.client.is_none() && counts.by_worker.iter().sum::<usize>() + max / 16 <= max {
            self.client = counts.add_client(client);
        }
        self.client.is_some()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.connections.counts();
        counts.by_worker[self.worker] -= 1;
        if let Some(client) = self.client
            && let Some(count) = counts.by_client.remove(&client).filter(|count| *count > 1)
        {
            counts.by_client.insert(client, count - 1);
        }
        if counts.by_worker.iter().all(|count| *count == 0) {
            self.connections.emptied.notify_one();
        }
    }
}

/// Registers a listening socket. Tokio's own listener would also register each connection with this
/// thread's runtime.
#[expect(unsafe_code, reason = "`AsyncFd` has no safe constructor")]
pub(super) fn register(socket: OwnedFd) -> io::Result<AsyncFd<TcpListener>> {
    // SAFETY: the listener owns the descriptor, and `AsyncFd` owns the listener.
    Ok(unsafe { AsyncFd::register_with_interest(socket.into(), Interest::READABLE) }?)
}

/// One listening socket under one table.
pub(super) struct Listener {
    pub(super) address: SocketAddr,
    pub(super) socket: AsyncFd<TcpListener>,
    pub(super) router: Arc<Router>,
    pub(super) connections: Arc<Connections>,
    pub(super) workers: Vec<mpsc::Sender<Message>>,
}

impl Listener {
    /// Accepts until the task is aborted or a worker is gone.
    pub(super) async fn run(self: Rc<Self>) {
        let flags = (SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC).bits();
        let accept = |listener: &TcpListener| SockRef::from(listener).accept4(flags);
        loop {
            tokio::task::coop::consume_budget().await;
            let (socket, peer) = match self.socket.async_io(Interest::READABLE, accept).await {
                Ok(accepted) => accepted,
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => continue,
                Err(_) => {
                    tokio::time::sleep(EXHAUSTED_DELAY).await;
                    continue;
                }
            };
            let Some(peer) = peer.as_socket() else { continue };
            let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
            let Some(permit) = self.connections.admit_at(&self.router, self.address, peer.ip())
            else {
                continue;
            };
            let worker = &self.workers[permit.worker];
            let origin = Origin { listener: self.address, peer, local: None, had_tls: false };
            let message = Message::Serve { socket: socket.into(), origin, permit };
            // Unlike `send`, `try_send` never yields, so an abort cannot lose the connection.
            if let Err(refused) = worker.try_send(message)
                && worker.send(refused.into_inner()).await.is_err()
            {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_per_client_and_in_total() {
        let connections = Arc::new(Connections::new(2, 1600));
        let fill = |client: &dyn Fn(u16) -> Option<IpAddr>| -> Vec<Permit> {
            (0..2000).filter_map(|n| connections.admit(client(n))).collect()
        };
        let one_network = fill(&|n| Some([0x2001, 0xdb8, 0, 0, 0, 0, 0, n].into()));
        let many_networks = fill(&|n| Some([0x2001, 0xdb8, 1, n, 0, 0, 0, 1].into()));
        let private = fill(&|_| None);
        assert_eq!([one_network.len(), many_networks.len(), private.len()], [512, 988, 100]);
        assert_eq!(connections.counts().by_worker, [800, 800]);
        drop((one_network, many_networks, private));
        assert!(connections.count() == 0 && connections.counts().by_client.is_empty());
    }
}
