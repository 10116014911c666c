//! Pool of connections to other servers. Implements the Raft transport.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use stead_raft::{RpcKind, Transport, TransportError};
use stead_sys::clock;
use stead_sys::error::Kind;
use stead_sys::tasks::Tasks;
use tokio::sync::watch;

use super::connection::{Line, within};
use crate::cluster::pki::tls::Tls;
use crate::cluster::{RpcError, whole};

/// Result of a dial, or `None` while it is in progress.
type Dialled = watch::Receiver<Option<Result<Line, RpcError>>>;

/// Connections to other servers, by address. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Peers {
    tls: Tls,
    tasks: Tasks,
    /// Never held across an await.
    lines: Arc<Mutex<HashMap<String, Dialled>>>,
    /// Last self-reported address of each server, by ID. Never held across an await.
    seen: Arc<Mutex<HashMap<u64, String>>>,
    /// Stall state of each address. Never held across an await.
    silent: Arc<Mutex<HashMap<String, Silence>>>,
}

/// Time without a Raft response after which the connections to a server count as dead.
const CUT: Duration = Duration::from_secs(1);

/// Detects dead connections to a server. TCP backs off exponentially during a partition and stays
/// slow after it heals, so dialing again is faster.
#[derive(Debug, Clone, Copy, Default)]
struct Silence {
    /// Start of the first unanswered call. Reset by any response.
    since: Option<Instant>,
    /// Connections established up to this time are discarded.
    cut: Option<Instant>,
}

impl Silence {
    /// Records an unanswered call, given when it started and when its connection was established.
    fn unheard(&mut self, (begun, made): (Instant, Instant), now: Instant) {
        let since = (*self.since.get_or_insert(begun)).max(made);
        if now.saturating_duration_since(since) >= CUT {
            self.cut = self.cut.max(Some(since));
        }
    }

    fn is_cut(&self, made: Instant) -> bool {
        self.cut.is_some_and(|cut| made <= cut)
    }
}

impl Peers {
    pub(crate) fn new(tls: Tls, tasks: Tasks) -> Self {
        Self { tls, tasks, lines: Arc::default(), seen: Arc::default(), silent: Arc::default() }
    }

    /// Returns a pool with separate connections, so that Raft traffic does not queue behind API
    /// responses.
    pub(crate) fn apart(&self) -> Self {
        Self { lines: Arc::default(), ..self.clone() }
    }

    /// Records a server's self-reported address.
    pub(in crate::cluster) fn note(&self, id: u64, address: &str) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.insert(id, address.to_owned());
    }

    /// Drops an unreachable self-reported address. The one in the Raft membership may be newer.
    fn forget(&self, id: u64, address: &str) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.get(&id).is_some_and(|known| known == address) {
            seen.remove(&id);
        }
    }

    fn seen(&self, id: u64) -> Option<String> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).get(&id).cloned()
    }

    /// Returns a connection to the server at `address`.
    pub(in crate::cluster) async fn line(&self, address: &str) -> Result<Line, RpcError> {
        let mut dialled = self.dialled(address);
        let done = dialled.wait_for(Option::is_some).await;
        let line = done.ok().and_then(|line| line.clone());
        line.unwrap_or_else(|| Err(RpcError::away("this agent is shutting down")))
    }

    /// Records whether a Raft call received a response.
    fn note_answer(&self, address: &str, (begun, line): (Instant, &Line), is_heard: bool) {
        let mut silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        if is_heard {
            if let Some(silence) = silent.get_mut(address) {
                silence.since = None;
            }
        } else {
            let silence = silent.entry(address.to_owned()).or_default();
            silence.unheard((begun, line.made()), clock::monotonic());
        }
    }

    fn is_cut(&self, address: &str, line: &Line) -> bool {
        let silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        silent.get(address).is_some_and(|silence| silence.is_cut(line.made()))
    }

    /// Returns the existing connection or the dial in progress. The dial runs in its own task: a
    /// call may time out long before a distant server connects, and cancelling the dial with it
    /// would starve all calls.
    fn dialled(&self, address: &str) -> Dialled {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(dialled) = lines.get(address) {
            let is_over = match &*dialled.borrow() {
                None => dialled.has_changed().is_err(),
                Some(Ok(line)) => line.is_closed() || self.is_cut(address, line),
                Some(Err(_)) => true,
            };
            if !is_over {
                return dialled.clone();
            }
        }
        let (tell, dialled) = watch::channel(None);
        lines.insert(address.to_owned(), dialled.clone());
        let (peers, address, stop) = (self.clone(), address.to_owned(), self.tasks.stop_token());
        self.tasks.spawn("dial", async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                // Cancelled only on shutdown.
                line = Line::dial(&address, &peers.tls, &peers.tasks) => {
                    tell.send_replace(Some(line));
                }
            }
        });
        dialled
    }
}

impl Transport for Peers {
    fn call(
        &self,
        target: u64,
        address: &str,
        kind: RpcKind,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let address = self.seen(target).unwrap_or_else(|| address.to_owned());
        let peers = self.clone();
        async move {
            let path = format!("/raft/{}", kind.as_str());
            let begun = clock::monotonic();
            let line = within(&format!("server at {address}"), timeout, peers.line(&address)).await;
            let called = match line.flatten() {
                Ok(line) => {
                    let left = timeout.saturating_sub(begun.elapsed());
                    let called = line.send(&path, whole(body), left).await;
                    let is_heard =
                        !matches!(&called, Err(error) if error.kind == Kind::Unavailable);
                    peers.note_answer(&address, (begun, &line), is_heard);
                    called
                }
                Err(error) => Err(error),
            };
            let reason = match called {
                Ok(answer) => return Ok(answer),
                Err(RpcError { kind: Kind::Unavailable, reason }) => reason,
                Err(RpcError { reason, .. }) => {
                    return Err(TransportError::Refused { target, address, reason });
                }
            };
            peers.forget(target, &address);
            Err(TransportError::Unreachable { target, address, reason })
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_cut_when_nothing_is_answered_for_long() {
        let begin = clock::monotonic();
        let at = |ms| begin + Duration::from_millis(ms);
        let mut silence = Silence::default();
        for late in [100, 200, 900] {
            silence.unheard((at(late), at(0)), at(late + 100));
            assert!(!silence.is_cut(at(0)), "{late}");
        }
        silence.unheard((at(1000), at(0)), at(1100));
        assert!(silence.is_cut(at(0)) && !silence.is_cut(at(1101)));
        // The next connection gets the full timeout, regardless of calls on the old one.
        silence.unheard((at(1200), at(1101)), at(1300));
        silence.unheard((at(50), at(0)), at(2000));
        assert!(!silence.is_cut(at(1101)));
        silence.since = None;
        silence.unheard((at(9000), at(1101)), at(9100));
        assert!(!silence.is_cut(at(1101)), "an idle or responsive connection is not stalled");
    }
}
