//! ◇ Requests that another agent answers.
//!
//! ```text
//! whoever asks ──▶ any agent ──▶ a server ──▶ the leader ──▶ the node
//! ```
//!
//! A request goes from left to right only, past stations that it does not need, so none goes in a circle. How it is
//! carried is the agent's affair ([`Others`]).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Method, Request, Response, header};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use stead_model::{Node, Timestamp};
use stead_state::Watch;
use stead_sys::clock;

use super::auth;
use super::forward_target::Subject;
use super::reauth::Standing;
use crate::context::Context;
use crate::error::HttpError;
use crate::node_api::NodeApiError;

/// How long a request waits while the servers choose a leader, which takes up to two seconds. Nomad: as `rpc_hold_timeout`.
pub const HOLD: Duration = Duration::from_secs(5);
/// How soon it is tried again.
const AGAIN: Duration = Duration::from_millis(50);
/// How long other servers are asked after one that has none and waits for none: it may be cut off from two that go on.
const ELSEWHERE: Duration = Duration::from_millis(500);
/// Nomad: clients look for these words.
pub const NO_LEADER: &str = "No cluster leader";

/// What an agent is to a request; it is passed on to later ones only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Station {
    /// The agent that somebody asked.
    #[default]
    First,
    /// A server that another agent asked.
    Server,
    /// The leader, which another server asked.
    Leader,
    /// The node that the request is about.
    Node,
}

/// Who is to answer.
#[derive(Debug, Clone)]
pub enum Whom {
    /// The servers: of a server its leader, of any other agent one of them.
    Servers,
    /// A node.
    Node(Arc<Node>),
}

/// Why a request was not answered.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Unanswered {
    /// For people.
    pub text: String,
    /// Whether it was on its way: what it asked for may have been done all the same.
    pub was_sent: bool,
    /// Whether a leader, or any server, has been waited for as long as is of use.
    pub is_lost: bool,
}

impl Unanswered {
    /// That it never was on its way.
    pub fn unsent(text: impl Into<String>) -> Self {
        Self { text: text.into(), was_sent: false, is_lost: false }
    }
}

/// How it goes when servers are to vote, or not any more. For people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grown {
    /// What is waited for.
    Waits(String),
    /// Who votes now.
    Done(String),
}

/// Other agents.
pub trait Others: fmt::Debug + Send + Sync {
    /// Passes a request on and gives the answer as it comes. Dropping either ends it there too.
    fn ask(
        &self,
        whom: Whom,
        request: Request<Body>,
    ) -> BoxFuture<'_, Result<Response<Body>, Unanswered>>;

    /// Changes how many servers vote, and tells how it goes until it is done. Of the leader.
    fn grow(&self, to: usize) -> BoxStream<'static, Result<Grown, NodeApiError>>;

    /// A token with which agents join until then, and the address where they do. Of a server.
    fn token(&self, is_server: bool, until: Timestamp) -> Result<(String, String), NodeApiError>;

    /// Whether the servers want to know who asks, as they said last.
    fn have_acl(&self) -> bool {
        false
    }

    /// Where the servers are looked for now. Of a node that is none.
    fn servers(&self) -> Option<Vec<String>> {
        None
    }

    /// What is wrong with another server, as this one found. Of the leader.
    fn trouble(&self, _server: &str) -> Option<String> {
        None
    }

    /// Ends this agent, whose server is a cluster of its own when it starts again. Of a server that has no leader.
    fn recover(&self) -> Result<(), NodeApiError>;
    /// Looks for a cluster at these addresses. Of a server that belongs to none.
    fn join(&self, addresses: Vec<String>) -> Result<(), NodeApiError>;
    /// Finds the servers at these addresses from now on. Of a node that is none.
    fn turn_to(&self, addresses: Vec<String>) -> Result<(), NodeApiError>;
}

/// Whether a request may be made again when its answer was lost.
pub fn changes_nothing<T>(request: &Request<T>) -> bool {
    *request.method() == Method::GET && !request.headers().contains_key(header::UPGRADE)
}

