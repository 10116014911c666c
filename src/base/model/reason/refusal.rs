//! The causes of failed requests that callers distinguish.

use std::fmt;

stead_sys::text_enum! {
    /// The cause of a failed API request. It displays as the phrase that identifies it in an error.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum Refusal {
        /// The servers have no leader.
        NoLeader = "No cluster leader",
        /// The request needs ACLs.
        AclDisabled = "ACL support disabled",
        /// The request needs a connection between agents.
        RpcDisabled = "RPC is not enabled",
        /// The job's modify index is not the expected one.
        IndexConflict = "Enforcing job modify index",
        /// The job's version is not the expected one.
        VersionConflict = "enforcing version",
        /// The target of a revert is the current version.
        CurrentVersion = "can't revert to current version",
        /// A job cannot be scaled during its deployment.
        ActiveDeployment = "job scaling blocked due to active deployment",
        /// The path of a variable is malformed.
        InvalidPath = "invalid path",
        /// The built-in secret store cannot serve the query.
        NeedsVault = "needs a real Vault",
        /// No node is feasible for a host volume, and no node has one of its name.
        NoNodeForVolume = ": 0 nodes had existing volume",
        /// No node is feasible for a host volume, and some have one of its name.
        VolumeNameTaken = "nodes had existing volume",
        /// The CSI plugin of a volume is not registered.
        UnknownPlugin = "no CSI plugin named",
        /// Allocations use the volume.
        VolumeInUse = "in use by allocations",
        /// The job file calls `file()` or a similar function, and the agent parses it.
        FilesDisabled = "filesystem function disabled",
        /// A forwarded write has no response, so it may have taken effect.
        ResponseLost = "the answer did not come",
        /// An object does not exist.
        NotFound = "not found",
    }
    /// Returns the identifying phrase.
    pub fn text;
}

impl Refusal {
    const SPECIFIC: [Self; 15] = [
        Self::NoLeader,
        Self::AclDisabled,
        Self::RpcDisabled,
        Self::IndexConflict,
        Self::VersionConflict,
        Self::CurrentVersion,
        Self::ActiveDeployment,
        Self::InvalidPath,
        Self::NeedsVault,
        Self::NoNodeForVolume,
        Self::VolumeNameTaken,
        Self::UnknownPlugin,
        Self::VolumeInUse,
        Self::FilesDisabled,
        Self::ResponseLost,
    ];

    /// Classifies the text of an error, which may have a prefix. The earliest phrase counts, because
    /// the rest may quote the user's input.
    pub fn of(message: &str) -> Option<Self> {
        let found = Self::SPECIFIC.iter().filter_map(|it| Some((message.find(it.text())?, *it)));
        let earliest = found.min_by_key(|(position, _)| *position).map(|(_, refusal)| refusal);
        earliest.or_else(|| message.contains(Self::NotFound.text()).then_some(Self::NotFound))
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

stead_sys::text_enum! {
    /// The cause of a failed request for a file of an allocation.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum FileRefusal {
        /// The file is in a task's secrets directory.
        Secret = "Reading secret file prohibited",
        /// The path leads out of the allocation's directory.
        Escapes = "Path escapes the alloc directory",
        /// The file does not exist.
        Missing = "no such file or directory",
    }
    /// Returns the identifying phrase.
    pub fn text;
}

impl FileRefusal {
    /// Classifies the text of an error.
    pub fn of(message: &str) -> Option<Self> {
        let found =
            [Self::Secret, Self::Escapes].into_iter().find(|it| message.contains(it.text()));
        found.or_else(|| message.ends_with(Self::Missing.text()).then_some(Self::Missing))
    }
}

stead_sys::text_enum! {
    /// A cause that can be anywhere in the text of an error, also beside a [`Refusal`].
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum Symptom {
        /// The agent lacks the route.
        UnknownRoute = "resource not found",
        /// The node lacks the allocation, whose quoted ID follows.
        UnknownAlloc = "Unknown allocation ",
        /// The task has no process.
        NotRunning = "not running",
        /// The connection to an image's registry failed.
        RegistryUnreachable = "is not reachable",
        /// The rules of an ACL policy are invalid. The diagnostic follows.
        InvalidRules = "failed to parse rules: ",
        /// A backup target has no free space.
        TargetFull = "the target is full",
        /// The path or the disk of a backup's item is missing.
        DiskMissing = "hint: mount its disk",
        /// Stopped jobs mount the volume. Their names follow.
        VolumeMounted = "volume is in use by",
        /// The volume is not empty. Its size follows.
        VolumeHoldsData = "volume holds data",
    }
    /// Returns the identifying phrase.
    pub fn text;
}

impl Symptom {
    /// Whether the text of an error reports this cause.
    pub fn is_in(self, message: &str) -> bool {
        message.contains(self.text())
    }

    /// Returns the rest of a text that starts with this cause.
    pub fn details(self, message: &str) -> Option<&str> {
        message.strip_prefix(self.text())
    }
}

/// The refusal of the node with this ID, which an operator has removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeRemoved<'a>(pub &'a str);

impl NodeRemoved<'_> {
    const TEXT: &'static str = "was removed from the cluster; hint: run `stead node remove -undo";

    /// Whether the text of an error contains this refusal.
    pub fn is_in(message: &str) -> bool {
        message.contains(Self::TEXT)
    }
}

impl fmt::Display for NodeRemoved<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "node {0} {1} {0}` on a server to get it back with its volumes",
            self.0,
            Self::TEXT
        )
    }
}

/// The error of an agent that lacks an RPC, usually because it runs an earlier release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnknownRpc<'a>(pub &'a str);

impl<'a> UnknownRpc<'a> {
    const PREFIX: &'static str = "unknown RPC `";

    /// Finds this error in the text of an error, which other agents may have relayed.
    pub fn of(message: &'a str) -> Option<Self> {
        let (_, rest) = message.split_once(Self::PREFIX)?;
        rest.split('`').next().map(Self)
    }
}

impl fmt::Display for UnknownRpc<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}`", Self::PREFIX, self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_texts_are_recognized() {
        for (message, expected) in [
            ("rpc error: No cluster leader: 1 of 3 voters", Some(Refusal::NoLeader)),
            ("Enforcing job modify index 7: job does not exist", Some(Refusal::IndexConflict)),
            ("Current job has version 3; enforcing version 2", Some(Refusal::VersionConflict)),
            ("invalid path \"No cluster leader\"", Some(Refusal::InvalidPath)),
            ("constraints: 0 nodes had existing volume", Some(Refusal::NoNodeForVolume)),
            ("constraints: 10 nodes had existing volume", Some(Refusal::VolumeNameTaken)),
            ("job not found", Some(Refusal::NotFound)),
            ("Permission denied", None),
        ] {
            assert_eq!(Refusal::of(message), expected, "{message}");
        }
        for refusal in Refusal::SPECIFIC {
            assert_eq!(Refusal::of(&format!("Error: {refusal}.")), Some(refusal));
        }
        let secret = "Reading secret file prohibited: no such file or directory";
        assert_eq!(FileRefusal::of(secret), Some(FileRefusal::Secret));
    }

    #[test]
    fn a_relayed_unknown_rpc_is_recognized() {
        assert_eq!(UnknownRpc("a/b").to_string(), "unknown RPC `a/b`");
        assert_eq!(UnknownRpc::of("leader: unknown RPC `a/b`; older"), Some(UnknownRpc("a/b")));
        assert_eq!(UnknownRpc::of("unknown node"), None);
    }
}
