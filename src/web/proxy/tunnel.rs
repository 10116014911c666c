//! Copies bytes between a client and an instance, for WebSocket connections and TCP routes.
//!
//! A tunnel has no idle timeout. TCP keepalives find a peer that has vanished.

use std::cell::RefCell;
use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};

use crate::observe::Exchange;
use crate::stream::Stream;

/// A buffer starts small, and doubles whenever a read fills it.
const MIN_BUFFER_BYTES: usize = 2 << 10;
const MAX_BUFFER_BYTES: usize = 64 << 10;
/// Time for the client to close after the instance has.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_mins(1);

/// Runs until both sides have closed or one fails. `early` was already read from the client.
pub(crate) async fn run(
    client: Stream,
    early: &[u8],
    instance: impl AsyncRead + AsyncWrite,
    exchange: &mut Exchange,
) {
    let exchange = RefCell::new(exchange);
    let (from_client, to_client) = split(client);
    let (from_instance, to_instance) = split(instance);
    let mut upload =
        pin!(copy(early.chain(from_client), to_instance, |n| exchange.borrow_mut().received(n)));
    let mut download = pin!(copy(from_instance, to_client, |n| exchange.borrow_mut().sent(n)));
    // Either side may reset the connection, which needs no handling.
    tokio::select! {
        result = &mut upload => match result {
            Err(Failed::Read) => {}
            // An instance that has stopped reading may still have sent something.
            Ok(()) | Err(Failed::Write) => download.await.unwrap_or_default(),
        },
        result = &mut download => if result.is_ok() {
            tokio::time::timeout(HALF_CLOSE_TIMEOUT, upload).await.ok();
        },
    }
}

enum Failed {
    Read,
    Write,
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut count: impl FnMut(u64),
) -> Result<(), Failed> {
    let mut buffer = Vec::with_capacity(MIN_BUFFER_BYTES);
    let failed = |_: io::Error| Failed::Write;
    loop {
        let read = from.read_buf(&mut buffer).await.map_err(|_| Failed::Read)?;
        if read == 0 {
            return to.shutdown().await.map_err(failed);
        }
        to.write_all(&buffer).await.map_err(failed)?;
        to.flush().await.map_err(failed)?;
        count(read as u64);
        buffer.clear();
        if read == buffer.capacity() && read < MAX_BUFFER_BYTES {
            buffer.reserve_exact(read * 2);
        }
    }
}