/// Who has to answer; nobody else when this agent can.
pub(crate) fn whom<T>(cx: &Context, request: &Request<T>, subject: &Subject) -> Option<Whom> {
    let station = request.extensions().get::<Station>().copied().unwrap_or_default();
    let own = cx.local.as_ref();
    let state = || cx.watch.as_ref().map(Watch::state);
    let node = match subject {
        Subject::Agent => return None,
        Subject::StaleState if cx.server.is_some() => return None,
        Subject::Servers if cx.server.is_some() && !cx.facts.contact().is_leader_known => {
            return None;
        }
        Subject::Servers | Subject::StaleState | Subject::State => None,
        Subject::Node(id) => Some(id.clone()),
        Subject::Alloc(id) if own.is_some_and(|own| own.has(id)) => return None,
        Subject::Alloc(id) => state().and_then(|s| s.alloc(id).map(|alloc| alloc.node_id.clone())),
    };
    if own.zip(node.as_ref()).is_some_and(|(own, id)| own.is(id)) {
        return None;
    }
    let known = node.and_then(|id| state()?.node(&id).cloned());
    let (whom, may) = match (known, &cx.server) {
        (Some(node), _) => (Whom::Node(node), station < Station::Node),
        _ if cx.others.is_none() => return None,
        (None, None) => (Whom::Servers, station < Station::Server),
        (None, Some(server)) => (Whom::Servers, station < Station::Leader && !server.is_followed()),
    };
    may.then_some(whom)
}

/// Passes a request on, once.
pub(crate) async fn ask(
    cx: &Context,
    whom: Whom,
    request: Request<Body>,
) -> Result<Response<Body>, Unanswered> {
    match (&cx.others, whom) {
        (Some(others), whom) => others.ask(whom, request).await,
        (None, Whom::Node(node)) => {
            let id = node.id.short();
            Err(Unanswered::unsent(format!("No path to node {id}: this agent speaks to no other")))
        }
        (None, Whom::Servers) => Err(Unanswered::unsent(NO_LEADER)),
    }
}

/// The answer of another agent; none when this one is to answer. While the servers choose a leader it is waited for,
/// but not long.
pub(crate) async fn elsewhere(
    cx: &Context,
    request: &Request<Bytes>,
    subject: &Subject,
) -> Result<Option<Response<Body>>, HttpError> {
    let station = request.extensions().get::<Station>();
    let mut deadline = clock::monotonic() + HOLD;
    loop {
        let (whom, asked) = (whom(cx, request, subject), clock::monotonic());
        if whom.is_none() && knows_best(cx, subject).await {
            return Ok(None);
        }
        let is_node = matches!(whom, Some(Whom::Node(_)));
        let mut passed = request.clone().map(Body::from);
        if is_node {
            // The node takes it for done; the servers look themselves.
            let query = auth::admit(cx, request, request.body()).await?;
            if !auth::is_late(request, &query) {
                passed.extensions_mut().insert(Standing::of(cx, &query).lasting());
            }
        }
        let is_lost = cx.server.as_ref().filter(|server| !is_node && server.raft().is_lost());
        let answered = match whom {
            Some(_) if let Some(server) = is_lost => {
                let text = format!("{NO_LEADER}: {}", server.raft().quorum());
                Err(Unanswered { is_lost: true, ..Unanswered::unsent(text) })
            }
            Some(whom) => ask(cx, whom, passed).await,
            // It led a moment ago, and is about to learn who does now.
            None => Err(Unanswered::unsent(NO_LEADER)),
        };
        let error = match answered {
            Ok(response) => return Ok(Some(response)),
            Err(error) => error,
        };
        let now = clock::monotonic();
        if error.is_lost {
            deadline = deadline.min(now + ELSEWHERE);
        }
        if error.was_sent && now - asked > HOLD {
            // So long it waited for news, not for a leader.
            deadline = now + HOLD;
        }
        let may_again = !is_node
            && is_lost.is_none()
            && station.is_none_or(|station| *station < Station::Leader)
            && (!error.was_sent || changes_nothing(request));
        if !may_again || now > deadline {
            return Err(if station.is_some() && !is_node && !error.was_sent {
                HttpError::misdirected(error.text, error.is_lost)
            } else {
                HttpError::unanswered(error)
            });
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Whether the state here is the newest, where that matters. What is told to be so must not have been changed by a leader that
/// this server has not heard of.
async fn knows_best(cx: &Context, subject: &Subject) -> bool {
    match &cx.server {
        Some(server) if cx.others.is_some() && *subject == Subject::State => {
            server.raft().is_newest().await
        }
        Some(_) | None => true,
    }
}
