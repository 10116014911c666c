//! The listeners of one allocation, and their accept loops.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::errno::Errno;
use socket2::Socket;
use stead_sys::tasks::CancellationToken;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::protocol::Workload;
use super::server::Shared;
use super::tls::Identity;
use super::{AllocStatus, expose, relay};
use crate::catalog::ServiceId;
use crate::plan::{Bind, Listener, Role};

/// The kernel reduces this to `net.core.somaxconn`.
const BACKLOG: i32 = 4096;
/// Maximum number of connections of a listener. Further ones wait in its backlog.
const MAX_CONNECTIONS: usize = 8192;
/// Pause after an error that would recur at once, such as `EMFILE`.
const ERROR_BACKOFF: Duration = Duration::from_millis(50);
/// Time in which the last data of a stopped allocation's tasks is still delivered.
const CLOSE_DELAY: Duration = Duration::from_secs(5);
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// An allocation that the process serves, or has served.
pub(super) struct Allocation {
    scope: Arc<Scope>,
    serving: Option<Serving>,
}

struct Serving {
    digest: u64,
    /// Kept across configurations, so that no queued connection is lost.
    listeners: BTreeMap<SocketAddr, Arc<TcpListener>>,
    /// Inode of the network namespace.
    netns: Option<u64>,
    accepting: CancellationToken,
}

/// The state that the connections of an allocation share.
pub(super) struct Scope {
    pub(super) shared: Arc<Shared>,
    /// Ends all connections.
    pub(super) closed: CancellationToken,
    status: Mutex<AllocStatus>,
}

/// The context of a listener's connections.
pub(super) struct Endpoint {
    pub(super) scope: Arc<Scope>,
    pub(super) identity: Arc<Identity>,
    netns: Option<Arc<File>>,
    role: Role,
}

enum Bound {
    Tcp(Arc<TcpListener>),
    Unix(UnixListener),
}

impl Allocation {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        let (shared, closed) = (Arc::clone(shared), CancellationToken::new());
        Self { scope: Arc::new(Scope { shared, closed, status: Mutex::default() }), serving: None }
    }

    /// Returns the digest of the configuration, if the listeners are open.
    pub(super) fn digest(&self) -> Option<u64> {
        self.serving.as_ref().map(|serving| serving.digest)
    }

    pub(super) fn status(&self) -> AllocStatus {
        self.scope.status().clone()
    }

    /// Uses `workload` for new connections. A failure leaves the earlier configuration in use.
    pub(super) async fn configure(
        &mut self,
        workload: Workload,
        mut fds: Vec<OwnedFd>,
        digest: u64,
    ) -> Result<(), String> {
        let identities = identities(&workload)?;
        let is_unix = |listener: &&Listener| matches!(listener.bind, Bind::Unix { .. });
        let has_netns = fds.len() > workload.listeners.iter().filter(is_unix).count();
        let netns = fds.pop_if(|_| has_netns).map(|fd| Arc::new(File::from(fd)));
        let inode = netns.as_ref().and_then(|file| file.metadata().ok()).map(|file| file.ino());
        let earlier = self.serving.as_ref().filter(|serving| serving.netns == inode);
        let (mut fds, mut listeners, mut bound) = (fds.into_iter(), BTreeMap::new(), Vec::new());
        for Listener { service, bind, role } in workload.listeners {
            let failed = |error: io::Error| format!("failed to listen on {bind}: {error}");
            let identity = identities.get(&service).cloned();
            let identity = identity.ok_or_else(|| format!("{service:?} has no certificate"))?;
            let (scope, netns) = (Arc::clone(&self.scope), netns.clone());
            let endpoint = Endpoint { scope, identity, netns, role };
            let socket = if let Bind::Tcp(address) = &bind {
                let socket = match earlier.and_then(|serving| serving.listeners.get(address)) {
                    Some(socket) => Arc::clone(socket),
                    None => Arc::new(endpoint.listen(*address).await.map_err(failed)?),
                };
                listeners.insert(*address, Arc::clone(&socket));
                Bound::Tcp(socket)
            } else {
                Bound::Unix(adopt(fds.next()).map_err(failed)?)
            };
            bound.push((socket, endpoint));
        }
        self.release();
        let accepting = CancellationToken::new();
        for (socket, endpoint) in bound {
            self.scope.shared.spawn(&accepting, Arc::new(endpoint).accept(socket));
        }
        self.serving = Some(Serving { digest, listeners, netns: inode, accepting });
        Ok(())
    }

    /// Closes the listeners, and leaves the connections open.
    pub(super) fn release(&mut self) {
        if let Some(serving) = self.serving.take() {
            serving.accepting.cancel();
        }
    }

    /// Closes the listeners, and after a delay the connections that are left.
    pub(super) fn close(mut self) {
        self.release();
        let Scope { shared, closed, .. } = &*self.scope;
        if self.scope.status().connections == 0 {
            return closed.cancel();
        }
        let connections = closed.clone();
        shared.spawn(closed, async move {
            sleep(CLOSE_DELAY).await;
            connections.cancel();
        });
    }
}

