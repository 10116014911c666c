//! The CLI's end of an `ssh://` address. All connections of a process to one host are HTTP/2 streams
//! in one SSH session, which runs [`crate::relay`].

use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use http::{Method, Request, Uri};
use http_body_util::Empty;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::upgrade::Upgraded;
use hyper_util::rt::{TokioExecutor, TokioIo};
use stead_sys::tasks::{CancellationToken, TaskSet};

use crate::relay::{CONNECTION_WINDOW_BYTES, READY, STREAM_WINDOW_BYTES, VERB};
use crate::ssh::Session;
use crate::{Destination, RemoteError};

type Sender = SendRequest<Empty<Bytes>>;
/// Survives a caller's timeout. A failure is kept, so that retries never lock the account.
type Login = Shared<BoxFuture<'static, Result<Sender, Arc<RemoteError>>>>;

static LOGINS: Mutex<BTreeMap<Destination, Login>> = Mutex::new(BTreeMap::new());

/// Opens a connection to the agent on `destination`. Logs in first, or again after a disconnection.
pub async fn connect(destination: &Destination) -> Result<TokioIo<Upgraded>, Arc<RemoteError>> {
    let mut sender = login(destination).await?;
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.method_mut() = Method::CONNECT;
    *request.uri_mut() = Uri::from_static("agent:4646");
    let response = sender.send_request(request).await.map_err(|_| RemoteError::Disconnected)?;
    if !response.status().is_success() {
        let source = io::ErrorKind::ConnectionRefused.into();
        return Err(Arc::new(RemoteError::Io { action: "connect to the host's agent", source }));
    }
    let stream = hyper::upgrade::on(response).await.map_err(|_| RemoteError::Disconnected)?;
    Ok(TokioIo::new(stream))
}

fn login(destination: &Destination) -> Login {
    let mut logins = LOGINS.lock().unwrap_or_else(PoisonError::into_inner);
    logins.retain(|_, login| !matches!(login.peek(), Some(Ok(sender)) if sender.is_closed()));
    let start = || open(destination.clone()).map(|it| it.map_err(Arc::new)).boxed().shared();
    logins.entry(destination.clone()).or_insert_with(start).clone()
}

async fn open(destination: Destination) -> Result<Sender, RemoteError> {
    let stream = start_relay(&destination).await?;
    let stream = stream
        .set_nonblocking(true)
        .and_then(|()| tokio::net::UnixStream::from_std(stream))
        .map_err(RemoteError::io("run ssh"))?;
    let (sender, connection) = Builder::new(TokioExecutor::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .handshake::<_, Empty<Bytes>>(TokioIo::new(stream))
        .await
        .map_err(|_| RemoteError::Disconnected)?;
    TaskSet::new("ssh", &CancellationToken::new()).spawn("connection", async move {
        drop(connection.await);
    });
    Ok(sender)
}

async fn start_relay(destination: &Destination) -> Result<UnixStream, RemoteError> {
    let script = format!(
        "stead {VERB} 2>/dev/null || echo \"found $(stead version 2>/dev/null || echo none)\""
    );
    let mut session = Session::start(destination, &script).map_err(RemoteError::io("run ssh"))?;
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // The runtime would wait for a blocking task when the command exits.
    let thread = std::thread::Builder::new().spawn(move || {
        let greeting = session.read_until(&[READY], RemoteError::NoRelay);
        let Session { stream, mut process } = session;
        drop(sender.send(greeting.map(|_| stream)));
        drop(process.wait());
    });
    thread.map_err(RemoteError::io("run ssh"))?;
    receiver.await.map_err(|_| RemoteError::Disconnected)?
}
