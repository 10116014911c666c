//! The main thread of the proxy: the control socket, the listeners, and the decision to exit.

pub(crate) mod accept;
pub(crate) mod process;
pub(crate) mod worker;

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use accept::{Connections, Listener};
use stead_routes::extensions::ExtendedTable;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Mutex, Notify, mpsc, oneshot, watch};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};
use worker::Message;

use crate::control::Status;
use crate::control::wire::{self, Reply, Request, UdpKey};
use crate::limits::Limits;
use crate::observe::Observer;
use crate::routing::Router;
use crate::udp;
use crate::upstream::instance::Registry;
use crate::upstream::probe;

const MAX_WORKERS: usize = 8;
/// Time for the agent to send the first table.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// A replaced process closes its last connections after this time.
const MAX_DRAIN_TIME: Duration = Duration::from_hours(24);
const STOP_GRACE: Duration = Duration::from_secs(1);
/// Interval of the check for a deleted socket, which runs only while no agent watches.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The inputs of a process.
pub(crate) struct Options {
    pub(crate) control: std::os::unix::net::UnixListener,
    /// The control socket's file, opened with `O_PATH`.
    pub(crate) socket_file: File,
    pub(crate) build: String,
    pub(crate) log_dir: PathBuf,
    pub(crate) limits: Limits,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Started,
    Serving,
    Draining,
}

struct Server {
    build: String,
    workers: Vec<mpsc::Sender<Message>>,
    connections: Arc<Connections>,
    state: Mutex<State>,
    stage: watch::Sender<Stage>,
    /// Number of agents that wait for the exit.
    watchers: watch::Sender<usize>,
    /// Signalled after each new table.
    applied: Notify,
    stop: Notify,
}

struct State {
    router: Arc<Router>,
    registry: Registry,
    observer: Observer,
    listeners: Vec<(Rc<Listener>, JoinHandle<()>)>,
    udp: udp::Ports,
}

/// The sockets that come with a table.
#[derive(Default)]
struct Sockets {
    tcp: Vec<(SocketAddr, OwnedFd)>,
    udp: Vec<(UdpKey, OwnedFd)>,
}

/// Runs the proxy until it has drained, is stopped or `terminated` completes. Needs a local runtime.
pub(crate) async fn run(options: Options, terminated: impl Future) -> io::Result<()> {
    options.control.set_nonblocking(true)?;
    let control = UnixListener::from_std(options.control)?;
    let mut observer = Observer::new(&options.log_dir);
    let router = Arc::new(Router::empty(&mut observer).map_err(io::Error::other)?);
    let count = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_WORKERS);
    let spawned = (0..count).map(|_| worker::spawn(Arc::clone(&router), options.limits));
    let (workers, threads): (Vec<_>, Vec<_>) = spawned.collect::<io::Result<_>>()?;
    let connections = Arc::new(Connections::new(count, options.limits.connections));
    let udp = udp::Ports::new(udp::Host {
        connections: Arc::clone(&connections),
        workers: workers.clone(),
        dir: options.log_dir,
        max_sessions: options.limits.connections / 4,
    });
    let state =
        State { router, registry: Registry::default(), observer, listeners: Vec::new(), udp };
    let server = Rc::new(Server {
        build: options.build,
        workers,
        connections,
        state: Mutex::new(state),
        stage: watch::Sender::new(Stage::Started),
        watchers: watch::Sender::new(0),
        applied: Notify::new(),
        stop: Notify::new(),
    });
    tokio::select! {
        () = server.control(&control) => {}
        () = server.drained() => {}
        () = server.deleted(&options.socket_file) => {}
        () = server.stop.notified() => {}
        () = stead_sys::heap::trim_after(&server.applied) => {}
        _ = terminated => {}
    }
    drop(control);
    server
        .install(&mut *server.state.lock().await, ExtendedTable::default(), Sockets::default())
        .await?;
    timeout(STOP_GRACE, server.connections.emptied()).await.unwrap_or_default();
    for worker in &server.workers {
        // Joining reports a worker that has already failed.
        worker.send(Message::Exit).await.unwrap_or_default();
    }
    for thread in threads {
        thread.join().map_err(|_| io::Error::other("a worker panicked"))??;
    }
    Ok(())
}

