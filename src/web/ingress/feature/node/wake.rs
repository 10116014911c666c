//! Serves the proxy's calls about instances that may sleep.

use std::io;
use std::time::Duration;

use futures::StreamExt as _;
use stead_client::sleep::State;
use stead_http::node_api::NodeApiResult;
use stead_model::NodeId;
use stead_routes::wake::{Action, Call, MAX_MESSAGE_BYTES, Reply, WAKE_SOCKET};
use stead_sys::error::ErrorKind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use super::login::listen_when;
use crate::feature::Ingress;

/// Calls in progress. Further ones wait in the socket's backlog.
const MAX_CALLS: usize = 1024;
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Listens from the first table with such an instance. Drop the future to stop.
pub(super) async fn serve(ingress: &Ingress) {
    let dir = ingress.proxy.log_dir();
    // Without a leader no table arrives, but the proxy of the previous agent still calls.
    if dir.join(WAKE_SOCKET).exists() && ingress.proxy.exists() {
        ingress.has_sleepers.cancel();
    }
    let listener = listen_when(ingress.has_sleepers.clone(), dir, WAKE_SOCKET).await;
    let mut calls = futures::stream::FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if calls.len() < MAX_CALLS => match accepted {
                Ok((stream, _)) => calls.push(respond(ingress, stream)),
                Err(_) => sleep(ACCEPT_RETRY_INTERVAL).await,
            },
            // The proxy retries a call that gets no reply.
            Some(_) = calls.next() => {}
            else => return,
        }
    }
}

async fn respond(ingress: &Ingress, mut stream: UnixStream) -> io::Result<()> {
    let (mut json, mut limited) = (Vec::new(), (&mut stream).take(MAX_MESSAGE_BYTES));
    timeout(READ_TIMEOUT, limited.read_to_end(&mut json)).await??;
    let call: Call = stead_sys::json::from_slice(&json)?;
    let reply = match Box::pin(execute(ingress, &call)).await {
        Ok(reply) => reply,
        Err(error) if error.kind == ErrorKind::Conflict => Reply::Failed,
        Err(error) if error.kind == ErrorKind::NotFound => Reply::Gone,
        Err(_) => Reply::Unreachable,
    };
    stream.write_all(&serde_json::to_vec(&reply)?).await
}

async fn execute(ingress: &Ingress, call: &Call) -> NodeApiResult<Reply> {
    let node = NodeId::new(call.node.as_str());
    if call.action != Action::Wake {
        match ingress.sleep_state(&node, &call.alloc).await? {
            State::Awake if call.action == Action::Renew => {}
            State::Awake => return Ok(Reply::Awake),
            State::Sleeping => return Ok(Reply::Sleeping),
            State::Waking => return Ok(Reply::Waking),
            State::Stopped => return Ok(Reply::Stopped),
            State::Failed => return Ok(Reply::Failed),
        }
    }
    ingress.wake(&node, &call.alloc).await.map(Reply::Lease)
}
