//! The leader's part of one pass.

use std::time::{Duration, Instant};

use serde_json::Value;
use stead_feature::calls::{self, within};
use stead_http::Body;
use stead_http::node_api::NodeApiResult;
use stead_model::NodeId;
use stead_sys::clock;
use stead_transfer::message::Frame;
use stead_transfer::passes;
use stead_transfer::standby::{Reply, Summary};
use stead_update::feature::StoredImage;

use super::Peer;
use super::protocol::{Call, Roots, StandbyCopy, Standing};
use super::roots::Root;
use crate::feature::conflict;
use crate::feature::journal::Item;
use crate::feature::leader::images::Build;
use crate::feature::node::internal;
use crate::feature::node::worker::unexpected;
use crate::feature::protocol::{Action, read_payload};

/// Timeout of the transfer of one batch.
const BATCH_TIMEOUT: Duration = Duration::from_mins(2);
/// A scan that takes less leaves few changes for the pause.
const SHORT_SCAN: Duration = Duration::from_secs(1);

/// The request for a pass.
pub(crate) struct Pass<'a> {
    pub source: &'a NodeId,
    pub standby: &'a NodeId,
    /// The standby rejects an epoch below the highest that it has seen.
    pub epoch: u64,
    /// Those of a move's plan, without snapshots.
    pub items: &'a [Item],
    /// The pass fails if a task has another image at its end.
    pub builds: &'a [Build],
    /// Stored atomically with the copy.
    pub label: Value,
    /// Called before and after the instant of the copy. An error keeps the previous copy.
    pub check: &'a (dyn Fn() -> NodeApiResult<()> + Sync),
}

/// The result of a pass.
#[derive(Debug)]
pub(crate) struct Passed {
    pub copy: StandbyCopy,
    /// The copy has every write before this instant.
    pub instant: Instant,
    pub sent_bytes: u64,
    /// Time for which tasks were frozen.
    pub pause: Duration,
}

pub(super) async fn run(
    source: Peer<'_>,
    standby: Peer<'_>,
    pass: &Pass<'_>,
) -> NodeApiResult<Passed> {
    (pass.check)()?;
    let mut relay = Relay { from: source, to: standby, batches: 0, bytes: 0 };
    let initial: Roots = source.call(Call::Identify { items: pass.items.to_vec() }).await?;
    relay.connect(pass, initial.clone()).await?;
    let mut sent = Vec::new();
    let (instant, summary, pause) = loop {
        (pass.check)()?;
        let (instant, before) = (clock::monotonic(), relay.bytes);
        source.call::<()>(Call::Scan).await?;
        let summary = relay.drain().await?;
        if summary.is_idle {
            break (instant, summary, Duration::ZERO);
        }
        sent.push(relay.bytes - before);
        let may_be_idle = summary.is_settled && sent.len() == 1;
        if may_be_idle || (instant.elapsed() > SHORT_SCAN && passes::needs_another(&sent)) {
            continue;
        }
        (pass.check)()?;
        let instant = clock::monotonic();
        let pause: Duration = source.call(Call::Cut).await?;
        (pass.check)()?;
        break (instant, relay.drain().await?, pause);
    };
    if let Some(reason) = summary.conflict {
        return Err(conflict(reason));
    }
    let roots: Roots = source.call(Call::Confirm).await?;
    if !roots.values().map(Root::generation).eq(initial.values().map(Root::generation)) {
        return Err(conflict("a volume was replaced during the pass"));
    }
    Box::pin(check_builds(source, pass.builds)).await?;
    (pass.check)()?;
    let copy = StandbyCopy {
        epoch: pass.epoch,
        source: pass.source.clone(),
        items: pass.items.to_vec(),
        label: pass.label.clone(),
        bytes: summary.bytes,
        images: pass.builds.iter().map(|it| (it.tag.clone(), it.id)).collect(),
    };
    standby.call::<()>(Call::Commit { batches: relay.batches, copy: copy.clone(), roots }).await?;
    let passed = Passed { copy, instant, sent_bytes: relay.bytes, pause };
    tracing::debug!(
        set = source.remote.move_id,
        bytes = passed.copy.bytes,
        sent_bytes = passed.sent_bytes,
        pause = ?passed.pause,
        "standby copy was committed"
    );
    Ok(passed)
}

/// A restarted task can get another build without a new version of its job.
async fn check_builds(source: Peer<'_>, builds: &[Build]) -> NodeApiResult<()> {
    for Build { tag, id, query } in builds {
        let now: StoredImage = source.remote.call(Action::Image(query.clone())).await?;
        if now.id != Some(id.to_string()) {
            let text = format!("the image {} changed during the pass", tag.reference);
            return Err(conflict(text));
        }
    }
    Ok(())
}

/// Forwards the batches of one worker to the other.
struct Relay<'a> {
    from: Peer<'a>,
    to: Peer<'a>,
    /// The number of the next batch.
    batches: u64,
    bytes: u64,
}

impl Relay<'_> {
    /// Returns once the source's worker is idle, and has a model of the standby's data.
    async fn connect(&mut self, pass: &Pass<'_>, roots: Roots) -> NodeApiResult<()> {
        let (source, standby, items) = (self.from, self.to, pass.items.to_vec());
        let standing: Standing =
            standby.call(Call::Begin { epoch: pass.epoch, items: items.clone(), roots }).await?;
        let batches = standing.position.as_ref().map_or(0, |it| it.batches);
        if source.call::<bool>(Call::Open { items, standing }).await? {
            self.batches = batches;
            return self.drain().await.map(drop);
        }
        let sizes = source.call(Call::Follow).await?;
        standby.call::<()>(Call::List { sizes }).await?;
        let mut listing = Relay { from: standby, to: source, batches: 0, bytes: 0 };
        listing.drain().await.map(drop)
    }

    /// Forwards the batches of the running command. Reads one batch ahead.
    async fn drain(&mut self) -> NodeApiResult<Summary> {
        let mut next = self.from.read(self.batches).await?;
        loop {
            let records = match next {
                Frame::Records(records) => records,
                Frame::Control(Reply::Done(summary)) => return Ok(summary),
                Frame::Control(_) => return Err(unexpected()),
            };
            self.bytes += records.len() as u64;
            let write = self.to.exchange(format!("&write={}", self.batches), records.into());
            self.batches += 1;
            next = tokio::try_join!(self.from.read(self.batches), write)?.0;
        }
    }
}

impl Peer<'_> {
    async fn read(self, batch: u64) -> NodeApiResult<Frame<Reply>> {
        loop {
            let bytes = self.exchange(format!("&read={batch}"), Body::empty()).await?;
            if !bytes.is_empty() {
                let (header, payload) = read_payload(&mut &bytes[..]).await.map_err(internal)?;
                return header.frame(payload).map_err(internal);
            }
        }
    }

    async fn exchange(self, query: String, body: Body) -> NodeApiResult<bytes::Bytes> {
        let request = async { calls::read(self.send(&query, body).await?).await };
        let late = "the copy has made no progress for 2 minutes";
        let limited = async { within(BATCH_TIMEOUT, late, request).await? };
        Box::pin(self.remote.watched(limited)).await
    }
}
