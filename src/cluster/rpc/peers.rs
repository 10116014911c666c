//! ◇ Other servers, as raft calls them.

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

/// What came of dialling; nothing while it goes on.
type Dialled = watch::Receiver<Option<Result<Line, RpcError>>>;

/// Lines to other servers, by address. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Peers {
    tls: Tls,
    tasks: Tasks,
    /// Locked for moments only.
    lines: Arc<Mutex<HashMap<String, Dialled>>>,
    /// Where servers said last that they are, by id. Locked for moments only.
    seen: Arc<Mutex<HashMap<u64, String>>>,
    /// Which addresses do not answer raft. Locked for moments only.
    silent: Arc<Mutex<HashMap<String, Silence>>>,
}

/// How long calls to a server have no answer until its connections count as cut.
const CUT: Duration = Duration::from_secs(1);

/// Whether the connections to a server are cut. On one that was, the kernel repeats itself ever more seldom, and for as long again when
/// the network is back: it is better dialled anew.
#[derive(Debug, Clone, Copy, Default)]
struct Silence {
    /// When the first call began that has no answer; none when a later one had.
    since: Option<Instant>,
    /// Connections made until then are not used any more.
    cut: Option<Instant>,
}

impl Silence {
    /// A call that `begun` on a connection of `made` has no answer `now`.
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

    /// The same servers over lines of their own: what raft says must not wait behind what people read.
    pub(crate) fn apart(&self) -> Self {
        Self { lines: Arc::default(), ..self.clone() }
    }

    /// A server said where it is.
    pub(in crate::cluster) fn note(&self, id: u64, address: &str) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.insert(id, address.to_owned());
    }

    /// It is not there any more, or not yet: what the cluster agreed on may be newer.
    fn forget(&self, id: u64, address: &str) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.get(&id).is_some_and(|known| known == address) {
            seen.remove(&id);
        }
    }

    fn seen(&self, id: u64) -> Option<String> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).get(&id).cloned()
    }

    /// The way to the server at `address`.
    pub(in crate::cluster) async fn line(&self, address: &str) -> Result<Line, RpcError> {
        let mut dialled = self.dialled(address);
        let done = dialled.wait_for(Option::is_some).await;
        let line = done.ok().and_then(|line| line.clone());
        line.unwrap_or_else(|| Err(RpcError::away("this agent stops")))
    }

    /// Notes whether a call of raft that began at `begun` was answered.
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

    /// The line that is there, or one that is being made. A call may be given up long before a far server is
    /// reached, and must not take the attempt with it: then no call would ever get through.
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
                // Dropped by the stop only.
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
        // The next one has as long, and what another call waits for says nothing of it.
        silence.unheard((at(1200), at(1101)), at(1300));
        silence.unheard((at(50), at(0)), at(2000));
        assert!(!silence.is_cut(at(1101)));
        silence.since = None;
        silence.unheard((at(9000), at(1101)), at(9100));
        assert!(!silence.is_cut(at(1101)), "it was idle, or was answered");
    }
}
