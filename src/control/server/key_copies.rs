//! Notes whether snapshots are saved while the key-encryption key has no other copy. Internal, with
//! no stable API.
//!
//! Only a single server needs this, so the notes are files in its directory.

use stead_sys::tasks::blocking;

use crate::Server;

/// Exists once the key has left the server under a passphrase, or its lack was reported.
const SETTLED_FILE: &str = "key-copy-noted";

#[doc(hidden)]
impl Server {
    /// Records a saved snapshot. With a passphrase, it contains the key.
    pub async fn note_snapshot(&self, has_passphrase: bool) {
        let path = self.directory().join(SETTLED_FILE);
        if has_passphrase {
            self.settle_key_copy().await;
        } else if self.raft().members().len() == 1 {
            let is_settled = blocking(move || path.try_exists()).await.unwrap_or(false);
            self.inner.lacks_key_copy.send_replace(!is_settled);
        }
    }

    /// Waits until a snapshot depends on a key without a known copy.
    pub async fn lacks_key_copy(&self) {
        drop(self.inner.lacks_key_copy.subscribe().wait_for(|it| *it).await);
    }

    /// Ends these notes for good.
    pub async fn settle_key_copy(&self) {
        self.inner.lacks_key_copy.send_replace(false);
        let path = self.directory().join(SETTLED_FILE);
        // After a failure, the owner gets another notice.
        drop(blocking(move || std::fs::write(path, "")).await);
    }
}
