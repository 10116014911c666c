//! Forced recovery: continues a cluster that has permanently lost its quorum with the surviving
//! servers.
//!
//! The survivors are listed in Nomad's `peers.json`, in `server/raft/` or `server/` of the data
//! directory. The file is read once at startup. `stead operator raft recover` writes an equivalent
//! `recover.json` that lists only the local server.
//!
//! The file belongs on one server only, the one with the longest log. If two servers each continued
//! from their own log, the shorter log could win. Other survivors are listed as non-voters and
//! replicate from it. Unlisted servers are rejected from then on, but may rejoin as new members
//! without their data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_sys::{clock, fs};

use super::fencing;
use super::format::{MembershipConfig, MembershipRecord};
use super::log::{LogError, OfflineLog};
use super::types::Member;

/// Locations of the file, relative to the log's directory.
const PEERS_FILES: [&str; 3] = [RECOVER_FILE, "raft/peers.json", "peers.json"];
/// The file that `stead operator raft recover` writes just before the agent restarts.
const RECOVER_FILE: &str = "recover.json";
/// Maximum age of `recover.json`. Later, the other servers may have returned and committed new
/// entries.
const MAX_RECOVER_FILE_AGE: Duration = Duration::from_mins(1);

/// Failure of a forced recovery. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The file could not be read, written or removed.
    #[error("`{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The file is not a valid peer list.
    #[error("invalid `{}`: expected a list of the surviving servers, such as [{{\"id\": \"…\", \
     \"address\": \"10.0.0.1:4647\"}}]", path.display())]
    Form {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: serde_json::Error,
    },
    /// The listed servers do not fit the cluster's membership.
    #[error("`{}`: {reason}; hint: remove the file to start without recovery", path.display())]
    Named {
        /// The file.
        path: PathBuf,
        /// Description of the mismatch.
        reason: String,
    },
    /// The log could not be read or written.
    #[error(transparent)]
    Log(LogError),
}

/// An entry of `peers.json` or `recover.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum PeerEntry {
    /// Nomad's legacy format.
    Address(String),
    /// A server to remove, provided that it is still unreachable.
    Lost { lost: u64, address: String },
    Peer {
        #[serde(default)]
        id: String,
        #[serde(default)]
        address: String,
        #[serde(default)]
        non_voter: bool,
    },
}

/// Makes the server whose log is in `directory` a single-server cluster at its next start. The pair
/// holds its ID and address, and `lost` lists the other voters.
pub fn prepare_recovery(
    directory: &Path,
    (id, address): (u64, &str),
    lost: Vec<(u64, String)>,
) -> Result<(), RecoveryError> {
    let (id, address) = (id.to_string(), address.to_owned());
    let mut named = vec![PeerEntry::Peer { id, address, non_voter: false }];
    named.extend(lost.into_iter().map(|(lost, address)| PeerEntry::Lost { lost, address }));
    let text = serde_json::to_vec_pretty(&named);
    let path = directory.join(RECOVER_FILE);
    let written = text.map_err(std::io::Error::other);
    let written = written.and_then(|text| fs::write_atomic(&path, &text, 0o600));
    written.map_err(|source| RecoveryError::File { path, source })
}

/// Returns the IDs and addresses of the servers that the recovery requested by [`prepare_recovery`]
/// would remove.
pub fn peers_to_remove(directory: &Path) -> Vec<(u64, String)> {
    // An unreadable file is reported when the recovery runs.
    let text = std::fs::read(directory.join(RECOVER_FILE)).unwrap_or_default();
    let named: Vec<PeerEntry> = stead_sys::json::from_slice(&text).unwrap_or_default();
    let lost = named.into_iter().filter_map(|entry| match entry {
        PeerEntry::Lost { lost, address } => Some((lost, address)),
        PeerEntry::Address(_) | PeerEntry::Peer { .. } => None,
    });
    lost.collect()
}

/// Returns the addresses listed in any recovery file in `directory`.
pub fn named(directory: &Path) -> Vec<String> {
    // An unreadable file is reported when the recovery runs.
    let texts =
        PEERS_FILES.iter().filter_map(|name| stead_sys::text_file::read(directory.join(name)).ok());
    let named =
        texts.filter_map(|text| stead_sys::json::from_str::<Vec<PeerEntry>>(&text).ok()).flatten();
    let addresses = named.filter_map(|entry| match entry {
        PeerEntry::Address(address) | PeerEntry::Peer { address, .. } => Some(address),
        PeerEntry::Lost { .. } => None,
    });
    addresses.filter(|address| !address.is_empty()).collect()
}

/// Cancels a recovery requested by [`prepare_recovery`].
pub fn cancel_recovery(directory: &Path) -> std::io::Result<()> {
    std::fs::remove_file(directory.join(RECOVER_FILE))
}

