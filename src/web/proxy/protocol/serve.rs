//! Runs an HTTP/1 or HTTP/2 connection, with its timeouts and its graceful shutdown.

use std::cell::{Cell, RefCell};
use std::pin::{Pin, pin};
use std::rc::Rc;

use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::server::conn;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Sleep, timeout};

use super::batch::Batched;
use super::exchange::{Connection, Upgrade, handle, receive};
use super::headers::Peer;
use super::lenient::{Http1, Http2, Lenient};
use crate::activity::{Activity, Phase, Upload};
use crate::client_auth::Session;
use crate::connection::Origin;
use crate::limits::{
    CONNECTION_WINDOW_BYTES, LINGER_TIMEOUT, MAX_BUFFER_BYTES, MAX_HEAD_BYTES, MAX_LINGER_BYTES,
    MAX_STREAMS, STREAM_WINDOW_BYTES,
};
use crate::server::worker::Worker;
use crate::stream::{Stream, Watched};
use crate::tunnel;

/// Number of timers that an HTTP/2 connection keeps for its next streams.
const MAX_SPARE_TIMERS: usize = 8;

fn connection(worker: Rc<Worker>, stream: &Stream, origin: Origin) -> Rc<Connection> {
    let mut peer = Peer::new(origin.peer, matches!(stream, Stream::Tls(_)));
    (peer.local, peer.had_tls) = (origin.local, origin.had_tls);
    peer.session =
        worker.view().router.entry(origin.listener).and_then(|it| Session::of(stream, it));
    Rc::new(Connection { worker, listener: origin.listener, peer, upgrade: Cell::new(None) })
}

/// Serves HTTP/3.
pub(crate) async fn http3(worker: Rc<Worker>, quic: quinn::Connection, origin: Origin) {
    let mut peer = Peer::new(origin.peer, true);
    peer.local = origin.local;
    let connection =
        Connection { worker, listener: origin.listener, peer, upgrade: Cell::new(None) };
    super::http3::serve(Rc::new(connection), quic).await;
}

/// Serves HTTP/1.0 and HTTP/1.1.
pub(crate) async fn http1(worker: Rc<Worker>, stream: Stream, origin: Origin) {
    let connection = connection(worker, &stream, origin);
    let (worker, activity) = (&connection.worker, Rc::new(Activity::new(Phase::Head)));
    let service = service_fn(|request| {
        handle(Rc::clone(&connection), Rc::clone(&activity), receive(request, &activity))
    });
    let io =
        TokioIo::new(Lenient::<_, Http1>::new(Watched { stream, activity: Rc::clone(&activity) }));
    let mut served = conn::http1::Builder::new()
        .header_read_timeout(None)
        .max_header_size(MAX_HEAD_BYTES as usize)
        .max_buf_size(MAX_BUFFER_BYTES)
        .serve_connection(io, service);
    let mut stalled = pin!(activity.stalled(&worker.limits));
    let (mut closed, mut is_closing) = (pin!(worker.closed(origin.listener)), false);
    let last_response = loop {
        tokio::select! {
            biased;
            // hyper has already answered a malformed request.
            _ = &mut served => break None,
            () = &mut stalled => break timeout_status(&activity),
            () = &mut closed, if !is_closing => is_closing = true,
        }
        Pin::new(&mut served).graceful_shutdown();
    };
    let conn::http1::Parts { io, read_buf, .. } = served.into_parts();
    let (Watched { stream, .. }, unread) = io.into_inner().into_parts();
    match connection.upgrade.take() {
        Some(upgrade) => {
            Box::pin(switch(stream, [read_buf.to_vec(), unread].concat(), *upgrade)).await;
        }
        None => drop(timeout(LINGER_TIMEOUT, Box::pin(close(stream, last_response))).await),
    }
}

/// Returns the response to a timeout, if the client is waiting for one.
fn timeout_status(activity: &Activity) -> Option<StatusCode> {
    match activity.phase() {
        Phase::Forwarding if activity.upload() == Upload::Ready => {
            Some(StatusCode::GATEWAY_TIMEOUT)
        }
        Phase::Head | Phase::Forwarding => Some(StatusCode::REQUEST_TIMEOUT),
        Phase::Idle | Phase::Receiving | Phase::Sending | Phase::Multiplexing => None,
    }
}

