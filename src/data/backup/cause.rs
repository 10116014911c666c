//! The causes for which a backup lacks an item. Manifests and the API have only the item's `reason`,
//! which starts with the text of its cause. Internal, with no stable API.
//!
//! Pure: no I/O, clock or randomness.

use crate::manifest::{
    ABSENT, ACCEPTED, AGENT_DIR, ANONYMOUS, DUMPED, EXCLUDED_BY, IDLE_NODE, IN_MEMORY, LINKED,
    LOST, MISSING, NOT_COVERED, RETIRED, SPECIAL_FILE, SYSTEM_PATH, TARGET, UNCONFINED,
};

/// A cause on which a decision depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Absent,
    /// The owner has accepted that the data is gone.
    Accepted,
    AgentDir,
    Anonymous,
    Dumped,
    /// A job's keys leave it out.
    Excluded,
    IdleNode,
    InMemory,
    Linked,
    /// Damage to the repository has cost some of its files.
    Lost,
    /// An earlier backup had data that is gone now.
    Missing,
    NotCovered,
    Retired,
    SpecialFile,
    SystemPath,
    Target,
    /// The files of a `raw_exec` task outside its volumes.
    Unconfined,
}

/// A text precedes those with which it starts.
const TEXTS: [(Cause, &str); 17] = [
    (Cause::Absent, ABSENT),
    (Cause::Accepted, ACCEPTED),
    (Cause::AgentDir, AGENT_DIR),
    (Cause::Anonymous, ANONYMOUS),
    (Cause::Dumped, DUMPED),
    (Cause::Excluded, EXCLUDED_BY),
    (Cause::IdleNode, IDLE_NODE),
    (Cause::InMemory, IN_MEMORY),
    (Cause::Linked, LINKED),
    (Cause::Lost, LOST),
    (Cause::Missing, MISSING),
    (Cause::NotCovered, NOT_COVERED),
    (Cause::Retired, RETIRED),
    (Cause::SpecialFile, SPECIAL_FILE),
    (Cause::SystemPath, SYSTEM_PATH),
    (Cause::Target, TARGET),
    (Cause::Unconfined, UNCONFINED),
];

impl Cause {
    /// Returns `None` for any other reason, such as an I/O error.
    pub fn of(reason: &str) -> Option<Self> {
        TEXTS.iter().find(|(_, text)| reason.starts_with(text)).map(|(cause, _)| *cause)
    }

    /// Whether the owner has left the data out.
    pub fn is_exclusion(self) -> bool {
        matches!(self, Self::Accepted | Self::Excluded)
    }

    /// Whether the path has no data of a job, or only data that another item has.
    pub fn is_no_data(self) -> bool {
        matches!(
            self,
            Self::AgentDir
                | Self::InMemory
                | Self::Linked
                | Self::SpecialFile
                | Self::SystemPath
                | Self::Target
        )
    }

    /// Whether a skip for this cause needs no action from the owner.
    pub fn is_intended(self) -> bool {
        self.is_exclusion()
            || self.is_no_data()
            || matches!(self, Self::Dumped | Self::IdleNode | Self::Retired | Self::Unconfined)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_hides_another() {
        for (cause, text) in TEXTS {
            assert_eq!(Cause::of(&format!("{text}: details")), Some(cause));
        }
        assert_eq!(Cause::of("Permission denied"), None);
    }
}
