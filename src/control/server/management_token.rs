//! The management token for root on a server.
//!
//! It is derived from the key-encryption key and a salt in the state, so every server knows it and
//! no row contains it. Each server also writes it to a file, for programs that cannot use the
//! agent's admin socket.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{MutexGuard, PoisonError};

use serde_json::json;
use stead_model::Index;
use stead_model::acl::Secret;
use stead_state::{RowTable, Table, Topic};
use stead_sys::fs::write_atomic;
use stead_sys::ids;
use stead_sys::tasks::{CancellationToken, blocking};

use super::{Server, ServerError};

/// Key of the salt row, which exists only after the first rotation.
const SALT_ROW: &str = "management_token";

impl Server {
    /// Returns the management token, which is valid on every server of the cluster.
    pub fn management_token(&self) -> Secret {
        let state = self.state();
        let salt = state.row(RowTable::Salts, SALT_ROW).and_then(|row| row.value["Salt"].as_str());
        self.keyring().management_token(salt.unwrap_or_default())
    }

    /// Replaces the management token on all servers and invalidates the previous one.
    ///
    /// This server's file is written before the call returns, so that a script can read it next.
    pub async fn rotate_management_token(&self) -> Result<Index, ServerError> {
        let salt = json!({ "Salt": ids::uuid() });
        let index = self.put_row(RowTable::Salts, SALT_ROW, salt, None).await?;
        self.update_token_file().await;
        Ok(index)
    }

    /// Writes the management token to `file` with mode 0600, now and whenever it changes.
    pub fn keep_management_token(&self, file: PathBuf) -> io::Result<()> {
        write(&file, &self.management_token())?;
        self.token_files().push(file);
        let tasks = &self.inner.tasks;
        tasks.spawn("management token", sync_token_file(self.clone(), tasks.stop_token()));
        Ok(())
    }

    async fn update_token_file(&self) {
        let server = self.clone();
        let written = blocking(move || {
            // The token is read under the lock, so an older one never replaces a newer one.
            let files = server.token_files();
            files.iter().try_for_each(|file| write(file, &server.management_token()))
        });
        if let Err(error) = written.await {
            tracing::warn!(%error, "failed to write the new management token; it will be written at the next start");
        }
    }

    fn token_files(&self) -> MutexGuard<'_, Vec<PathBuf>> {
        self.inner.token_files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn sync_token_file(server: Server, stop: CancellationToken) {
    let salts = server.watch().wait_for(&[Topic::Table(Table::Salts)]);
    let mut key = server.keyring().follow();
    loop {
        server.update_token_file().await;
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Both are cancel-safe: each retains a change until it is polled.
            () = salts.changed() => {}
            Ok(()) = key.changed() => {}
        }
    }
}

fn write(file: &Path, token: &Secret) -> io::Result<()> {
    let text = format!("{}\n", token.reveal());
    if std::fs::read_to_string(file).is_ok_and(|existing| existing == text) {
        return Ok(());
    }
    write_atomic(file, text.as_bytes(), 0o600)
}
