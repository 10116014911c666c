//! `/v1/event/stream`: state changes as newline-delimited JSON, one line per Raft index.

use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use serde_json::{Value, json};
use stead_model::Allocation;
use stead_model::acl::rules::VariableCapability;
use stead_model::acl::{Capability, Level, Right};
use stead_state::watch::Subscription;
use stead_state::{EventBatch, Object, StateEvent};

use super::view;
use crate::context::Context;
use crate::error::HttpError;
use crate::middleware::reauth::Standing;
use crate::query::Query;
use crate::response::Answer;

/// Idle time after which an empty object is sent as a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(30);
const ALIVE: &[u8] = b"{}\n";

/// One open event stream.
struct Subscriber {
    subscription: Subscription,
    /// Requested topic and key pairs. `*` matches all.
    topics: Vec<(String, String)>,
    query: Query,
    standing: Standing,
    /// Whether the initial heartbeat has been sent.
    greeted: bool,
}

/// Returns the permission needed to subscribe to a topic. As in Nomad, unlisted topics require a
/// management token.
fn right<'a>(topic: &str, namespace: &'a str) -> Right<'a> {
    let any: &[Capability] = match topic {
        "Job" | "Allocation" | "Evaluation" | "Deployment" | "Service" => &[Capability::ReadJob],
        "HostVolume" => &[Capability::HostVolumeRead],
        "CSIVolume" => &[Capability::CsiReadVolume],
        "Node" | "CSIPlugin" => return Right::Node(Level::Read),
        // Each event is also checked for the `list` capability on its variable.
        "Variable" => return Right::SomeVariable,
        "Operator" => return Right::Operator(Level::Read),
        _ => return Right::Management,
    };
    if namespace == "*" { Right::Somewhere(any) } else { Right::In(namespace, any) }
}

/// `GET /v1/event/stream`.
pub(crate) fn stream(cx: &Context, query: &Query) -> Answer {
    let index = match query.given("index") {
        None => 0,
        Some(text) => text.parse().map_err(|_| {
            HttpError::bad_request(format!(
                "Unable to parse index: strconv.Atoi: parsing \"{text}\": invalid syntax"
            ))
        })?,
    };
    let topics = topics(query)?;
    let kind = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-cache")];
    if !topics.iter().all(|(topic, _)| query.allows(right(topic, query.namespace()))) {
        // As in Nomad, a caller that lacks permission for any topic gets an empty stream and no
        // error.
        return Ok((kind, Body::empty()).into_response());
    }
    let subscriber = Subscriber {
        topics,
        standing: Standing::of(cx, query),
        subscription: cx.watch()?.subscribe(Some(index)),
        query: query.clone(),
        greeted: false,
    };
    let lines = futures::stream::unfold(subscriber, |mut subscriber| async move {
        let line = subscriber.next().await?;
        Some((Ok::<_, std::convert::Infallible>(line), subscriber))
    });
    Ok((kind, Body::from_stream(lines)).into_response())
}

/// Parses the `Topic[:Key]` parameters. Without any, all topics match.
fn topics(query: &Query) -> Result<Vec<(String, String)>, HttpError> {
    let topic = |text: &str| match text.split(':').collect::<Vec<_>>().as_slice() {
        [topic] => Ok(((*topic).to_owned(), "*".to_owned())),
        [topic, key] => Ok(((*topic).to_owned(), (*key).to_owned())),
        _ => Err(HttpError::bad_request(format!(
            "Invalid topic query: error parsing topics: Invalid key value pair for topic, topic: {text}"
        ))),
    };
    let topics: Vec<_> = query.all("topic").map(topic).collect::<Result<_, _>>()?;
    let all = || vec![("*".to_owned(), "*".to_owned())];
    Ok(if topics.is_empty() { all() } else { topics })
}

/// Serializes an event. Allocations include the legacy fields that older clients read.
fn shown(event: &StateEvent) -> Value {
    let mut shown = view::value(&event.to_model());
    if let Object::Alloc(alloc) = &event.object {
        let alloc = Allocation { job: None, ..Allocation::clone(alloc) };
        shown["Payload"]["Allocation"] = view::alloc_view(&alloc);
    }
    shown
}

impl Subscriber {
    /// Returns the next line. Returns `None` if the subscriber lagged, the server is stopping or
    /// the token's ACL changed; the client may reconnect.
    async fn next(&mut self) -> Option<Bytes> {
        if !std::mem::replace(&mut self.greeted, true) {
            return Some(Bytes::from_static(ALIVE));
        }
        let silence = tokio::time::sleep(HEARTBEAT);
        tokio::pin!(silence);
        loop {
            tokio::select! {
                biased;
                // Cancel-safe.
                batch = self.subscription.next() => {
                    if let Some(line) = self.line(&*batch.ok()?) {
                        return self.standing.lasts().await.then_some(line);
                    }
                }
                () = &mut silence => return Some(Bytes::from_static(ALIVE)),
            }
        }
    }

    fn line(&self, batch: &EventBatch) -> Option<Bytes> {
        let wanted = batch.events.iter().filter(|event| self.wants(event));
        let events: Vec<Value> = wanted.map(shown).collect();
        let line = json!({ "Index": batch.index, "Events": events });
        (!events.is_empty()).then(|| Bytes::from(format!("{line}\n")))
    }

    fn wants(&self, event: &StateEvent) -> bool {
        let is_meant = |(topic, key): &(String, String)| {
            (topic == "*" || topic == event.topic())
                && (key == "*" || key == event.key() || event.filter_keys().contains(key))
        };
        if let Object::Variable(variable) = &event.object {
            let listed = Right::Variable(&variable.metadata.key, VariableCapability::List);
            if !self.query.allows(listed) {
                return false;
            }
        }
        let namespace = event.namespace();
        (namespace.is_empty() || self.query.wants_namespace(namespace))
            && self.topics.iter().any(is_meant)
    }
}
