//! One worker's connections to one instance.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use stead_sys::clock;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::instance::Instance;
use crate::body::Body;
use crate::limits::{MAX_BUFFER_BYTES, MAX_HEAD_BYTES, MAX_IN_FLIGHT};
use crate::protocol::lenient;
use crate::stream::Stream;
use crate::wake::Usage;

const MAX_IDLE_CONNS: usize = 1024;
/// An idle connection is closed after one to two times this.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// A request that cannot be repeated avoids older connections, which the instance may be closing.
/// Common servers do so after two seconds or more.
const MAX_SAFE_IDLE_TIME: Duration = Duration::from_secs(1);
/// Time for which the connections to an instance with `reconnects` get new requests.
const REUSE_PERIOD: Duration = Duration::from_secs(1);
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Large enough that slow clients cannot stall the other streams of a shared connection.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// The cause of a failed connection attempt.
pub(crate) type Cause = &'static str;
pub(crate) const TIMED_OUT: Cause = "connection timed out";
const HANDSHAKE_FAILED: Cause = "HTTP handshake failed";

/// The idle HTTP/1 connections, and the shared HTTP/2 connection.
#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) instance: Arc<Instance>,
    /// The most recently used is last.
    idle: RefCell<Vec<(http1::SendRequest<Body>, Instant)>>,
    shared: RefCell<Option<http2::SendRequest<Body>>>,
    /// Start of the current `REUSE_PERIOD`. It never changes without `reconnects`.
    period: Cell<Instant>,
    is_retired: Cell<bool>,
    has_sweeper: Cell<bool>,
    /// Alive while an instance that may sleep is in use.
    pub(crate) usage: RefCell<Weak<Usage>>,
}

/// Counts one request or tunnel as in flight, and returns its connection to the pool on drop.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) pool: Rc<Pool>,
    pub(crate) sender: Option<http1::SendRequest<Body>>,
    /// A PROXY header, or empty. A connection that has one serves only this request.
    pub(crate) preamble: Box<[u8]>,
    period: Instant,
    /// Keeps the instance awake.
    pub(crate) usage: Option<Rc<Usage>>,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.pool.instance.in_flight.fetch_sub(1, Relaxed);
        let is_current = self.period == self.pool.period.get() && self.preamble.is_empty();
        let Some(mut sender) = self.sender.take().filter(|_| is_current) else { return };
        if sender.is_ready() {
            self.pool.put(sender);
        } else if !sender.is_closed() {
            let pool = Rc::clone(&self.pool);
            spawn_local(async move {
                if sender.ready().await.is_ok() {
                    pool.put(sender);
                }
            });
        }
    }
}

/// Runs the tasks of HTTP/2 connections on the current worker.
#[derive(Debug, Clone, Copy)]
struct LocalExecutor;

impl<F: Future<Output = ()> + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        spawn_local(future);
    }
}

impl Pool {
    pub(crate) fn new(instance: Arc<Instance>) -> Self {
        Self {
            instance,
            idle: RefCell::default(),
            shared: RefCell::default(),
            period: Cell::new(clock::monotonic()),
            is_retired: Cell::new(false),
            has_sweeper: Cell::new(false),
            usage: RefCell::default(),
        }
    }

    /// Closes the idle connections now, and the others after their requests.
    pub(crate) fn retire(&self) {
        self.is_retired.set(true);
        self.close_idle();
    }

    pub(crate) fn close_idle(&self) {
        self.idle.take();
        self.shared.take();
    }

    /// Returns `None` if the instance has too many requests.
    pub(crate) fn lease(self: &Rc<Self>) -> Option<Lease> {
        if self.instance.reconnects && self.period.get().elapsed() > REUSE_PERIOD {
            self.period.set(clock::monotonic());
            self.close_idle();
        }
        let before = self.instance.in_flight.fetch_add(1, Relaxed);
        Some(Lease {
            pool: Rc::clone(self),
            sender: None,
            preamble: Box::default(),
            period: self.period.get(),
            usage: None,
        })
        .filter(|_| before < MAX_IN_FLIGHT)
    }

    /// Takes an idle HTTP/1 connection.
    pub(crate) fn take(&self, is_repeatable: bool) -> Option<http1::SendRequest<Body>> {
        let mut idle = self.idle.borrow_mut();
        loop {
            let (sender, _) =
                idle.pop_if(|(_, since)| is_repeatable || since.elapsed() < MAX_SAFE_IDLE_TIME)?;
            if sender.is_ready() {
                return Some(sender);
            }
        }
    }

    /// Returns the HTTP/2 connection.
    pub(crate) fn shared(&self) -> Option<http2::SendRequest<Body>> {
        self.shared.borrow().clone().filter(|sender| !sender.is_closed())
    }

    fn put(self: &Rc<Self>, sender: http1::SendRequest<Body>) {
        let mut idle = self.idle.borrow_mut();
        if self.is_retired.get() || idle.len() >= MAX_IDLE_CONNS {
            return;
        }
        idle.push((sender, clock::monotonic()));
        if !self.has_sweeper.replace(true) {
            let pool = Rc::downgrade(self);
            spawn_local(async move {
                sleep(IDLE_TIMEOUT).await;
                while pool.upgrade().is_some_and(|pool| pool.sweep()) {
                    sleep(IDLE_TIMEOUT).await;
                }
            });
        }
    }

    /// Closes expired connections, and returns whether any is left.
    fn sweep(&self) -> bool {
        let mut idle = self.idle.borrow_mut();
        idle.retain(|(sender, since)| !sender.is_closed() && since.elapsed() < IDLE_TIMEOUT);
        self.has_sweeper.set(!idle.is_empty());
        !idle.is_empty()
    }

    pub(crate) async fn connect_http1(
        &self,
        preamble: &[u8],
        limit: Duration,
    ) -> Result<http1::SendRequest<Body>, Cause> {
        let io = TokioIo::new(self.connect(b"http/1.1", preamble, limit).await?);
        let builder = lenient::instance::builder();
        let (sender, connection) = builder.handshake(io).await.or(Err(HANDSHAKE_FAILED))?;
        // The request that an error affects receives it.
        spawn_local(connection.with_upgrades());
        Ok(sender)
    }

    pub(crate) async fn connect_http2(
        &self,
        preamble: &[u8],
        limit: Duration,
    ) -> Result<http2::SendRequest<Body>, Cause> {
        let io = TokioIo::new(self.connect(b"h2", preamble, limit).await?);
        let mut builder = http2::Builder::new(LocalExecutor);
        builder
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_header_list_size(MAX_HEAD_BYTES)
            .max_send_buf_size(MAX_BUFFER_BYTES);
        let (sender, connection) = builder.handshake(io).await.or(Err(HANDSHAKE_FAILED))?;
        spawn_local(connection);
        if !self.is_retired.get() && preamble.is_empty() {
            self.shared.replace(Some(sender.clone()));
        }
        Ok(sender)
    }

    /// Opens a connection, and ejects the instance if that fails.
    pub(crate) async fn connect(
        &self,
        alpn: &[u8],
        preamble: &[u8],
        limit: Duration,
    ) -> Result<Stream, Cause> {
        let dialled = timeout(limit, self.instance.dial(alpn, preamble)).await;
        self.instance.record(dialled.unwrap_or_else(|elapsed| Err(elapsed.into())))
    }
}
