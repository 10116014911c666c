//! Runs an HTTP/3 connection. Its requests go to the same handler as those of HTTP/1 and HTTP/2.

pub(crate) mod frames;
mod request;
mod transport;
mod upload;

use std::rc::Rc;

use bytes::Bytes;
use h3::error::Code;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use transport::Transport;

use super::exchange::Connection;
use crate::limits::{LINGER_TIMEOUT, MAX_HEAD_BYTES, MAX_STREAMS};

/// Requests on one connection. h3 and quinn keep a few bytes for each stream that was reset.
const MAX_REQUESTS: usize = 10_000;

/// Serves a connection whose handshake is complete.
pub(super) async fn serve(connection: Rc<Connection>, quic: quinn::Connection) {
    requests(&connection, &quic).await;
    quic.close(transport::code(Code::H3_NO_ERROR), b"");
    // quinn's task sends that before a draining process exits.
    tokio::task::yield_now().await;
}

async fn requests(connection: &Rc<Connection>, quic: &quinn::Connection) -> Option<()> {
    let (worker, transport) = (&connection.worker, Transport::new(quic.clone()));
    let (newest, limits) = (Rc::clone(&transport.newest), worker.limits.get());
    let mut builder = h3::server::builder();
    builder.max_field_section_size(MAX_HEAD_BYTES.into()).send_grease(false);
    let mut served = timeout(limits.head, builder.build::<_, Bytes>(transport)).await.ok()?.ok()?;
    // `refused_from` is the number of the first request that GOAWAY has excluded.
    let (mut open, mut count, mut refused_from) = (JoinSet::new(), 0_usize, None::<usize>);
    loop {
        let idle = if refused_from.is_some() { LINGER_TIMEOUT } else { limits.keep_alive };
        let is_ending = tokio::select! {
            biased;
            Some(_) = open.join_next() => false,
            accepted = served.accept() => {
                let Some((resolver, mut stream)) = accepted.ok()?.zip(newest.take()) else { break };
                // Only the handshake proves an address, so a client that has moved must reconnect.
                let has_moved = quic.remote_address().ip().to_canonical() != connection.peer.address.ip();
                if has_moved || refused_from.is_some_and(|first| count >= first) {
                    stream.abort(Code::H3_REQUEST_REJECTED);
                } else {
                    open.spawn_local(request::serve(Rc::clone(connection), quic.clone(), resolver, stream));
                }
                count += 1;
                has_moved || count >= MAX_REQUESTS
            }
            () = worker.closed_or_draining(connection.listener), if refused_from.is_none() => true,
            () = sleep(idle), if open.is_empty() => if refused_from.is_some() { break } else { true },
        };
        if is_ending && refused_from.is_none() {
            // The requests that are already on their way complete.
            let more = MAX_STREAMS as usize;
            refused_from = Some(count.checked_sub(1).map_or(0, |last| last + more));
            timeout(limits.client_idle, served.shutdown(more)).await.ok()?.ok()?;
        }
    }
    while open.join_next().await.is_some() {}
    Some(())
}
