//! The handle through which an agent runs the proxy. It keeps no state: each call reads the state
//! of the processes, so it also adopts those of an earlier agent.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use stead_model::AllocId;
use stead_sys::daemon::{Connection, Daemon, Handle};
use stead_sys::open_files::lacks_descriptors;

use super::protocol::{Reply, Report, Request, Workload};
use super::{Status, VERB, unix_socket};
use crate::catalog::Catalog;
use crate::plan::Bind;

const CALL_TIMEOUT: Duration = Duration::from_secs(20);
const DAEMON: Daemon =
    Daemon { name: "connect", verb: VERB, description: "Connect proxy of stead", env: &[] };

/// Handle to the proxy of one directory. Dropping it leaves the proxy running.
#[derive(Debug, Clone)]
pub struct Proxy {
    daemon: Handle,
}

/// The place of an allocation on the host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sandbox {
    /// Its network namespace, or `None` for the proxy's own.
    pub netns: Option<PathBuf>,
    /// The directory that its tasks share. Only root may be able to write the parent.
    pub shared_dir: PathBuf,
}

/// The state to which [`Proxy::apply`] brings the proxy.
#[derive(Debug, Default)]
pub struct Desired<'a> {
    /// Without a catalog, allocations are only removed.
    pub catalog: Option<&'a Catalog>,
    /// All allocations. One without a value keeps the configuration that the proxy has.
    pub allocations: BTreeMap<AllocId, Option<(Sandbox, Workload)>>,
}

/// The result of [`Proxy::apply`].
#[derive(Debug, Default)]
pub struct Applied {
    /// The allocations whose listeners are open, possibly with an earlier configuration.
    pub served: BTreeSet<AllocId>,
    /// The causes for which configurations were rejected.
    pub rejected: BTreeMap<AllocId, String>,
    /// The socket of the process that serves the most allocations.
    socket: Option<String>,
}

/// A connection to a process, which does not exit meanwhile.
struct Session {
    socket: String,
    connection: Connection,
    report: Report,
}

impl Proxy {
    /// Returns a handle without any I/O. `dir` is created with the first process, and `program` is
    /// the stead binary: `/proc/self/exe` for an agent.
    pub fn new(dir: impl Into<PathBuf>, program: impl Into<PathBuf>) -> Self {
        Self { daemon: Handle::new(DAEMON, dir.into(), program.into(), CALL_TIMEOUT) }
    }

    /// Starts, configures and replaces processes as needed. Call it again after an error. Calls
    /// must not overlap.
    pub async fn apply(&self, desired: &Desired<'_>) -> io::Result<Applied> {
        self.apply_with(desired, &BTreeSet::new()).await
    }

    /// Like [`Self::apply`], for a catalog whose `native` instances have no sidecar.
    pub(crate) async fn apply_with(
        &self,
        desired: &Desired<'_>,
        native: &BTreeSet<SocketAddr>,
    ) -> io::Result<Applied> {
        let mut sessions = self.sessions().await?;
        let mut applied = Applied::default();
        let ready = desired.allocations.iter().filter_map(|(id, it)| Some((id, it.as_ref()?)));
        let ready: Vec<_> = ready.filter(|_| desired.catalog.is_some()).collect();
        let current = if ready.is_empty() { None } else { Some(self.current(&mut sessions).await) };
        // These must reach the older processes even if no new one starts.
        for session in &mut sessions {
            session.update(desired, native).await?;
        }
        if let Some(current) = current.transpose()? {
            for (id, (sandbox, workload)) in ready {
                if let Some(reason) = sessions[current].put(id, sandbox, workload).await? {
                    applied.rejected.insert(id.clone(), reason);
                    continue;
                }
                for (at, session) in sessions.iter_mut().enumerate() {
                    if at != current && session.report.served.remove(id).is_some() {
                        session.call(&Request::Release(id.clone()), &[]).await?;
                    }
                }
            }
        }
        applied.served = sessions.iter().flat_map(|it| it.report.served.keys()).cloned().collect();
        applied.socket = busiest(&sessions, |_| true)
            .filter(|_| !applied.served.is_empty())
            .map(|at| sessions[at].socket.clone());
        Ok(applied)
    }

    /// Returns when the process that served `applied` has exited. Uses no timer.
    pub async fn exited(&self, applied: &Applied) {
        match &applied.socket {
            Some(socket) => self.daemon.wait_for_exit(socket, &Request::Watch).await,
            None => std::future::pending().await,
        }
    }

    /// Returns the state of all processes. One that does not respond is left out.
    pub async fn status(&self) -> Status {
        let mut sessions = Vec::new();
        for socket in self.daemon.sockets() {
            sessions.extend(self.open(socket).await.ok());
        }
        let (serving, mut status) = (busiest(&sessions, |_| true), Status::default());
        for (at, Session { report, .. }) in sessions.into_iter().enumerate() {
            if serving == Some(at) && !report.served.is_empty() {
                status.pid = Some(report.pid);
            } else {
                status.draining.push(report.pid);
            }
            for (id, alloc) in report.allocations {
                let is_served = report.served.contains_key(&id);
                let total = status.allocations.entry(id).or_default();
                total.connections = total.connections.saturating_add(alloc.connections);
                total.denied = total.denied.saturating_add(alloc.denied);
                total.errors.extend(alloc.errors.into_iter().filter(|_| is_served));
            }
        }
        status
    }

