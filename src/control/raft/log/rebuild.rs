//! Recreates the lost log of a single voter, so that it continues from its `state.db`.

use std::path::Path;

use super::file::{LogError, LogFile};
use crate::format::{StoredLogId, StoredVote};

/// Turns the empty log at `path` into the log of server `node`, purged up to `applied`.
pub(crate) fn rebuild(path: &Path, node: u64, applied: StoredLogId) -> Result<(), LogError> {
    let (file, _) = LogFile::open(path)?;
    file.query(|connection| {
        let transaction = connection.unchecked_transaction()?;
        file.put("node", &node)?;
        file.put("vote", &StoredVote { term: applied.term, node, committed: false })?;
        file.put("committed", &applied)?;
        file.put("purged", &applied)?;
        transaction.commit()
    })
}
