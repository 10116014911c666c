//! A thread that serves connections with its own runtime and pools.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;

use tokio::net::TcpStream;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::{Notify, mpsc, oneshot};

use super::accept::Permit;
use crate::connection::{self, Origin};
use crate::limits::Limits;
use crate::routing::Router;
use crate::udp::quic::Attempt;
use crate::upstream::pool::Pool;

const QUEUE_LENGTH: usize = 1024;

/// A message of the main thread.
#[derive(Debug)]
pub(crate) enum Message {
    Quic(Box<Attempt>),
    Serve { socket: std::net::TcpStream, origin: Origin, permit: Permit },
    Update { router: Arc<Router>, is_draining: bool, done: oneshot::Sender<()> },
    Exit,
}

/// A router with this worker's pools, which are in the order of its instances.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) router: Arc<Router>,
    pub(crate) pools: Vec<Rc<Pool>>,
}

/// The state that the connections of one thread share.
#[derive(Debug)]
pub(crate) struct Worker {
    view: RefCell<Rc<View>>,
    pub(crate) limits: Cell<Limits>,
    is_draining: Cell<bool>,
    /// Signalled after each update.
    changed: Notify,
}

/// Returns a runtime for the current thread.
pub(crate) fn runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread().enable_all().build_local(LocalOptions::default())
}

type Thread = JoinHandle<io::Result<()>>;

/// Starts a worker. The channel closes if it fails.
pub(super) fn spawn(
    router: Arc<Router>,
    limits: Limits,
) -> io::Result<(mpsc::Sender<Message>, Thread)> {
    let (sender, messages) = mpsc::channel(QUEUE_LENGTH);
    let thread = std::thread::Builder::new().name("stead-ingress".to_owned()).spawn(move || {
        let worker = Rc::new(Worker {
            view: RefCell::new(Rc::new(View { router, pools: Vec::new() })),
            limits: Cell::new(limits),
            is_draining: Cell::new(false),
            changed: Notify::new(),
        });
        let runtime = runtime()?;
        runtime.block_on(worker.run(messages));
        runtime.shutdown_background();
        Ok(())
    })?;
    Ok((sender, thread))
}

impl Worker {
    async fn run(self: Rc<Self>, mut messages: mpsc::Receiver<Message>) {
        while let Some(message) = messages.recv().await {
            match message {
                Message::Serve { socket, origin, permit } => {
                    let Ok(socket) = TcpStream::from_std(socket) else { continue };
                    let worker = Rc::clone(&self);
                    tokio::task::spawn_local(connection::serve(worker, socket, origin, permit));
                }
                Message::Update { router, is_draining, done } => {
                    self.update(router, is_draining);
                    done.send(()).unwrap_or_default();
                }
                Message::Quic(attempt) => {
                    drop(tokio::task::spawn_local(attempt.serve(Rc::clone(&self))));
                }
                Message::Exit => return,
            }
        }
    }

    fn update(&self, router: Arc<Router>, is_draining: bool) {
        let view = self.view();
        let mut unused: HashMap<_, _> =
            view.pools.iter().map(|pool| (Arc::as_ptr(&pool.instance), Rc::clone(pool))).collect();
        let pools = router.instances.iter().map(|instance| {
            let kept = unused.remove(&Arc::as_ptr(instance));
            kept.unwrap_or_else(|| Rc::new(Pool::new(Arc::clone(instance))))
        });
        let pools = pools.collect();
        for pool in unused.values() {
            pool.retire();
        }
        self.view.replace(Rc::new(View { router, pools }));
        self.is_draining.set(is_draining);
        if is_draining {
            self.limits.update(|limits| Limits { keep_alive: limits.head, ..limits });
        }
        self.changed.notify_waiters();
    }

    /// Returns the current table.
    pub(crate) fn view(&self) -> Rc<View> {
        Rc::clone(&self.view.borrow())
    }

    /// Returns whether this process no longer accepts connections.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.get()
    }

    /// Returns after the next update.
    pub(crate) async fn updated(&self) {
        self.changed.notified().await;
    }

    /// Returns once the table has no entry point at `listener`.
    pub(crate) async fn closed(&self, listener: SocketAddr) {
        while self.view().router.entry(listener).is_some() {
            self.changed.notified().await;
        }
    }

    /// Like [`Self::closed`], but also returns once the process drains.
    pub(crate) async fn closed_or_draining(&self, listener: SocketAddr) {
        while !self.is_draining() && self.view().router.entry(listener).is_some() {
            self.changed.notified().await;
        }
    }
}
