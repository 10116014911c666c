//! The handle through which an agent or a benchmark runs the proxy.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde_json::value::{RawValue, to_raw_value};
use stead_routes::extensions::ExtendedTable;
use stead_routes::table::{EntryPoint, Table};
use stead_sys::clock;
use stead_sys::daemon::{Daemon, Handle, RESTART_BACKOFF};
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::time::sleep;

use super::wire::{MAX_LISTENERS, Reply, Request, UdpKey};
use super::{Error, Port, Status, VERB, listen};

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const ADOPT_ATTEMPTS: usize = 3;
/// hyper allocates a read buffer for each message. By default, glibc would return that memory to the
/// kernel after each burst of requests, and would cache only 7 small blocks of a size per thread.
const MALLOC_TUNABLES: &str = "glibc.malloc.trim_threshold=2097152:\
    glibc.malloc.mmap_threshold=524288:glibc.malloc.tcache_count=64";
const DAEMON: Daemon = Daemon {
    name: "ingress",
    verb: VERB,
    description: "Ingress proxy of stead",
    env: &[("GLIBC_TUNABLES", MALLOC_TUNABLES)],
};

/// Handle to the proxy of one directory. Cheap to clone; clones share state. Dropping it leaves the
/// proxy running for the next handle to adopt.
#[derive(Debug, Clone)]
pub struct Proxy(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    daemon: Handle,
    state: Mutex<State>,
    /// Signalled when the serving process may have changed.
    changed: watch::Sender<()>,
}

/// Processes are named by their sockets.
#[derive(Debug, Default)]
struct State {
    is_adopted: bool,
    serving: Option<String>,
    /// Whether `serving` runs another binary than a new process would.
    is_outdated: bool,
    draining: Vec<String>,
    /// Listeners by the address that their entry point names.
    listeners: Vec<(SocketAddr, TcpListener)>,
    udp: BTreeMap<UdpKey, UdpSocket>,
    table: Option<Secret>,
    /// The adopted processes that ignore extensions, and their table.
    legacy: Vec<String>,
    legacy_table: Option<Secret>,
}

/// A table as JSON, which contains private keys.
struct Secret(Box<RawValue>);

stead_sys::redacted_debug!(Secret = "Table");

impl Proxy {
    /// Returns a handle without any I/O. `dir` is created with the first process, and `program` is
    /// the stead binary: `/proc/self/exe` for an agent.
    pub fn new(dir: impl Into<PathBuf>, program: impl Into<PathBuf>) -> Self {
        let daemon = Handle::new(DAEMON, dir.into(), program.into(), CALL_TIMEOUT);
        let changed = watch::Sender::new(());
        Self(Arc::new(Shared { daemon, state: Mutex::default(), changed }))
    }

    /// Returns whether an earlier agent may have left a process.
    pub fn exists(&self) -> bool {
        !self.0.daemon.sockets().is_empty()
    }

    /// Returns the directory of the access log. The proxy's user can write it, so its contents are
    /// untrusted.
    pub fn log_dir(&self) -> PathBuf {
        self.0.daemon.log_dir()
    }

    /// Serves `table`, and returns the result for each entry point. Starts, adopts or replaces the
    /// process as needed, and tries again to bind ports that failed before.
    ///
    /// On return, ports that the table lacks are free, and no new request reaches an instance that
    /// it lacks. Without any bound port, the process exits after its last request.
    pub async fn apply(&self, table: &Table) -> Result<Vec<Port>, Error> {
        self.apply_extended(&table.clone().into()).await
    }

    /// Like [`Self::apply`], with the extensions.
    pub async fn apply_extended(&self, table: &ExtendedTable) -> Result<Vec<Port>, Error> {
        let json = to_raw_value(table).map_err(|error| Error::Configure(error.into()))?;
        let mut state = self.state().await;
        let downgraded = (!state.legacy.is_empty()).then(|| to_raw_value(&table.downgraded()));
        state.legacy_table =
            downgraded.transpose().map_err(|error| Error::Configure(error.into()))?.map(Secret);
        state.table = Some(Secret(json));
        let before = state.socket_count();
        let entry_points = &table.entry_points;
        state.listeners.retain(|(bound, _)| entry_points.iter().any(|one| one.address == *bound));
        let udp = &table.extensions.udp_entry_points;
        state.udp.retain(|key, _| udp.iter().any(|one| UdpKey::of(one) == *key));
        let has_released = state.socket_count() < before;
        let mut ports = state.bind(table);
        let mut applied = self.converge(&mut state).await;
        // A new address may overlap one that the process has only now closed.
        if has_released && ports.iter().any(|port| port.error.is_some()) {
            ports = state.bind(table);
            applied = self.converge(&mut state).await;
        }
        self.0.changed.send_replace(());
        applied.map(|()| ports)
    }

    /// Makes the next table use `socket` for the entry point with `address`, in place of binding it.
    pub async fn provide(&self, address: SocketAddr, socket: TcpListener) {
        let mut state = self.state().await;
        state.listeners.retain(|(bound, _)| *bound != address);
        if state.socket_count() < MAX_LISTENERS {
            state.listeners.push((address, socket));
        }
    }

