//! Stores the last feed, so that a node that boots without a leader can serve its routes. The
//! file is encrypted, because it has the keys of the certificates.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use sha2::{Digest as _, Sha256};
use stead_model::{Node, NodeId};
use stead_server::secrets::NodeKey;
use stead_sys::tasks::blocking;
use tokio::sync::Notify;

use crate::feature::feed::Feed;

const FILE: &str = "catalog";

pub(super) struct Saved {
    dir: PathBuf,
    node: NodeId,
    key: NodeKey,
    /// The feed that is written next. Never held across an await.
    pending: Mutex<Option<Feed>>,
    changed: Notify,
}

impl Saved {
    pub(super) fn new(dir: PathBuf, node: &Node) -> Self {
        let (key, node) = (NodeKey::of(node), node.id.clone());
        Self { dir, node, key, pending: Mutex::default(), changed: Notify::new() }
    }

    /// Queues `feed` for [`Self::write_changes`], so that a slow disk delays no table.
    pub(super) fn put(&self, feed: &Feed) {
        let lasting = feed.lasting(&self.node);
        *self.pending.lock().unwrap_or_else(PoisonError::into_inner) = Some(lasting);
        self.changed.notify_one();
    }

    #[expect(clippy::infinite_loop, reason = "the caller cancels it")]
    pub(super) async fn write_changes(&self) {
        let mut written = None;
        loop {
            self.changed.notified().await;
            let pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner).take();
            let Some(feed) = pending else { continue };
            let json = serde_json::to_vec(&feed).unwrap_or_default();
            let digest = Some(Sha256::digest(&json));
            if digest == written {
                continue;
            }
            let result = if feed.is_empty() {
                remove(&self.dir)
            } else {
                let (dir, text) = (self.dir.clone(), self.key.encrypt(FILE, json));
                // An outdated table could lack a login, so it must not stay.
                blocking(move || write(&dir, &text).inspect_err(|_| drop(remove(&dir)))).await
            };
            written = digest.filter(|_| result.is_ok());
            if let Err(error) = result {
                tracing::warn!(%error, "ingress: failed to store the routes for the next boot");
            }
        }
    }

    pub(super) async fn read(&self) -> Option<Feed> {
        let path = self.dir.join(FILE);
        let text = blocking(move || fs::read_to_string(path)).await.ok()?;
        let json = self.key.decrypt(FILE, &text);
        let feed = json.and_then(|json| stead_sys::json::from_slice(&json).ok());
        if feed.is_none() {
            tracing::warn!("ingress: the stored routes are unreadable; waiting for a leader");
            self.put(&Feed::default());
        }
        feed
    }
}

fn write(dir: &Path, text: &str) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    stead_sys::fs::write_atomic(&dir.join(FILE), text.as_bytes(), 0o600)
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