fn identities(workload: &Workload) -> Result<BTreeMap<String, Arc<Identity>>, String> {
    let mut identities = BTreeMap::new();
    for (name, credentials) in
        workload.credentials.iter().filter(|(name, _)| !name.starts_with(super::CONSUL_PREFIX))
    {
        let for_consul = workload.credentials.get(&format!("{}{name}", super::CONSUL_PREFIX));
        let id = ServiceId { namespace: workload.namespace.clone(), name: name.clone() };
        let identity =
            Identity::new(id, credentials, for_consul, &workload.trust_domain, &workload.roots);
        let identity =
            identity.map_err(|error| format!("invalid certificate of {name:?}: {error}"));
        identities.insert(name.clone(), Arc::new(identity?));
    }
    Ok(identities)
}

fn adopt(fd: Option<OwnedFd>) -> io::Result<UnixListener> {
    let listener = std::os::unix::net::UnixListener::from(fd.ok_or(Errno::EBADF)?);
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

impl Scope {
    /// Never held across an await.
    pub(super) fn status(&self) -> MutexGuard<'_, AllocStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Endpoint {
    /// Connects to a task of the allocation.
    pub(super) async fn connect_local(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let socket = self.socket(address).await?;
        socket.set_tcp_nodelay(true)?;
        let socket = TcpSocket::from_std_stream(socket.into());
        timeout(LOCAL_CONNECT_TIMEOUT, socket.connect(address)).await?
    }

    async fn socket(&self, address: SocketAddr) -> io::Result<Socket> {
        self.scope.shared.sockets.tcp(self.netns.clone(), address.is_ipv6()).await
    }

    async fn listen(&self, address: SocketAddr) -> io::Result<TcpListener> {
        if address.ip() == Ipv4Addr::UNSPECIFIED {
            match self.listen_exactly((Ipv6Addr::UNSPECIFIED, address.port()).into()).await {
                Err(error) if error.raw_os_error() == Some(Errno::EAFNOSUPPORT as i32) => {}
                result => return result,
            }
        }
        self.listen_exactly(address).await
    }

    async fn listen_exactly(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let socket = self.socket(address).await?;
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(true)?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        // Accepted connections inherit the options.
        relay::set_options(&socket)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        TcpListener::from_std(socket.into())
    }

    async fn accept(self: Arc<Self>, socket: Bound) {
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
            let endpoint = Arc::clone(&self);
            let accepted = match &socket {
                Bound::Tcp(listener) => listener.accept().await.map(|(stream, _)| {
                    self.spawn(async move {
                        endpoint.serve(stream).await;
                        drop(slot);
                    });
                }),
                Bound::Unix(listener) => listener.accept().await.map(|(stream, _)| {
                    self.spawn(async move {
                        if let Role::Upstream(target) = &endpoint.role {
                            relay::outbound(&endpoint, stream, target).await;
                        }
                        drop(slot);
                    });
                }),
            };
            if accepted.is_err() {
                sleep(ERROR_BACKOFF).await;
            }
        }
    }

    fn spawn(&self, connection: impl Future<Output = ()> + Send + 'static) {
        let (scope, connection) = (Arc::clone(&self.scope), Box::pin(connection));
        scope.status().connections += 1;
        self.scope.shared.spawn(&self.scope.closed, async move {
            connection.await;
            scope.status().connections -= 1;
            scope.shared.ended.notify_one();
        });
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) {
        match &self.role {
            Role::Inbound(local) => Box::pin(relay::inbound(&self, stream, *local)).await,
            Role::Upstream(target) => Box::pin(relay::outbound(&self, stream, target)).await,
            Role::Transparent => Box::pin(relay::redirected(&self, stream)).await,
            Role::Expose(paths) => Box::pin(expose::serve(&self, stream, paths)).await,
        }
    }
}
