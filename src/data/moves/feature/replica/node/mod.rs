//! A node's part of standby copies. The requests of one set run one at a time, and each to its end.

mod demote;
mod manifest;
mod promote;
mod source;
mod standby;
mod worker;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use serde_json::{Value, json};
use stead_client::ClientEndpoint;
use stead_feature::{decode, fail};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::error::ErrorKind;
use stead_sys::text::excerpt;

use self::worker::Worker;
use super::protocol::{Call, Roots};
use crate::feature::journal::Item;
use crate::feature::{Moves, conflict};

const MAX_ID_BYTES: usize = 64;

type Slot = Arc<tokio::sync::Mutex<Session>>;

/// The state in memory, by ID of the set. Never held across an await.
#[derive(Default)]
pub(crate) struct Slots(Mutex<BTreeMap<String, Slot>>);

stead_sys::redacted_debug!(Slots);

impl Slots {
    /// Returns the slots that are in use.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Slot>> {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|_, slot| {
            Arc::strong_count(slot) > 1 || !slot.try_lock().is_ok_and(|it| it.ticket.is_empty())
        });
        slots
    }
}

/// The node's side of the latest pass.
#[derive(Default)]
struct Session {
    ticket: String,
    is_standby: bool,
    items: Vec<Item>,
    /// For each item, its path on the source or the directory of its copy on the standby.
    paths: Vec<PathBuf>,
    /// On the source, the roots at the instant of the standby's copy.
    copied: Roots,
    /// The source's worker outlasts the pass. The standby has one only during a transaction.
    worker: Option<Worker>,
    /// The stream of the worker. The source sets it once it has the whole listing.
    stream: Option<String>,
}

impl Session {
    fn worker(&mut self) -> NodeApiResult<&mut Worker> {
        self.worker.as_mut().ok_or_else(superseded)
    }

    async fn stop(&mut self) {
        self.stream = None;
        if let Some(worker) = self.worker.take() {
            worker.kill().await;
        }
    }

    /// Begins a pass, and keeps the worker if it has the same role and paths.
    async fn enter(
        &mut self,
        ticket: &str,
        is_standby: bool,
        items: Vec<Item>,
        paths: Vec<PathBuf>,
    ) {
        let is_same = is_standby == self.is_standby && paths == self.paths;
        self.is_standby = is_standby;
        if !is_same || !self.worker.as_mut().is_some_and(Worker::is_alive) {
            self.stop().await;
        }
        (self.ticket, self.items, self.paths) = (ticket.to_owned(), items, paths);
    }

    async fn end(&mut self) {
        self.stop().await;
        *self = Self::default();
    }
}

/// The context of one request.
#[derive(Clone, Copy)]
struct Local<'a> {
    cx: &'a Moves,
    client: &'a ClientEndpoint,
    set: &'a str,
    ticket: &'a str,
}

enum Request {
    Call(Call),
    Read(u64),
    Write(u64, Bytes),
}

fn superseded() -> NodeApiError {
    conflict("the pass was interrupted by a restart or by another request")
}

/// Serves a request of the leader.
pub(crate) async fn serve(
    cx: &Arc<Moves>,
    http: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let (set, ticket) = (http.param("set").to_owned(), http.param("ticket").to_owned());
    let is_plain = set.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if !is_plain || !(1..=MAX_ID_BYTES).contains(&set.len()) {
        let set = excerpt(&set);
        let text = format!("invalid set `{set}`: expected 1 to {MAX_ID_BYTES} of `A-Za-z0-9_-`");
        return Err(fail(ErrorKind::Invalid, text));
    }
    let request = match (http.param("read").parse(), http.param("write").parse()) {
        (Ok(batch), _) => Request::Read(batch),
        (_, Ok(batch)) => Request::Write(batch, http.body.clone()),
        _ => Request::Call(decode(http.body)?),
    };
    let owned = Arc::clone(cx);
    let work = async move {
        let local = Local { cx: &owned, client: owned.node()?, set: &set, ticket: &ticket };
        let slot = Arc::clone(owned.replicas.lock().entry(set.clone()).or_default());
        let mut session = slot.lock().await;
        let response = local.run(&mut session, request).await;
        if response.is_err() && session.worker.as_mut().is_some_and(|it| !it.is_alive()) {
            session.stop().await;
        }
        response
    };
    cx.tasks.persist("standby request", work.boxed()).await
}

impl Local<'_> {
    async fn run(self, session: &mut Session, request: Request) -> NodeApiResult<FeatureResponse> {
        let value = match request {
            Request::Call(call) => Box::pin(self.call(session, call)).await?,
            _ if !self.owns(session) => return Err(superseded()),
            Request::Read(batch) => {
                let message = session.worker()?.read(batch).await?;
                let body = futures::stream::iter([Ok(message)]).boxed();
                return Ok(FeatureResponse::Stream("application/octet-stream", body));
            }
            Request::Write(batch, records) => {
                if session.is_standby && session.worker.is_none() {
                    self.continue_stream(session).await?;
                }
                json!(session.worker()?.write(batch, &records).await?)
            }
        };
        Ok(FeatureResponse::Json(value))
    }

    fn owns(self, session: &Session) -> bool {
        !self.ticket.is_empty() && session.ticket == self.ticket
    }

    async fn call(self, session: &mut Session, call: Call) -> NodeApiResult<Value> {
        let is_source = self.owns(session) && !session.is_standby;
        let is_standby = self.owns(session) && session.is_standby;
        Ok(match call {
            Call::Identify { items } => json!(self.identify(&items).await?),
            Call::Open { items, standing } => json!(self.open(session, items, standing).await?),
            Call::Follow if is_source => json!(source::follow(session).await?),
            Call::Scan if is_source => json!(self.scan(session).await?),
            Call::Cut if is_source => json!(self.cut(session).await?),
            Call::Confirm if is_source => json!(self.confirm(session).await?),
            Call::Begin { epoch, items, roots } => {
                json!(self.begin(session, epoch, items, &roots).await?)
            }
            Call::List { sizes } if is_standby => json!(self.list(session, sizes).await?),
            Call::Commit { batches, copy, roots } if is_standby => {
                json!(self.commit(session, batches, copy, roots).await?)
            }
            Call::Demote(request) => json!(self.demote(session, request).await?),
            Call::Describe => json!(self.describe().await?),
            Call::CheckPromotion => json!(self.check_promotion().await?),
            Call::Promote { operation } => json!(self.promote(session, operation).await?),
            Call::Discard { keep } => json!(self.discard(session, keep).await?),
            _ => return Err(superseded()),
        })
    }
}
