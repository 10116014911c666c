//! ◇ What servers say to a node that lets them ask it: that it is welcome, or that another machine which is alive has its
//! identity. Then one is a copy of the other, and only the first may speak for the node.

use std::time::Duration;

use stead_sys::error::Kind;
use tokio::sync::watch;

use crate::cluster::RpcError;

/// How long a node waits for the first word before it speaks: the server may be away, or older.
const FIRST: Duration = Duration::from_secs(1);

/// The last word of any server. Clones are the same.
#[derive(Debug, Clone)]
pub(crate) struct Welcome(watch::Sender<Option<Result<(), String>>>);

impl Welcome {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(None))
    }

    /// A server takes this node, or says why another has its identity. Returns whether that is new.
    pub(in crate::cluster) fn hear(&self, word: Result<(), String>) -> bool {
        self.0.send_if_modified(|last| last.replace(word.clone()) != Some(word))
    }

    /// Whether this node may speak for itself.
    pub(in crate::cluster) async fn check(&self) -> Result<(), RpcError> {
        let mut words = self.0.subscribe();
        let first = words.wait_for(Option::is_some);
        let word = tokio::time::timeout(FIRST, first).await.ok().and_then(Result::ok);
        let word = word.and_then(|word| word.clone());
        word.unwrap_or(Ok(())).map_err(|reason| RpcError::new(Kind::Conflict, reason))
    }
}