async fn close(mut stream: Stream, status: Option<StatusCode>) -> std::io::Result<u64> {
    if let Some(status) = status {
        let head = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        stream.write_all(head.as_bytes()).await?;
    }
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(MAX_LINGER_BYTES), &mut tokio::io::sink()).await
}

async fn switch(client: Stream, early: Vec<u8>, upgrade: Upgrade) {
    let Upgrade { instance, mut exchange, mut body } = upgrade;
    let Ok(instance) = instance.await else { return };
    tokio::select! {
        () = tunnel::run(client, &early, TokioIo::new(instance), &mut exchange) => {}
        // The body has no data. A middleware makes it fail to close the tunnel.
        Some(Err(_)) = body.frame() => {}
    }
}

/// Runs each stream of an HTTP/2 connection as a task with its own timeout.
#[derive(Clone)]
struct Streams(Rc<StreamState>);

struct StreamState {
    worker: Rc<Worker>,
    connection: Activity,
    open: Cell<u32>,
    /// hyper calls the service and then the executor, and this joins the two.
    newest: Cell<Option<Rc<Activity>>>,
    /// The running timers of finished streams, which cost less than new ones.
    timers: RefCell<Vec<Pin<Box<Sleep>>>>,
}

/// Counts a stream as open.
struct OpenStream(Rc<StreamState>);

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.open.update(|open| open - 1);
        if self.0.open.get() == 0 {
            self.0.connection.enter(Phase::Idle);
        }
    }
}

impl<F: Future<Output = ()> + 'static> hyper::rt::Executor<F> for Streams {
    fn execute(&self, future: F) {
        let state = &self.0;
        if state.open.replace(state.open.get() + 1) == 0 {
            state.connection.enter(Phase::Multiplexing);
        }
        let open = OpenStream(Rc::clone(state));
        let activity = state.newest.take();
        let activity = activity.unwrap_or_else(|| Rc::new(Activity::new(Phase::Multiplexing)));
        let timer = state.timers.borrow_mut().pop();
        let mut timer = timer.unwrap_or_else(|| Box::pin(activity.timer(&state.worker.limits)));
        tokio::task::spawn_local(async move {
            // Dropping the future resets the stream.
            tokio::select! {
                biased;
                () = future => {}
                () = activity.stalled_by(timer.as_mut(), &open.0.worker.limits) => {}
            }
            let mut timers = open.0.timers.borrow_mut();
            if timers.len() < MAX_SPARE_TIMERS {
                timers.push(timer);
            }
            drop(timers);
            drop(open);
        });
    }
}

/// Serves HTTP/2.
pub(crate) async fn http2(worker: Rc<Worker>, stream: Stream, origin: Origin) {
    let connection = connection(Rc::clone(&worker), &stream, origin);
    let state = Rc::new(StreamState {
        worker,
        connection: Activity::new(Phase::Idle),
        open: Cell::new(0),
        newest: Cell::new(None),
        timers: RefCell::default(),
    });
    let service = service_fn(|request| {
        let activity = Rc::new(Activity::new(Phase::Forwarding));
        state.newest.set(Some(Rc::clone(&activity)));
        let request = receive(request, &activity);
        // The future is large, and would otherwise be copied several times.
        Box::pin(handle(Rc::clone(&connection), activity, request))
    });
    let batched = Batched::new(stream);
    let served = conn::http2::Builder::new(Streams(Rc::clone(&state)))
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(MAX_HEAD_BYTES)
        .max_send_buf_size(MAX_BUFFER_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .serve_connection(TokioIo::new(Lenient::<_, Http2>::new(batched.clone())), service);
    let (mut served, worker) = (Box::pin(served), &state.worker);
    let is_idle = tokio::select! {
        biased;
        () = batched.drive(&mut served) => return,
        () = state.connection.stalled(&worker.limits) => true,
        () = worker.closed_or_draining(origin.listener) => false,
    };
    // GOAWAY lets the requests that are already on their way complete.
    served.as_mut().graceful_shutdown();
    if is_idle && timeout(LINGER_TIMEOUT, batched.drive(&mut served)).await.is_ok() {
        return;
    }
    tokio::select! {
        biased;
        () = batched.drive(served) => {}
        () = state.connection.stalled(&worker.limits) => {}
    }
}
