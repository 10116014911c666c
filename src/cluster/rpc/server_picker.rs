//! Chooses the server to call. A client-only agent uses any known server, and a server uses the
//! leader.

use std::future::pending;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::FuturesUnordered;
use stead_http::middleware::forward::NO_LEADER;
use stead_raft::{Leadership, RaftHandle};
use stead_sys::clock;
use stead_sys::error::Kind;
use stead_sys::tasks::Tasks;
use tokio::sync::Mutex;

use super::connection::Line;
use super::peers::Peers;
use super::server_addresses::ServerAddresses;
use crate::cluster::RpcError;
use crate::cluster::pki::tls::Tls;

/// Delay before also dialing the next server. A host that is powered off sends no reset.
const BESIDE: Duration = Duration::from_millis(300);

/// Strategy for choosing a server.
#[derive(Debug)]
pub(crate) enum Way {
    /// The first known server that responds.
    Any(AnyServer),
    /// The current leader.
    Leader(Leader),
}

impl Way {
    /// Returns a connection to the chosen server.
    pub(in crate::cluster) async fn line(&self) -> Result<Line, RpcError> {
        match self {
            Self::Any(any) => any.line().await,
            Self::Leader(leader) => {
                let line = leader.line().await?;
                // This server is the leader but cannot serve the call: it was just elected, or has
                // lost its quorum.
                line.ok_or_else(|| RpcError::away(leader.raft.quorum()))
            }
        }
    }

    /// Records the server addresses and ACL mode from a heartbeat response.
    pub(in crate::cluster) fn learn(&self, servers: Vec<String>, has_acl: bool) {
        match self {
            Self::Any(any) => {
                any.servers.note_acl(has_acl);
                any.servers.learn(servers);
            }
            // A server has the Raft membership.
            Self::Leader(_) => {}
        }
    }

    /// Discards a connection after a failed call, so that the next call tries another server.
    pub(in crate::cluster) async fn leave(&self, line: &Line) {
        if let Self::Any(any) = self {
            any.leave(line).await;
        }
    }

    /// Completes on the next leadership change of any kind.
    pub(in crate::cluster) fn moved(&self) -> BoxFuture<'static, ()> {
        match self {
            Self::Any(_) => pending().boxed(),
            Self::Leader(leader) => {
                let mut leadership = leader.raft.leadership();
                leadership.mark_unchanged();
                async move {
                    if leadership.changed().await.is_err() {
                        pending::<()>().await;
                    }
                }
                .boxed()
            }
        }
    }

    /// Completes when a different server is known to be the leader.
    pub(in crate::cluster) fn replaced(&self) -> BoxFuture<'static, ()> {
        let Self::Leader(leader) = self else { return pending().boxed() };
        let (mut leadership, own) = (leader.raft.leadership(), leader.raft.id());
        let who = move |leadership: &Leadership| match leadership {
            Leadership::Leader { .. } => Some(own),
            Leadership::Follower { leader } => leader.as_ref().map(|leader| leader.id),
        };
        let before = who(&leadership.borrow());
        async move {
            let is_new = |now: &Leadership| who(now).is_some_and(|now| Some(now) != before);
            if leadership.wait_for(is_new).await.is_err() {
                pending::<()>().await;
            }
        }
        .boxed()
    }
}

/// Connects a server to the current leader. Cheap to clone; clones share connections.
#[derive(Debug, Clone)]
pub(crate) struct Leader {
    raft: RaftHandle,
    lines: Peers,
}

impl Leader {
    /// `peers` must be separate from Raft's pool, so that Raft traffic does not queue behind API
    /// responses.
    pub(crate) fn new(raft: RaftHandle, lines: Peers) -> Self {
        Self { raft, lines }
    }

    /// Returns a connection to the leader, or `None` if this server is the leader.
    pub(in crate::cluster) async fn line(&self) -> Result<Option<Line>, RpcError> {
        let mut leadership = self.raft.leadership();
        loop {
            let now = leadership.borrow_and_update().clone();
            let leader = match now {
                Leadership::Leader { .. } => return Ok(None),
                Leadership::Follower { leader: Some(leader) } => leader,
                Leadership::Follower { leader: None } => {
                    return Err(RpcError::new(Kind::Unavailable, NO_LEADER));
                }
            };
            tokio::select! {
                biased;
                line = self.lines.line(&leader.member.address) => return line.map(Some),
                // Dialing a partitioned leader can take longer than electing a new one.
                Ok(()) = leadership.changed() => {}
            }
        }
    }
}

/// Connects to the first server that responds.
#[derive(Debug)]
pub(crate) struct AnyServer {
    servers: ServerAddresses,
    tls: Tls,
    tasks: Tasks,
    /// Held while dialing, so that concurrent callers share one dial.
    current: Mutex<Current>,
}

/// The server in use.
#[derive(Debug, Default)]
struct Current {
    /// Position in the address list. Without a connection, the next server to dial.
    place: usize,
    line: Option<Line>,
}

impl AnyServer {
    pub(crate) fn new(servers: ServerAddresses, tls: Tls, tasks: Tasks) -> Self {
        Self { servers, tls, tasks, current: Mutex::default() }
    }

    async fn line(&self) -> Result<Line, RpcError> {
        let mut current = self.current.lock().await;
        if let Some(line) = current.line.as_ref().filter(|line| !line.is_closed()) {
            return Ok(line.clone());
        }
        let began = clock::monotonic();
        let dialled = self.dial(current.place).await;
        self.servers.outage.note(began, dialled.as_ref().err());
        let (place, line) = dialled?;
        *current = Current { place, line: Some(line.clone()) };
        Ok(line)
    }

    /// Dials the servers with staggered starts, beginning at position `first`. Returns the first
    /// connection and its position.
    async fn dial(&self, first: usize) -> Result<(usize, Line), RpcError> {
        let mut failures: Vec<RpcError> = Vec::new();
        let addresses = self.servers.all();
        let mut places = (0..addresses.len()).map(|turn| (first + turn) % addresses.len());
        let dial = |place: usize| {
            let dialled = Line::dial(&addresses[place], &self.tls, &self.tasks);
            dialled.map(move |line| (place, line))
        };
        let mut dialled: FuturesUnordered<_> = places.next().map(dial).into_iter().collect();
        loop {
            let answered = tokio::select! {
                biased;
                answered = dialled.next() => answered,
                () = tokio::time::sleep(BESIDE), if places.len() > 0 => {
                    dialled.extend(places.next().map(dial));
                    continue;
                }
            };
            match answered {
                Some((place, Ok(line))) => return Ok((place, line)),
                Some((_, Err(error))) => {
                    failures.push(error);
                    dialled.extend(places.next().map(dial));
                }
                None => break,
            }
        }
        let kind = failures.first().map_or(Kind::Unavailable, |first| first.kind);
        let kind = if failures.iter().all(|e| e.kind == kind) { kind } else { Kind::Unavailable };
        let reasons: Vec<_> = failures.into_iter().map(|error| error.reason).collect();
        Err(RpcError::new(kind, reasons.join("; ")))
    }

    /// Discards `conn` only if it is still current. A late failure must not close a newer
    /// connection.
    async fn leave(&self, line: &Line) {
        let mut current = self.current.lock().await;
        if current.line.as_ref().is_some_and(|used| used.is(line)) {
            *current = Current { place: current.place + 1, line: None };
        }
    }
}
