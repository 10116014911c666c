//! Serves the agent's requests, and decides when the process exits.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;

use stead_model::AllocId;
use stead_sys::daemon::{self, Started, wire};
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{sleep, timeout};

use super::allocation::Allocation;
use super::protocol::{Reply, Report, Request};
use super::routes::Routes;
use super::sockets::Sockets;
use crate::intentions::Intention;

/// Time for the agent to send the first feed.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval of the check for a deleted socket, which runs only while no agent watches.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time from the end of a connection until its memory is returned to the kernel.
const RELEASE_DELAY: Duration = Duration::from_secs(10);

/// The state that the connections of all allocations use.
pub(super) struct Shared {
    pub(super) routes: watch::Sender<Arc<Routes>>,
    /// Separate from the routes, because each change wakes all incoming connections.
    pub(super) intentions: watch::Sender<Vec<Intention>>,
    pub(super) sockets: Sockets,
    /// Notified when a connection has ended.
    pub(super) ended: Notify,
    /// Each listener, connection and control session holds a receiver.
    busy: watch::Sender<()>,
    tasks: TaskSet,
}

impl Shared {
    /// Runs `work` until it completes or `stop` is cancelled. The process does not exit meanwhile.
    pub(super) fn spawn(
        &self,
        stop: &CancellationToken,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        let (stop, busy, work) = (stop.clone(), self.busy.subscribe(), Box::pin(work));
        self.tasks.spawn("connection", async move {
            stop.run_until_cancelled(work).await;
            drop(busy);
        });
    }

    /// Keeps a burst of connections from raising the process's memory for good.
    async fn release_memory(&self) {
        while !self.tasks.stop_token().is_cancelled() {
            self.ended.notified().await;
            sleep(RELEASE_DELAY).await;
            daemon::release_free_memory();
            stead_sys::executable::unmap_pages();
        }
    }
}

struct Server {
    shared: Arc<Shared>,
    build: String,
    state: Mutex<State>,
    has_feed: Notify,
    /// Each agent that waits for the exit holds a receiver.
    watchers: watch::Sender<()>,
    stop: Notify,
}

#[derive(Default)]
struct State {
    catalog: Option<u64>,
    allocations: BTreeMap<AllocId, Allocation>,
}

/// Runs the proxy until it is idle or stopped. `channel` leads to the process that creates sockets.
pub(super) async fn run(
    started: Started,
    channel: std::os::unix::net::UnixStream,
) -> io::Result<()> {
    started.control.set_nonblocking(true)?;
    let control = UnixListener::from_std(started.control)?;
    let (sockets, child) = Sockets::new(channel);
    let shared = Arc::new(Shared {
        routes: watch::Sender::default(),
        intentions: watch::Sender::default(),
        sockets,
        ended: Notify::new(),
        busy: watch::Sender::new(()),
        tasks: TaskSet::new("connect", &CancellationToken::new()),
    });
    let server = Arc::new(Server {
        shared,
        build: started.build,
        state: Mutex::default(),
        has_feed: Notify::new(),
        watchers: watch::Sender::new(()),
        stop: Notify::new(),
    });
    let idle = async {
        timeout(START_TIMEOUT, server.has_feed.notified()).await.unwrap_or_default();
        server.shared.busy.closed().await;
    };
    tokio::select! {
        () = server.accept(&control) => Ok(()),
        result = child => result,
        () = server.shared.release_memory() => Ok(()),
        () = idle => Ok(()),
        () = server.deleted(&started.socket_file) => Ok(()),
        () = server.stop.notified() => Ok(()),
    }
}

impl Server {
    async fn accept(self: &Arc<Self>, listener: &UnixListener) {
        while !self.shared.tasks.stop_token().is_cancelled() {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let (server, busy) = (Arc::clone(self), self.shared.busy.subscribe());
            self.shared.tasks.spawn("session", async move { server.session(stream, busy).await });
        }
    }

    async fn session(&self, mut stream: UnixStream, busy: watch::Receiver<()>) {
        // The agent handles a connection that closes without a reply.
        while let Ok((request, fds)) = wire::receive::<Request>(&mut stream).await {
            if matches!(request, Request::Stop) {
                self.stop.notify_one();
            }
            if matches!(request, Request::Watch | Request::Stop) {
                drop(busy);
                let _watching = self.watchers.subscribe();
                return wire::closed(&mut stream).await;
            }
            let reply = self.respond(request, fds).await;
            if wire::send(&mut stream, &reply, &[]).await.is_err() {
                return;
            }
        }
    }

    async fn respond(&self, request: Request, fds: Vec<OwnedFd>) -> Reply {
        let (mut state, mut reply) = (self.state.lock().await, Reply::default());
        match request {
            Request::Catalog { catalog, digest, native } => {
                if *self.shared.intentions.borrow() != catalog.intentions {
                    self.shared.intentions.send_replace(catalog.intentions);
                }
                let mut routes = Routes::new(catalog.services);
                routes.native = native;
                self.shared.routes.send_replace(Arc::new(routes));
                state.catalog = Some(digest);
                self.has_feed.notify_one();
            }
            Request::Put { alloc, workload, digest } => {
                let new = || Allocation::new(&self.shared);
                let allocation = state.allocations.entry(alloc).or_insert_with(new);
                reply.error = allocation.configure(workload, fds, digest).await.err();
            }
            Request::Release(alloc) => {
                if let Some(allocation) = state.allocations.get_mut(&alloc) {
                    allocation.release();
                }
            }
            Request::Remove(alloc) => {
                if let Some(allocation) = state.allocations.remove(&alloc) {
                    allocation.close();
                }
            }
            Request::Report => reply.report = self.report(&state),
            Request::Watch | Request::Stop => {}
        }
        reply
    }

    fn report(&self, state: &State) -> Report {
        let all = || state.allocations.iter();
        Report {
            pid: std::process::id(),
            build: self.build.clone(),
            catalog: state.catalog,
            served: all().filter_map(|(id, it)| Some((id.clone(), it.digest()?))).collect(),
            allocations: all().map(|(id, it)| (id.clone(), it.status())).collect(),
        }
    }

    /// Returns once the control socket is deleted, which leaves no way to reach this process.
    async fn deleted(&self, socket_file: &File) {
        while socket_file.metadata().map_or(true, |file| file.nlink() > 0) {
            sleep(POLL_INTERVAL).await;
            self.watchers.closed().await;
        }
    }
}
