//! Rewrites the membership in the log of a stopped server, for a forced recovery.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::Text;
use super::file::{LogError, LogFile, Row};
use crate::format::{EntryKind, MembershipConfig, StoredLogId, StoredVote};

/// Metadata key of the removed servers.
pub(super) const REMOVED_KEY: &str = "lost";
/// Metadata key of the removed servers that are fenced when they call.
pub(super) const FENCED_KEY: &str = "lost.told";

/// Servers removed by a forced recovery. Their RPCs are rejected.
#[derive(Debug, Clone, Default)]
pub(crate) struct RemovedPeers {
    pub(crate) ids: BTreeSet<u64>,
    /// The subset that is fenced when it calls.
    pub(crate) fenced: BTreeSet<u64>,
}

/// The log of a stopped server, opened for recovery.
#[derive(Debug)]
pub(crate) struct OfflineLog {
    file: LogFile,
    /// Server ID.
    pub(crate) node: u64,
    last: StoredLogId,
    term: u64,
    lost: RemovedPeers,
}

impl OfflineLog {
    /// Opens the log. Returns `None` if it is empty, which means that the server has no cluster.
    pub(crate) fn open(path: &Path) -> Result<Option<Self>, LogError> {
        let (file, meta) = LogFile::open(path)?;
        let Some(last) = meta.last.or(meta.purged).map(StoredLogId::from) else { return Ok(None) };
        let term = meta.vote.map_or(0, |vote| vote.leader_id.term).max(last.term);
        Ok(Some(Self { file, node: meta.node, last, term, lost: meta.lost }))
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.last.index
    }

    /// Returns the last membership entry and its index.
    pub(crate) fn membership(&self) -> Result<Option<(u64, MembershipConfig)>, LogError> {
        self.file.membership()
    }

    /// Backs up the log to `copy`, then appends `membership` without a quorum. The servers in
    /// `lost` are rejected from then on, because they may return and claim the cluster.
    pub(crate) fn force_membership(
        &self,
        membership: &MembershipConfig,
        lost: &BTreeSet<u64>,
        copy: &Path,
    ) -> Result<(), LogError> {
        // Use a new term, so that no other server has an entry with the same ID.
        let (term, node) = (self.term.saturating_add(1), self.node);
        let position = StoredLogId { term, node, index: self.last.index.saturating_add(1) };
        let text = Text::Own(serde_json::to_string(membership).unwrap_or_default());
        let row = Row { position, kind: EntryKind::Membership, text };
        let with = |known: &BTreeSet<u64>| known.union(lost).copied().collect::<BTreeSet<u64>>();
        let (ids, fenced) = (with(&self.lost.ids), with(&self.lost.fenced));
        // Create the file first to set mode 0600, because the log contains secrets. SQLite accepts
        // an empty file.
        let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(copy);
        created.map_err(|source| LogError::Create { path: copy.to_owned(), source })?;
        self.file.query(|file| file.execute("VACUUM INTO ?1", [copy.to_string_lossy()]))?;
        self.file.query(|_| {
            self.file.transact(|file| {
                file.append(&[row])?;
                file.put("vote", &StoredVote { term, node, committed: false })?;
                file.put(FENCED_KEY, &fenced)?;
                file.put(REMOVED_KEY, &ids)
            })
        })
    }
}