    /// Returns whether the entry point with `address` has a socket.
    pub async fn has_socket(&self, address: SocketAddr) -> bool {
        self.state().await.listener(address).is_some()
    }

    /// Brings the failed backends of the next status up to date.
    pub async fn probe(&self) {
        let Some(socket) = self.state().await.serving.clone() else { return };
        // A process of an earlier release closes the connection.
        drop(self.call(&socket, &Request::Probe, &[]).await);
    }

    /// Returns the state of all processes. One that does not respond is left out.
    pub async fn status(&self) -> Status {
        let sockets: Vec<String> = {
            let state = self.state().await;
            state.serving.iter().chain(&state.draining).cloned().collect()
        };
        let mut total = Status::default();
        for socket in sockets {
            let Ok((reply, _)) = self.call(&socket, &Request::Status, &[]).await else { continue };
            let status = reply.status;
            total.connections = total.connections.saturating_add(status.connections);
            for (alloc, count) in status.in_flight {
                let sum = total.in_flight.entry(alloc).or_default();
                *sum = sum.saturating_add(count);
            }
            total.statistics.merge(status.statistics);
            if reply.is_draining {
                total.draining.extend(status.pid);
            } else {
                total.pid = status.pid;
                total.failed_backends = status.failed_backends;
                total.problems = status.problems;
            }
        }
        total
    }

    /// Restarts the process with the last table whenever it exits. Never returns, and uses no timer
    /// while the process runs. Drop the future to stop.
    pub async fn supervise(&self) {
        let mut changed = self.0.changed.subscribe();
        let mut delay = RESTART_BACKOFF.first();
        loop {
            changed.mark_unchanged();
            let (serving, is_needed) = {
                let state = self.0.state.lock().await;
                (state.serving.clone(), state.table.is_some() && state.socket_count() > 0)
            };
            let started = clock::monotonic();
            let exited = async {
                match &serving {
                    _ if !is_needed => std::future::pending().await,
                    Some(socket) => self.0.daemon.wait_for_exit(socket, &Request::Watch).await,
                    None => {}
                }
            };
            tokio::select! {
                () = exited => {}
                result = changed.changed() => if result.is_ok() { continue } else { return },
            }
            let was_stable = started.elapsed() > RESTART_BACKOFF.max();
            delay = if was_stable { RESTART_BACKOFF.first() } else { RESTART_BACKOFF.after(delay) };
            sleep(delay).await;
            if let Err(error) = self.converge(&mut *self.state().await).await {
                tracing::warn!(%error, "ingress: failed to restart the proxy");
            }
        }
    }

    /// Frees all ports and waits for all processes to exit. Requests get one second to finish.
    pub async fn stop(&self) {
        let mut state = self.0.state.lock().await;
        *state = State { is_adopted: true, ..State::default() };
        self.0.daemon.stop_all(&Request::Stop).await;
        self.0.changed.send_replace(());
    }