impl Server {
    async fn control(self: &Rc<Self>, listener: &UnixListener) {
        while !self.workers.iter().any(mpsc::Sender::is_closed) {
            match listener.accept().await {
                // The agent handles a connection that closes without a reply.
                Ok((stream, _)) => drop(spawn_local(Rc::clone(self).respond(stream))),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn respond(self: Rc<Self>, mut stream: UnixStream) -> io::Result<()> {
        let (request, fds) = wire::receive::<Request>(&mut stream).await?;
        if matches!(request, Request::Watch | Request::Stop) {
            if matches!(request, Request::Stop) {
                self.stop.notify_one();
            }
            self.watchers.send_modify(|count| *count += 1);
            wire::closed(&mut stream).await;
            self.watchers.send_modify(|count| *count -= 1);
            return Ok(());
        }
        if matches!(request, Request::Probe) {
            let router = Arc::clone(&self.state.lock().await.router);
            probe::run(&router.instances).await;
        }
        let mut state = self.state.lock().await;
        let mut reply =
            Reply { build: self.build.clone(), reads_extensions: true, ..Reply::default() };
        let mut attached = Vec::new();
        match request {
            Request::Apply { table, listeners, udp } => {
                let mut fds = fds.into_iter();
                let tcp = listeners.into_iter().zip(&mut fds).collect();
                let sockets = Sockets { tcp, udp: udp.into_iter().zip(fds).collect() };
                let applied = self.apply(&mut state, table.get(), sockets).await;
                reply.error = applied.err().map(|error| error.to_string());
                self.applied.notify_one();
            }
            Request::Adopt => {
                let listeners = state.listeners.iter().map(|(listener, _)| listener);
                (reply.listeners, attached) =
                    listeners.map(|it| (it.address, it.socket.as_raw_fd())).unzip();
                for (key, fd) in state.udp.sockets() {
                    reply.udp.push(key);
                    attached.push(fd);
                }
            }
            Request::Status => reply.status = self.status(&state),
            Request::Probe | Request::Watch | Request::Stop => {}
        }
        reply.status.pid = Some(std::process::id());
        reply.is_draining = *self.stage.borrow() == Stage::Draining;
        // The lock keeps the descriptors open, and the process running, until the reply is sent.
        timeout(START_TIMEOUT, wire::send(&mut stream, &reply, &attached)).await?
    }

    fn status(&self, state: &State) -> Status {
        let mut status = Status {
            connections: self.connections.count() as u64,
            in_flight: state.registry.in_flight(),
            failed_backends: state.router.failed_instances(),
            problems: state
                .router
                .problems_and_warnings()
                .into_iter()
                .chain(state.router.failed_hosts())
                .collect(),
            statistics: state.observer.statistics(),
            ..Status::default()
        };
        state.udp.report(&mut status);
        status
    }

    async fn apply(&self, state: &mut State, json: &str, sockets: Sockets) -> io::Result<()> {
        let table: ExtendedTable = stead_sys::json::from_str(json)?;
        state.observer.configure_with(&table, &table.extensions.udp);
        self.install(state, table, sockets).await
    }

    /// Switches the workers to `table`, and then replaces the listeners.
    async fn install(
        &self,
        state: &mut State,
        mut table: ExtendedTable,
        sockets: Sockets,
    ) -> io::Result<()> {
        let is_draining = sockets.tcp.is_empty() && sockets.udp.is_empty();
        if !is_draining && *self.stage.borrow() == Stage::Draining {
            return Err(io::Error::other("the process is draining"));
        }
        // HTTP/3 is not advertised for a port that could not be bound.
        let has_socket = |key: UdpKey| is_draining || sockets.udp.iter().any(|it| it.0 == key);
        table.extensions.udp_entry_points.retain(|entry| has_socket(UdpKey::of(entry)));
        let (entries, routes) =
            (table.extensions.udp_entry_points.clone(), table.extensions.udp.clone());
        state.router = Arc::new(state.router.next(table, &mut state.registry, &mut state.observer));
        for worker in &self.workers {
            let (done, finished) = oneshot::channel();
            let update = Message::Update { router: Arc::clone(&state.router), is_draining, done };
            worker.send(update).await.unwrap_or_default();
            finished.await.map_err(|_| io::Error::other("a worker has exited"))?;
        }
        for (_, task) in state.listeners.drain(..) {
            task.abort();
            // The result is the abort. The task's share of the socket is dropped by then.
            task.await.unwrap_or_default();
        }
        for (address, fd) in sockets.tcp {
            let listener = Rc::new(Listener {
                address,
                socket: accept::register(fd)?,
                router: Arc::clone(&state.router),
                connections: Arc::clone(&self.connections),
                workers: self.workers.clone(),
            });
            state.listeners.push((Rc::clone(&listener), spawn_local(listener.run())));
        }
        state
            .udp
            .install(&entries, &routes, sockets.udp, &state.router, &mut state.observer)
            .await?;
        self.stage.send_replace(if is_draining { Stage::Draining } else { Stage::Serving });
        Ok(())
    }

    /// Returns once the process has nothing left to do.
    async fn drained(&self) {
        let mut stage = self.stage.subscribe();
        if timeout(START_TIMEOUT, stage.wait_for(|it| *it != Stage::Started)).await.is_err() {
            return;
        }
        drop(stage.wait_for(|it| *it == Stage::Draining).await);
        let last_replies = self.state.lock().await.udp.last_replies();
        last_replies.await;
        timeout(MAX_DRAIN_TIME, self.connections.emptied()).await.unwrap_or_default();
    }

    /// Returns once the control socket is deleted, which leaves no way to reach this process.
    async fn deleted(&self, socket_file: &File) {
        let mut watchers = self.watchers.subscribe();
        while socket_file.metadata().map_or(true, |file| file.nlink() > 0) {
            sleep(POLL_INTERVAL).await;
            drop(watchers.wait_for(|count| *count == 0).await);
        }
    }
}
