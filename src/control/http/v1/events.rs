//! `/v1/event/stream`: state changes as newline-delimited JSON, one line per Raft index.

use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use serde_json::{Value, json};
use stead_model::Allocation;
use stead_model::acl::rules::VariableCapability;
use stead_model::acl::{Capability, Level, Permission};
use stead_state::watch::Subscription;
use stead_state::{EventBatch, Object, StateEvent};

use super::{redaction, view};
use crate::context::Context;
use crate::error::HttpError;
use crate::middleware::reauth::StreamAuth;
use crate::query::Query;
use crate::response::HandlerResult;

/// Idle time after which an empty object is sent as a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);
const HEARTBEAT_LINE: &[u8] = b"{}\n";

/// One open event stream.
struct Subscriber {
    subscription: Subscription,
    /// Requested topic and key pairs. `*` matches all.
    topics: Vec<(String, String)>,
    query: Query,
    auth: StreamAuth,
    /// Whether the initial heartbeat has been sent.
    started: bool,
}

/// Returns the permission needed to subscribe to a topic. As in Nomad, unlisted topics require a
/// management token.
fn topic_permission<'a>(topic: &str, namespace: &'a str) -> Permission<'a> {
    let any: &[Capability] = match topic {
        "Job" | "Allocation" | "Evaluation" | "Deployment" | "Service" => &[Capability::ReadJob],
        "HostVolume" => &[Capability::HostVolumeRead],
        "CSIVolume" => &[Capability::CsiReadVolume],
        "Node" | "CSIPlugin" => return Permission::Node(Level::Read),
        // Each event is also checked for the `list` capability on its variable.
        "Variable" => return Permission::SomeVariable,
        "Operator" => return Permission::Operator(Level::Read),
        _ => return Permission::Management,
    };
    if namespace == "*" { Permission::Somewhere(any) } else { Permission::In(namespace, any) }
}

/// `GET /v1/event/stream`.
pub(crate) fn stream(cx: &Context, query: &Query) -> HandlerResult {
    let index = match query.non_empty("index") {
        None => 0,
        Some(text) => text.parse().map_err(|_| {
            HttpError::bad_request(format!(
                "Unable to parse index: strconv.Atoi: parsing \"{text}\": invalid syntax"
            ))
        })?,
    };
    let topics = topics(query)?;
    let kind = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-cache")];
    if !topics.iter().all(|(topic, _)| query.allows(topic_permission(topic, query.namespace()))) {
        // As in Nomad, a caller that lacks permission for any topic gets an empty stream and no
        // error.
        return Ok((kind, Body::empty()).into_response());
    }
    let subscriber = Subscriber {
        topics,
        auth: StreamAuth::new(cx, query),
        subscription: cx.watch()?.subscribe(Some(index)),
        query: query.clone(),
        started: false,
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
fn event_view(query: &Query, event: &StateEvent) -> Value {
    let mut event_view = view::value(&event.to_model());
    if let Object::Alloc(alloc) = &event.object {
        let alloc = Allocation { job: None, ..Allocation::clone(alloc) };
        event_view["Payload"]["Allocation"] = view::alloc_view(&alloc);
    } else if let Object::Service(service) = &event.object {
        let service = redaction::service(query, (**service).clone());
        event_view["Payload"]["Service"] = view::value(&service);
    } else if let Object::Job(job) = &event.object
        && redaction::applies(query, job)
    {
        event_view["Payload"]["Job"] = view::value(&redaction::job(query, job));
    }
    event_view
}

impl Subscriber {
    /// Returns the next line. Returns `None` if the subscriber lagged, the server is stopping or
    /// the token's ACL changed; the client may reconnect.
    async fn next(&mut self) -> Option<Bytes> {
        if !std::mem::replace(&mut self.started, true) {
            return Some(Bytes::from_static(HEARTBEAT_LINE));
        }
        let idle = tokio::time::sleep(HEARTBEAT_INTERVAL);
        tokio::pin!(idle);
        loop {
            tokio::select! {
                biased;
                // Cancel-safe.
                batch = self.subscription.next() => {
                    if let Some(line) = self.line(&*batch.ok()?) {
                        return self.auth.is_valid().await.then_some(line);
                    }
                }
                () = &mut idle => return Some(Bytes::from_static(HEARTBEAT_LINE)),
            }
        }
    }

    fn line(&self, batch: &EventBatch) -> Option<Bytes> {
        let matching = batch.events.iter().filter(|event| self.matches(event));
        let events: Vec<Value> = matching.map(|it| event_view(&self.query, it)).collect();
        let line = json!({ "Index": batch.index, "Events": events });
        (!events.is_empty()).then(|| Bytes::from(format!("{line}\n")))
    }

    fn matches(&self, event: &StateEvent) -> bool {
        let is_selected = |(topic, key): &(String, String)| {
            (topic == "*" || topic == event.topic())
                && (key == "*" || key == event.key() || event.filter_keys().contains(key))
        };
        if let Object::Variable(variable) = &event.object {
            let listed = Permission::Variable(&variable.metadata.key, VariableCapability::List);
            if !self.query.allows(listed) {
                return false;
            }
        }
        let namespace = event.namespace();
        let is_visible = if matches!(event.topic(), "HostVolume" | "CSIVolume") {
            self.query.selects_namespace(namespace)
                && self.query.allows(topic_permission(event.topic(), namespace))
        } else {
            namespace.is_empty() || self.query.includes_namespace(namespace)
        };
        is_visible && self.topics.iter().any(is_selected)
    }
}