    /// Locks the state, and on first use fills it from the processes of an earlier agent.
    async fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.state.lock().await;
        if state.is_adopted {
            return state;
        }
        let mut found = State { is_adopted: true, ..State::default() };
        let build = self.0.daemon.build_id().ok();
        for socket in self.0.daemon.sockets() {
            let adopted = self.adopt(&socket).await;
            if adopted.as_ref().is_ok_and(|(reply, _)| !reply.reads_extensions) {
                found.legacy.push(socket.clone());
            }
            match adopted {
                Err(_) => self.0.daemon.discard(&socket),
                Ok((reply, _)) if reply.is_draining => found.draining.push(socket),
                Ok((reply, mut fds)) => {
                    found.draining.extend(found.serving.replace(socket));
                    found.is_outdated = build.as_ref() != Some(&reply.build);
                    let udp = fds.split_off(reply.listeners.len().min(fds.len()));
                    found
                        .udp
                        .extend(reply.udp.into_iter().zip(udp.into_iter().map(UdpSocket::from)));
                    let listeners = fds.into_iter().map(TcpListener::from);
                    for (address, listener) in reply.listeners.into_iter().zip(listeners) {
                        if found.listener(address).is_none() {
                            found.listeners.push((address, listener));
                        }
                    }
                }
            }
        }
        *state = found;
        state
    }

    /// Retries after a timeout, which an overloaded host can cause. The process has the only copy of
    /// the listeners, so discarding it closes the ports.
    async fn adopt(&self, socket: &str) -> io::Result<(Reply, Vec<OwnedFd>)> {
        for _ in 0..ADOPT_ATTEMPTS {
            match self.call(socket, &Request::Adopt, &[]).await {
                Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                    tracing::warn!("ingress: the proxy of the previous agent does not respond");
                }
                result => return result,
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Sends the table to every process, and leaves one of them with the listeners.
    async fn converge(&self, state: &mut State) -> Result<(), Error> {
        let Some(table) = state.table.as_ref().map(|table| table.0.clone()) else { return Ok(()) };
        let served = if state.socket_count() == 0 {
            state.draining.extend(state.serving.take());
            Ok(())
        } else {
            self.serve(state, table.clone()).await
        };
        let drain = Request::Apply { table, listeners: Vec::new(), udp: Vec::new() };
        for socket in state.draining.clone() {
            // A process that cannot read the table must not keep serving by an older one.
            if self.send_table(state, &socket, &drain, &[]).await.is_err() {
                self.0.daemon.discard(&socket);
                state.draining.retain(|other| *other != socket);
                state.legacy.retain(|other| *other != socket);
            }
        }
        served
    }

    async fn serve(&self, state: &mut State, table: Box<RawValue>) -> Result<(), Error> {
        let (listeners, mut fds): (Vec<SocketAddr>, Vec<RawFd>) =
            state.listeners.iter().map(|(address, socket)| (*address, socket.as_raw_fd())).unzip();
        fds.extend(state.udp.values().map(UdpSocket::as_raw_fd));
        let request = Request::Apply { table, listeners, udp: state.udp.keys().copied().collect() };
        if let Some(socket) = state.serving.clone().filter(|_| !state.is_outdated) {
            let Err(error) = self.send_table(state, &socket, &request, &fds).await else {
                return Ok(());
            };
            tracing::warn!(%error, "ingress: the proxy exited or does not respond; starting another");
            self.0.daemon.discard(&socket);
            state.serving = None;
        }
        let started = self.start(&request, &fds).await;
        if let (Err(_), Some(outdated)) = (&started, &state.serving) {
            // The caller reports the first error.
            drop(self.send_table(state, outdated, &request, &fds).await);
        }
        state.draining.extend(state.serving.replace(started?));
        state.is_outdated = false;
        Ok(())
    }

    /// Sends `Apply` to a running process, with the table that is safe for its release.
    async fn send_table(
        &self,
        state: &State,
        socket: &str,
        request: &Request,
        fds: &[RawFd],
    ) -> io::Result<()> {
        let mut downgraded = state.legacy.iter().any(|it| it == socket).then(|| request.clone());
        if let Some(Request::Apply { table, .. }) = &mut downgraded {
            table.clone_from(&state.legacy_table.as_ref().ok_or(io::ErrorKind::NotFound)?.0);
        }
        self.call(socket, downgraded.as_ref().unwrap_or(request), fds).await.map(drop)
    }

    async fn start(&self, request: &Request, fds: &[RawFd]) -> Result<String, Error> {
        let socket = self.0.daemon.start().await.map_err(Error::Start)?;
        let replied = self.call(&socket, request, fds).await;
        let (reply, _) =
            replied.inspect_err(|_| self.0.daemon.discard(&socket)).map_err(Error::Configure)?;
        tracing::info!(pid = reply.status.pid, "ingress: started the proxy");
        Ok(socket)
    }

    async fn call(
        &self,
        socket: &str,
        request: &Request,
        fds: &[RawFd],
    ) -> io::Result<(Reply, Vec<OwnedFd>)> {
        match self.0.daemon.call(socket, request, fds).await? {
            (Reply { error: Some(error), .. }, _) => Err(io::Error::other(error)),
            replied => Ok(replied),
        }
    }
}

impl State {
    fn listener(&self, address: SocketAddr) -> Option<&TcpListener> {
        self.listeners.iter().find(|(bound, _)| *bound == address).map(|(_, listener)| listener)
    }

    fn socket_count(&self) -> usize {
        self.listeners.len() + self.udp.len()
    }

    fn bind(&mut self, table: &ExtendedTable) -> Vec<Port> {
        let port = |entry_point: &EntryPoint, bound: io::Result<SocketAddr>| Port {
            entry_point: entry_point.name.clone(),
            address: *bound.as_ref().unwrap_or(&entry_point.address),
            error: bound.err().map(|error| error.kind()),
        };
        let mut ports: Vec<Port> =
            table.entry_points.iter().map(|it| port(it, self.bind_once(it.address))).collect();
        for entry in &table.extensions.udp_entry_points {
            if !entry.is_http3() || self.listener(entry.base.address).is_some() {
                ports.push(port(&entry.base, self.bind_udp_once(UdpKey::of(entry))));
            }
        }
        ports
    }

    fn bind_udp_once(&mut self, key: UdpKey) -> io::Result<SocketAddr> {
        match self.udp.get(&key) {
            Some(socket) => socket.local_addr(),
            None if self.socket_count() >= MAX_LISTENERS => {
                Err(io::ErrorKind::QuotaExceeded.into())
            }
            None => {
                let socket = listen::bind_udp(key.address)?;
                self.udp.entry(key).or_insert(socket).local_addr()
            }
        }
    }

    fn bind_once(&mut self, address: SocketAddr) -> io::Result<SocketAddr> {
        if let Some(listener) = self.listener(address) {
            return listener.local_addr();
        }
        if self.socket_count() >= MAX_LISTENERS {
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        let listener = listen::bind(address)?;
        let bound = listener.local_addr();
        self.listeners.push((address, listener));
        bound
    }
}
