//! Relays one pass from the source's worker to the destination's.

use std::time::Duration;

use futures::TryStreamExt as _;
use serde_json::Value;
use stead_feature::calls::read_json;
use stead_feature::fail;
use stead_http::Body;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_transfer::message::{Control, Message};
use tokio::sync::mpsc;
use tokio_util::io::StreamReader;

use super::remote::Remote;
use crate::feature::Live;
use crate::feature::protocol::read_message;

/// Time for which a pass may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);
/// Batches that the leader buffers, so that both connections are busy.
const QUEUED_BATCHES: usize = 2;

/// Runs a pass, and returns the number of bytes that it has sent.
pub(crate) async fn pass(
    source: Remote<'_>,
    target: Remote<'_>,
    is_final: bool,
    live: &Live,
) -> NodeApiResult<u64> {
    let stalled = |_| fail(ErrorKind::Unavailable, "the copy has made no progress for 10 minutes");
    let (batches, mut queued) = mpsc::channel::<Vec<u8>>(QUEUED_BATCHES);
    let read = async move {
        let route = format!("pass?id={}&final={is_final}", source.move_id);
        let body = source.send(&route, Body::empty()).await?;
        let mut reader = StreamReader::new(body.into_data_stream().map_err(std::io::Error::other));
        loop {
            let message = tokio::time::timeout(STALL_TIMEOUT, read_message(&mut reader)).await;
            let lost =
                |error| fail(ErrorKind::Unavailable, format!("lost the connection: {error}"));
            match message.map_err(stalled)?.map_err(lost)? {
                // The writer reports its own failure.
                Message::Records(records) => drop(batches.send(records).await),
                Message::Control(Control::Progress(done)) => live.update(|it| it.done_bytes = done),
                Message::Control(Control::Sent(bytes)) => return Ok(bytes),
                Message::Control(Control::Failed(text)) => {
                    return Err(fail(ErrorKind::Internal, text));
                }
                Message::Control(_) => return Err(fail(ErrorKind::Internal, "unexpected message")),
            }
        }
    };
    let write = async move {
        let route = format!("write?id={}", target.move_id);
        while let Some(records) = queued.recv().await {
            let sent =
                tokio::time::timeout(STALL_TIMEOUT, target.send(&route, records.into())).await;
            read_json::<Value>(sent.map_err(stalled)??).await?;
        }
        Ok(())
    };
    tokio::try_join!(source.watched(read), target.watched(write)).map(|(bytes, ())| bytes)
}
