//! Rewrites the membership in the log of a stopped server, for a forced recovery.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::Text;
use super::file::{LogError, LogFile, Row};
use crate::format::{Ballot, Circle, EntryKind, Position};

/// Metadata key of the removed servers.
pub(super) const LOST: &str = "lost";
/// Metadata key of the removed servers that are fenced when they call.
pub(super) const TOLD: &str = "lost.told";

/// Servers removed by a forced recovery. Their RPCs are rejected.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lost {
    pub(crate) ids: BTreeSet<u64>,
    /// The subset that is fenced when it calls.
    pub(crate) told: BTreeSet<u64>,
}

/// The log of a stopped server, opened for recovery.
#[derive(Debug)]
pub(crate) struct Left {
    file: LogFile,
    /// Server ID.
    pub(crate) node: u64,
    last: Position,
    term: u64,
    lost: Lost,
}

impl Left {
    /// Opens the log. Returns `None` if it is empty, which means that the server has no cluster.
    pub(crate) fn open(path: &Path) -> Result<Option<Self>, LogError> {
        let (file, head) = LogFile::open(path)?;
        let Some(last) = head.last.or(head.purged).map(Position::from) else { return Ok(None) };
        let term = head.vote.map_or(0, |vote| vote.leader_id.term).max(last.term);
        Ok(Some(Self { file, node: head.node, last, term, lost: head.lost }))
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.last.index
    }

    /// Returns the last membership entry and its index.
    pub(crate) fn circle(&self) -> Result<Option<(u64, Circle)>, LogError> {
        self.file.circle()
    }

    /// Backs up the log to `copy`, then appends `membership` without a quorum. The servers in
    /// `lost` are rejected from then on, because they may return and claim the cluster.
    pub(crate) fn go_on(
        &self,
        circle: &Circle,
        lost: &BTreeSet<u64>,
        copy: &Path,
    ) -> Result<(), LogError> {
        // Use a new term, so that no other server has an entry with the same ID.
        let (term, node) = (self.term.saturating_add(1), self.node);
        let position = Position { term, node, index: self.last.index.saturating_add(1) };
        let text = Text::Own(serde_json::to_string(circle).unwrap_or_default());
        let row = Row { position, kind: EntryKind::Membership, text };
        let with = |known: &BTreeSet<u64>| known.union(lost).copied().collect::<BTreeSet<u64>>();
        let (ids, told) = (with(&self.lost.ids), with(&self.lost.told));
        // Create the file first to set mode 0600, because the log contains secrets. SQLite accepts
        // an empty file.
        let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(copy);
        made.map_err(|source| LogError::Create { path: copy.to_owned(), source })?;
        self.file.ask(|file| file.execute("VACUUM INTO ?1", [copy.to_string_lossy()]))?;
        self.file.ask(|_| {
            self.file.transact(|file| {
                file.append(&[row])?;
                file.put("vote", &Ballot { term, node, committed: false })?;
                file.put(TOLD, &told)?;
                file.put(LOST, &ids)
            })
        })
    }
}
