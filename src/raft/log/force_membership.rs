//! Writes into the log of a server that does not run who votes from now on.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::Text;
use super::file::{LogError, LogFile, Row};
use crate::format::{Ballot, Circle, EntryKind, Position};

/// Under what those stand that are not listened to any more …
pub(super) const LOST: &str = "lost";
/// … and of those who is told so.
pub(super) const TOLD: &str = "lost.told";

/// Servers that are not listened to any more: the cluster went on without them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lost {
    pub(crate) ids: BTreeSet<u64>,
    /// Those that are told when they call.
    pub(crate) told: BTreeSet<u64>,
}

/// The log of one that is left when others are gone.
#[derive(Debug)]
pub(crate) struct Left {
    file: LogFile,
    /// Its identity.
    pub(crate) node: u64,
    last: Position,
    term: u64,
    lost: Lost,
}

impl Left {
    /// Opens it; nothing when it has no entry, and so no cluster.
    pub(crate) fn open(path: &Path) -> Result<Option<Self>, LogError> {
        let (file, head) = LogFile::open(path)?;
        let Some(last) = head.last.or(head.purged).map(Position::from) else { return Ok(None) };
        let term = head.vote.map_or(0, |vote| vote.leader_id.term).max(last.term);
        Ok(Some(Self { file, node: head.node, last, term, lost: head.lost }))
    }

    /// The index of its last entry.
    pub(crate) fn last_index(&self) -> u64 {
        self.last.index
    }

    /// The last membership in it, and at which index.
    pub(crate) fn circle(&self) -> Result<Option<(u64, Circle)>, LogError> {
        self.file.circle()
    }

    /// Makes `circle` the membership, as if a quorum had agreed, after a copy of the log was made beside it. `lost` may come back
    /// and believe that the cluster is theirs: they are not listened to.
    pub(crate) fn go_on(
        &self,
        circle: &Circle,
        lost: &BTreeSet<u64>,
        copy: &Path,
    ) -> Result<(), LogError> {
        // In a term of its own: nobody else has an entry in that place.
        let (term, node) = (self.term.saturating_add(1), self.node);
        let position = Position { term, node, index: self.last.index.saturating_add(1) };
        let text = Text::Own(serde_json::to_string(circle).unwrap_or_default());
        let row = Row { position, kind: EntryKind::Membership, text };
        let with = |known: &BTreeSet<u64>| known.union(lost).copied().collect::<BTreeSet<u64>>();
        let (ids, told) = (with(&self.lost.ids), with(&self.lost.told));
        // There is more in it than others may read. SQLite takes a file that is empty.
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