    /// Closes all connections, and waits for all processes to exit.
    pub async fn stop(&self) {
        self.daemon.stop_all(&Request::Stop).await;
    }

    /// Connects to all processes, and deletes the sockets of those that have exited or hang.
    async fn sessions(&self) -> io::Result<Vec<Session>> {
        let mut sessions = Vec::new();
        for socket in self.daemon.sockets() {
            match self.open(socket.clone()).await {
                Ok(session) => sessions.push(session),
                Err(error) if lacks_descriptors(&error) => return Err(error),
                Err(_) => self.daemon.discard(&socket),
            }
        }
        Ok(sessions)
    }

    /// Returns the position of a process that runs the current binary, which it starts if there is none.
    async fn current(&self, sessions: &mut Vec<Session>) -> io::Result<usize> {
        let build = self.daemon.build_id()?;
        if let Some(at) = busiest(sessions, |report| report.build == build) {
            return Ok(at);
        }
        let socket = self.daemon.start().await?;
        let session =
            self.open(socket.clone()).await.inspect_err(|_| self.daemon.discard(&socket))?;
        tracing::info!(pid = session.report.pid, "connect: started the proxy");
        sessions.push(session);
        Ok(sessions.len() - 1)
    }

    async fn open(&self, socket: String) -> io::Result<Session> {
        let connection = self.daemon.connect(&socket).await?;
        let mut session = Session { socket, connection, report: Report::default() };
        session.report = session.call(&Request::Report, &[]).await?.report;
        Ok(session)
    }
}

/// Returns the position of the eligible process that serves the most allocations.
fn busiest(sessions: &[Session], is_eligible: impl Fn(&Report) -> bool) -> Option<usize> {
    let eligible = sessions.iter().enumerate().filter(|(_, it)| is_eligible(&it.report));
    eligible.max_by_key(|(_, it)| it.report.served.len()).map(|(at, _)| at)
}

impl Session {
    async fn call(&mut self, request: &Request, fds: &[RawFd]) -> io::Result<Reply> {
        Ok(self.connection.call(request, fds).await?.0)
    }

    /// Sends the catalog, and removes the allocations that have stopped.
    async fn update(
        &mut self,
        desired: &Desired<'_>,
        native: &BTreeSet<SocketAddr>,
    ) -> io::Result<()> {
        if let Some(catalog) = desired.catalog {
            let digest = digest(&(catalog, native))?;
            if self.report.catalog != Some(digest) {
                let (catalog, native) = (catalog.clone(), native.clone());
                self.call(&Request::Catalog { catalog, digest, native }, &[]).await?;
            }
        }
        let known = std::mem::take(&mut self.report.allocations).into_keys();
        for id in known.filter(|id| !desired.allocations.contains_key(id)) {
            self.report.served.remove(&id);
            self.call(&Request::Remove(id), &[]).await?;
        }
        Ok(())
    }

    /// Sends a configuration that the process lacks. Returns the cause if that is rejected.
    async fn put(
        &mut self,
        alloc: &AllocId,
        sandbox: &Sandbox,
        workload: &Workload,
    ) -> io::Result<Option<String>> {
        let netns = match sandbox.netns.as_ref().map(File::open).transpose() {
            Ok(netns) => netns,
            Err(error) => return Ok(Some(format!("failed to open its network: {error}"))),
        };
        // A network may have been recreated under the same name.
        let inode = netns.as_ref().map(File::metadata).transpose()?.map(|file| file.ino());
        let digest = digest(&(workload, inode))?;
        if self.report.served.get(alloc) == Some(&digest) {
            return Ok(None);
        }
        let mut owned: Vec<OwnedFd> = Vec::new();
        for listener in &workload.listeners {
            let Bind::Unix { path, mode } = &listener.bind else { continue };
            match unix_socket::bind(&sandbox.shared_dir, path, *mode) {
                Ok(socket) => owned.push(socket.into()),
                Err(error) => {
                    return Ok(Some(format!("failed to listen on {}: {error}", listener.bind)));
                }
            }
        }
        owned.extend(netns.map(OwnedFd::from));
        let fds: Vec<RawFd> = owned.iter().map(AsRawFd::as_raw_fd).collect();
        let request = Request::Put { alloc: alloc.clone(), workload: workload.clone(), digest };
        let error = self.call(&request, &fds).await?.error;
        if error.is_none() {
            self.report.served.insert(alloc.clone(), digest);
        }
        Ok(error)
    }
}

/// Another release may compute another digest, which only repeats a request.
fn digest(value: &impl Serialize) -> io::Result<u64> {
    let mut hasher = DefaultHasher::new();
    serde_json::to_vec(value)?.hash(&mut hasher);
    Ok(hasher.finish())
}