/// Returns whether the log in `directory` belongs to a cluster. A server that is still waiting to
/// join has an empty log.
pub fn has_cluster(directory: &Path) -> bool {
    let path = directory.join("raft.db");
    // An unreadable log is reported when it is opened.
    path.exists() && !OfflineLog::open(&path).is_ok_and(|log| log.is_none())
}

/// Runs the recovery if a recovery file exists. `applied` is the membership stored in `state.db`.
pub(crate) fn recover_if_requested(
    directory: &Path,
    applied: Option<&str>,
) -> Result<(), RecoveryError> {
    let request_file = directory.join(RECOVER_FILE);
    let since = std::fs::metadata(&request_file).and_then(|found| found.modified());
    // A time in the future means that the clock went back, so the real age is unknown.
    if since.is_ok_and(|at| !at.elapsed().is_ok_and(|since| since <= MAX_RECOVER_FILE_AGE)) {
        tracing::warn!(
            "ignoring a recovery requested more than a minute ago, because the other servers \
             may have returned; hint: if they have not, run `stead operator raft recover` \
             again"
        );
        cancel_recovery(directory)
            .map_err(|source| RecoveryError::File { path: request_file, source })?;
    }
    let mut paths = PEERS_FILES.iter().map(|name| directory.join(name));
    let Some(path) = paths.find(|path| path.exists()) else { return Ok(()) };
    let file = |source| RecoveryError::File { path: path.clone(), source };
    let text = stead_sys::text_file::read(&path).map_err(file)?;
    let format_error = |source| RecoveryError::Form { path: path.clone(), source };
    let named: Vec<PeerEntry> = stead_sys::json::from_str(&text).map_err(format_error)?;
    let mismatch = |reason| RecoveryError::Named { path: path.clone(), reason };
    let log = OfflineLog::open(&directory.join("raft.db")).map_err(RecoveryError::Log)?;
    let log = log.ok_or_else(|| mismatch("this server is not in a cluster yet".to_owned()))?;
    // The log may lack the latest membership, if that came with a snapshot or was purged.
    let applied = applied.and_then(|text| stead_sys::json::from_str::<MembershipRecord>(text).ok());
    let applied = applied.unwrap_or_default();
    let applied = (applied.position.map_or(0, |position| position.index), applied.circle);
    let logged = log.membership().map_err(RecoveryError::Log)?;
    let (_, membership) = logged.filter(|(index, _)| *index >= applied.0).unwrap_or(applied);
    if lists_all_voters(&membership, &named) {
        tracing::info!(path = %path.display(), "the peers file lists all voters, so none is removed; using its addresses to find them");
        return std::fs::remove_file(&path).map_err(file);
    }
    let survivors =
        surviving_membership(&membership, &named, log.node, log.last_index()).map_err(mismatch)?;
    let lost: BTreeSet<u64> = membership
        .members
        .keys()
        .filter(|id| !survivors.members.contains_key(id))
        .copied()
        .collect();
    let copy = directory.join(format!("raft.db.before-recovery-{}", clock::unix_nanos()));
    log.force_membership(&survivors, &lost, &copy).map_err(RecoveryError::Log)?;
    std::fs::remove_file(&path).and_then(|()| fencing::remove_marker(directory)).map_err(file)?;
    let names: Vec<&str> = survivors.members.values().map(|member| member.name.as_str()).collect();
    let (names, copy, path) = (names.join(", "), copy.display(), path.display());
    tracing::warn!(%copy, "recovered the cluster with only {names}, as listed in `{path}`; the previous log is \
     backed up");
    Ok(())
}

/// Returns whether the file lists as many voters as the cluster has. The servers have then only
/// moved, and regain quorum once they find each other. Only the count is compared, because new
/// addresses and Nomad's IDs match no member.
fn lists_all_voters(membership: &MembershipConfig, named: &[PeerEntry]) -> bool {
    let votes = |entry: &&PeerEntry| match entry {
        PeerEntry::Address(_) => true,
        PeerEntry::Peer { non_voter, .. } => !non_voter,
        PeerEntry::Lost { .. } => false,
    };
    let voters: BTreeSet<&u64> = membership.voters.iter().flatten().collect();
    voters.len() > 1 && named.iter().filter(votes).count() == voters.len()
}

