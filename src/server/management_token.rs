//! The management token for root on a server.
//!
//! It is derived from the key-encryption key and a salt in the state, so every server knows it and
//! no row contains it. Each server also writes it to a file, for programs that cannot use the
//! agent's admin socket.

use std::io;
use std::path::{Path, PathBuf};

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
    pub async fn rotate_management_token(&self) -> Result<Index, ServerError> {
        self.put_row(RowTable::Salts, SALT_ROW, json!({ "Salt": ids::uuid() }), None).await
    }

    /// Writes the management token to `file` with mode 0600, now and whenever it changes.
    pub fn keep_management_token(&self, file: PathBuf) -> io::Result<()> {
        write(&file, &self.management_token())?;
        let tasks = &self.inner.tasks;
        tasks.spawn("management token", sync_token_file(self.clone(), file, tasks.stop_token()));
        Ok(())
    }
}

async fn sync_token_file(server: Server, file: PathBuf, stop: CancellationToken) {
    let salts = server.watch().wait_for(&[Topic::Table(Table::Salts)]);
    let mut key = server.keyring().follow();
    loop {
        let (path, token) = (file.clone(), server.management_token());
        if let Err(error) = blocking(move || write(&path, &token)).await {
            tracing::warn!(file = %file.display(), %error, "failed to write the new management token; it will be written at the next start");
        }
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
