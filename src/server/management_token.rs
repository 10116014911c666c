//! ◇ The token of whoever is root on a server. It follows from the servers' key and from a salt in the state, so every server knows it
//! and no row holds it. Each keeps it in a file, for programs that cannot use the agent's socket.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::json;
use stead_model::Index;
use stead_model::acl::Secret;
use stead_state::{RowTable, Table, Topic};
use stead_sys::fs::write_atomic;
use stead_sys::ids;
use stead_sys::tasks::{Stop, blocking};

use super::{Server, ServerError};

/// The row with its salt; there is none until the token is first replaced.
const ROW: &str = "management_token";

impl Server {
    /// The secret that opens everything, on every server of the cluster.
    pub fn management_token(&self) -> Secret {
        let state = self.state();
        let salt = state.row(RowTable::Salts, ROW).and_then(|row| row.value["Salt"].as_str());
        self.keyring().management_token(salt.unwrap_or_default())
    }

    /// Replaces it on all servers: the one before opens nothing any more.
    pub async fn rotate_management_token(&self) -> Result<Index, ServerError> {
        self.put_row(RowTable::Salts, ROW, json!({ "Salt": ids::uuid() }), None).await
    }

    /// Writes it into `file`, which only the agent's owner may read, now and whenever it changes.
    pub fn keep_management_token(&self, file: PathBuf) -> io::Result<()> {
        write(&file, &self.management_token())?;
        let tasks = &self.inner.tasks;
        tasks.spawn("management token", follow(self.clone(), file, tasks.stop_token()));
        Ok(())
    }
}

async fn follow(server: Server, file: PathBuf, stop: Stop) {
    let salts = server.watch().wait_for(&[Topic::Table(Table::Salts)]);
    let mut key = server.keyring().follow();
    loop {
        let (path, token) = (file.clone(), server.management_token());
        if let Err(error) = blocking(move || write(&path, &token)).await {
            tracing::warn!(file = %file.display(), %error, "the management token has changed and cannot be written; the next start tries again");
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Dropping either loses nothing: each remembers a change until it is asked.
            () = salts.changed() => {}
            Ok(()) = key.changed() => {}
        }
    }
}

fn write(file: &Path, token: &Secret) -> io::Result<()> {
    let text = format!("{}\n", token.reveal());
    if std::fs::read_to_string(file).is_ok_and(|known| known == text) {
        return Ok(());
    }
    write_atomic(file, text.as_bytes(), 0o600)
}
