//! Serves this program to new hosts, which reach the route through the RPC port.
//!
//! A new host cannot verify the server's certificate yet. It verifies the program's checksum
//! instead, and presents a ticket that grants nothing but the download.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::{StreamExt as _, TryStreamExt as _};
use sha2::{Digest as _, Sha256};
use stead_feature::{fail, now};
use stead_http::feature_api::FeatureResponse;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::error::ErrorKind;
use stead_sys::ids;
use stead_sys::tasks::blocking;
use stead_view::JoinBinary;
use tokio_util::io::ReaderStream;

use super::Joining;

/// Stays the running version after the installed file was replaced.
const PROGRAM: &str = "/proc/self/exe";
/// Equals the default lifetime of a join token.
const TICKET_SECS: i64 = 3600;
const MAX_TICKETS: usize = 256;
const DOWNLOADS_PER_TICKET: u32 = 100;
const CHUNK_BYTES: usize = 256 * 1024;

/// The expiry and the remaining downloads of each ticket.
#[derive(Default)]
pub(super) struct Tickets(Mutex<HashMap<String, (i64, u32)>>);

impl Tickets {
    fn valid(&self) -> MutexGuard<'_, HashMap<String, (i64, u32)>> {
        let (mut all, now) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), now());
        all.retain(|_, (expiry, remaining)| *expiry > now && *remaining > 0);
        all
    }
}

fn unreadable(error: &std::io::Error) -> NodeApiError {
    fail(ErrorKind::Internal, format!("failed to read the program: {error}"))
}

pub(super) async fn offer(joining: &Joining) -> NodeApiResult<JoinBinary> {
    let hashed = blocking(|| {
        let mut hash = Sha256::new();
        std::io::copy(&mut std::fs::File::open(PROGRAM)?, &mut hash)?;
        Ok(format!("{:x}", hash.finalize()))
    });
    let checksum = hashed.await.map_err(|error| unreadable(&error))?;
    let (ticket, mut all) = (ids::uuid(), joining.tickets.valid());
    if all.len() >= MAX_TICKETS {
        return Err(fail(ErrorKind::Busy, "too many join commands; hint: reuse an earlier one"));
    }
    let path = format!("/binary/{ticket}");
    all.insert(ticket, (now() + TICKET_SECS, DOWNLOADS_PER_TICKET));
    Ok(JoinBinary { path, checksum, architecture: std::env::consts::ARCH.to_owned() })
}

pub(super) async fn send(joining: &Joining, ticket: &str) -> NodeApiResult<FeatureResponse> {
    let used = joining.tickets.valid().get_mut(ticket).map(|(_, remaining)| *remaining -= 1);
    used.ok_or_else(|| fail(ErrorKind::NotFound, "the download has expired"))?;
    let file = tokio::fs::File::open(PROGRAM).await.map_err(|error| unreadable(&error))?;
    let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES).map_err(|error| unreadable(&error));
    Ok(FeatureResponse::Stream("application/octet-stream", chunks.boxed()))
}