/// Returns the membership of the listed servers, or the reason why the list is invalid.
fn surviving_membership(
    membership: &MembershipConfig,
    named: &[PeerEntry],
    own: u64,
    last: u64,
) -> Result<MembershipConfig, String> {
    let mut members: BTreeMap<u64, Member> = BTreeMap::new();
    let mut voters = BTreeSet::new();
    for entry in named {
        let (id, address, votes) = match entry {
            PeerEntry::Lost { .. } => continue,
            PeerEntry::Address(address) => ("", address, true),
            PeerEntry::Peer { id, address, non_voter } => (id.as_str(), address, !non_voter),
        };
        let known = membership.members.iter().find(|(known, _)| known.to_string() == id);
        let at = || membership.members.iter().find(|(_, member)| member.address == *address);
        let Some((id, member)) = known.or_else(at) else {
            let known = membership.members.iter();
            let known = known.map(|(id, m)| format!("{} ({id}, {})", m.name, m.address));
            let known = known.collect::<Vec<_>>().join(", ");
            return Err(format!(
                "no cluster member has ID `{id}` or address `{address}`; the members are {known}"
            ));
        };
        let mut member = member.clone();
        if !address.is_empty() {
            member.address.clone_from(address);
        }
        members.insert(*id, member);
        if votes {
            voters.insert(*id);
        }
    }
    if !members.contains_key(&own) {
        return Err(format!("this server ({own}) is not listed"));
    }
    if voters.is_empty() {
        return Err("no voter is listed".to_owned());
    }
    if voters != BTreeSet::from([own]) {
        return Err(format!(
            "only the server with the file may be a voter; put the file on the server with \
             the highest last index ({last} here), mark the others `\"non_voter\": true`, and \
             promote them later with `stead operator grow`"
        ));
    }
    Ok(MembershipConfig { voters: vec![voters], members })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership() -> MembershipConfig {
        let member = |id: u64| {
            let (name, address) = (format!("s{id}"), format!("10.0.0.{id}:4647"));
            (id, Member { name, address, ..Member::default() })
        };
        MembershipConfig { voters: vec![[1, 2, 3].into()], members: [1, 2, 3].map(member).into() }
    }

    fn survivors(text: &str) -> Result<MembershipConfig, String> {
        surviving_membership(
            &membership(),
            &serde_json::from_str::<Vec<PeerEntry>>(text).unwrap(),
            1,
            70,
        )
    }

    #[test]
    fn stale_recovery_request_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        prepare_recovery(dir.path(), (1, "10.0.0.1:4647"), vec![(2, "10.0.0.2:4647".to_owned())])
            .unwrap();
        assert_eq!(peers_to_remove(dir.path()), [(2, "10.0.0.2:4647".to_owned())]);
        assert!(recover_if_requested(dir.path(), None).is_err(), "the directory has no log");
        let request_file = dir.path().join(RECOVER_FILE);
        let long_ago = std::fs::metadata(&request_file).unwrap().modified().unwrap()
            - 2 * MAX_RECOVER_FILE_AGE;
        std::fs::File::open(&request_file).unwrap().set_modified(long_ago).unwrap();
        recover_if_requested(dir.path(), None).unwrap();
        assert!(!request_file.exists());
    }

    #[test]
    fn servers_listed_by_address_or_id_survive() {
        let alone = survivors(r#"["10.0.0.1:4647"]"#).unwrap();
        assert_eq!((alone.voters, alone.members.len()), (vec![[1].into()], 1));
        let peers_to_remove = r#"[{"id": "1"}, {"lost": 2, "address": "10.0.0.2:4647"}]"#;
        assert_eq!(survivors(peers_to_remove).unwrap().members.len(), 1);
        // Nomad's IDs match no member, and a server may have a new address.
        let two = r#"[{"id": "adf4238a-882b", "address": "10.0.0.1:4647", "non_voter": false},
                      {"id": "3", "address": "10.0.0.9:4647", "non_voter": true}]"#;
        let two = survivors(two).unwrap();
        assert_eq!(
            (two.voters, two.members[&3].address.as_str()),
            (vec![[1].into()], "10.0.0.9:4647")
        );
    }

    #[test]
    fn listing_all_voters_removes_none() {
        let all = |text: &str| {
            lists_all_voters(&membership(), &serde_json::from_str::<Vec<PeerEntry>>(text).unwrap())
        };
        assert!(all(
            r#"["10.0.0.7:4647", "10.0.0.8:4647", {"id": "adf4238a", "address": "10.0.0.9:4647"}]"#
        ));
        assert!(!all(r#"["10.0.0.7:4647", "10.0.0.8:4647"]"#));
        assert!(!all(
            r#"["10.0.0.7:4647", {"id": "2", "non_voter": true}, {"id": "3", "non_voter": true}]"#
        ));
    }

    #[test]
    fn invalid_peer_lists_are_explained() {
        let unknown = survivors(r#"["10.0.0.7:4647"]"#).unwrap_err();
        assert!(
            unknown.contains("address `10.0.0.7:4647`; the members are s1 (1, 10.0.0.1:4647)"),
            "{unknown}"
        );
        assert_eq!(survivors(r#"["10.0.0.2:4647"]"#).unwrap_err(), "this server (1) is not listed");
        assert_eq!(
            survivors(r#"[{"id": "1", "non_voter": true}]"#).unwrap_err(),
            "no voter is listed"
        );
        let both = survivors(r#"["10.0.0.1:4647", "10.0.0.2:4647"]"#).unwrap_err();
        assert!(both.contains("highest last index (70 here)"), "{both}");
    }
}
