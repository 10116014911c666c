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
use super::format::{Circle, PlacedCircle};
use super::log::{Left, LogError};
use super::types::Member;

/// Locations of the file, relative to the log's directory.
const PLACES: [&str; 3] = [ASKED, "raft/peers.json", "peers.json"];
/// The file that `stead operator raft recover` writes just before the agent restarts.
const ASKED: &str = "recover.json";
/// Maximum age of `recover.json`. Later, the other servers may have returned and committed new
/// entries.
const SOON: Duration = Duration::from_mins(1);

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
enum Named {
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
pub fn prepare(
    directory: &Path,
    (id, address): (u64, &str),
    lost: Vec<(u64, String)>,
) -> Result<(), RecoveryError> {
    let (id, address) = (id.to_string(), address.to_owned());
    let mut named = vec![Named::Peer { id, address, non_voter: false }];
    named.extend(lost.into_iter().map(|(lost, address)| Named::Lost { lost, address }));
    let text = serde_json::to_vec_pretty(&named);
    let path = directory.join(ASKED);
    let written = text.map_err(std::io::Error::other);
    let written = written.and_then(|text| fs::write_atomic(&path, &text, 0o600));
    written.map_err(|source| RecoveryError::File { path, source })
}

/// Returns the IDs and addresses of the servers that the recovery requested by [`prepare_recovery`]
/// would remove.
pub fn given_up(directory: &Path) -> Vec<(u64, String)> {
    // An unreadable file is reported when the recovery runs.
    let text = std::fs::read(directory.join(ASKED)).unwrap_or_default();
    let named: Vec<Named> = serde_json::from_slice(&text).unwrap_or_default();
    let lost = named.into_iter().filter_map(|one| match one {
        Named::Lost { lost, address } => Some((lost, address)),
        Named::Address(_) | Named::Peer { .. } => None,
    });
    lost.collect()
}

/// Returns the addresses listed in any recovery file in `directory`.
pub fn named(directory: &Path) -> Vec<String> {
    // An unreadable file is reported when the recovery runs.
    let texts = PLACES.iter().filter_map(|place| std::fs::read(directory.join(place)).ok());
    let named = texts.filter_map(|text| serde_json::from_slice::<Vec<Named>>(&text).ok()).flatten();
    let addresses = named.filter_map(|one| match one {
        Named::Address(address) | Named::Peer { address, .. } => Some(address),
        Named::Lost { .. } => None,
    });
    addresses.filter(|address| !address.is_empty()).collect()
}

/// Cancels a recovery requested by [`prepare_recovery`].
pub fn withdraw(directory: &Path) -> std::io::Result<()> {
    std::fs::remove_file(directory.join(ASKED))
}

/// Returns whether the log in `directory` belongs to a cluster. A server that is still waiting to
/// join has an empty log.
pub fn belongs(directory: &Path) -> bool {
    let path = directory.join("raft.db");
    // An unreadable log is reported when it is opened.
    path.exists() && !Left::open(&path).is_ok_and(|left| left.is_none())
}

/// Runs the recovery if a recovery file exists. `applied` is the membership stored in `state.db`.
pub(crate) fn take(directory: &Path, applied: Option<&str>) -> Result<(), RecoveryError> {
    let asked = directory.join(ASKED);
    let since = std::fs::metadata(&asked).and_then(|found| found.modified());
    // A time in the future means that the clock went back, so the real age is unknown.
    if since.is_ok_and(|at| !at.elapsed().is_ok_and(|since| since <= SOON)) {
        tracing::warn!(
            "ignoring a recovery requested more than a minute ago, because the other servers \
             may have returned; hint: if they have not, run `stead operator raft recover` \
             again"
        );
        withdraw(directory).map_err(|source| RecoveryError::File { path: asked, source })?;
    }
    let mut places = PLACES.iter().map(|place| directory.join(place));
    let Some(path) = places.find(|path| path.exists()) else { return Ok(()) };
    let file = |source| RecoveryError::File { path: path.clone(), source };
    let text = std::fs::read(&path).map_err(file)?;
    let form = |source| RecoveryError::Form { path: path.clone(), source };
    let named: Vec<Named> = serde_json::from_slice(&text).map_err(form)?;
    let wrong = |reason| RecoveryError::Named { path: path.clone(), reason };
    let left = Left::open(&directory.join("raft.db")).map_err(RecoveryError::Log)?;
    let left = left.ok_or_else(|| wrong("this server is not in a cluster yet".to_owned()))?;
    // The log may lack the latest membership, if that came with a snapshot or was purged.
    let applied = applied.and_then(|text| serde_json::from_str::<PlacedCircle>(text).ok());
    let applied = applied.unwrap_or_default();
    let applied = (applied.position.map_or(0, |position| position.index), applied.circle);
    let logged = left.circle().map_err(RecoveryError::Log)?;
    let (_, circle) = logged.filter(|(index, _)| *index >= applied.0).unwrap_or(applied);
    if gives_up_nobody(&circle, &named) {
        tracing::info!(path = %path.display(), "the peers file lists all voters, so none is removed; using its addresses to find them");
        return std::fs::remove_file(&path).map_err(file);
    }
    let remain = remaining(&circle, &named, (left.node, left.last_index())).map_err(wrong)?;
    let lost: BTreeSet<u64> =
        circle.members.keys().filter(|id| !remain.members.contains_key(id)).copied().collect();
    let copy = directory.join(format!("raft.db.before-recovery-{}", clock::unix_nanos()));
    left.go_on(&remain, &lost, &copy).map_err(RecoveryError::Log)?;
    std::fs::remove_file(&path).and_then(|()| fencing::forgive(directory)).map_err(file)?;
    let names: Vec<&str> = remain.members.values().map(|member| member.name.as_str()).collect();
    let (names, copy, path) = (names.join(", "), copy.display(), path.display());
    tracing::warn!(%copy, "recovered the cluster with only {names}, as listed in `{path}`; the previous log is \
     backed up");
    Ok(())
}

/// Returns whether the file lists as many voters as the cluster has. The servers have then only
/// moved, and regain quorum once they find each other. Only the count is compared, because new
/// addresses and Nomad's IDs match no member.
fn gives_up_nobody(circle: &Circle, named: &[Named]) -> bool {
    let votes = |one: &&Named| match one {
        Named::Address(_) => true,
        Named::Peer { non_voter, .. } => !non_voter,
        Named::Lost { .. } => false,
    };
    let voters: BTreeSet<&u64> = circle.voters.iter().flatten().collect();
    voters.len() > 1 && named.iter().filter(votes).count() == voters.len()
}

/// Returns the membership of the listed servers, or the reason why the list is invalid.
fn remaining(circle: &Circle, named: &[Named], (own, last): (u64, u64)) -> Result<Circle, String> {
    let mut members: BTreeMap<u64, Member> = BTreeMap::new();
    let mut voters = BTreeSet::new();
    for one in named {
        let (id, address, votes) = match one {
            Named::Lost { .. } => continue,
            Named::Address(address) => ("", address, true),
            Named::Peer { id, address, non_voter } => (id.as_str(), address, !non_voter),
        };
        let known = circle.members.iter().find(|(known, _)| known.to_string() == id);
        let at = || circle.members.iter().find(|(_, member)| member.address == *address);
        let Some((id, member)) = known.or_else(at) else {
            let known = circle.members.iter();
            let known = known.map(|(id, m)| format!("{} ({id}, {})", m.name, m.address));
            let known = known.collect::<Vec<_>>().join(", ");
            return Err(format!("no cluster member has ID `{id}` or address `{address}`; the members are {known}"));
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
    Ok(Circle { voters: vec![voters], members })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn circle() -> Circle {
        let member = |id: u64| {
            let (name, address) = (format!("s{id}"), format!("10.0.0.{id}:4647"));
            (id, Member { name, address, ..Member::default() })
        };
        Circle { voters: vec![[1, 2, 3].into()], members: [1, 2, 3].map(member).into() }
    }

    fn remain(text: &str) -> Result<Circle, String> {
        remaining(&circle(), &serde_json::from_str::<Vec<Named>>(text).unwrap(), (1, 70))
    }

    #[test]
    fn what_was_asked_for_long_ago_is_not_done() {
        let dir = tempfile::tempdir().unwrap();
        prepare(dir.path(), (1, "10.0.0.1:4647"), vec![(2, "10.0.0.2:4647".to_owned())]).unwrap();
        assert_eq!(given_up(dir.path()), [(2, "10.0.0.2:4647".to_owned())]);
        assert!(take(dir.path(), None).is_err(), "the directory has no log");
        let asked = dir.path().join(ASKED);
        let long_ago = std::fs::metadata(&asked).unwrap().modified().unwrap() - 2 * SOON;
        std::fs::File::open(&asked).unwrap().set_modified(long_ago).unwrap();
        take(dir.path(), None).unwrap();
        assert!(!asked.exists());
    }

    #[test]
    fn who_is_named_by_address_or_id_remains() {
        let alone = remain(r#"["10.0.0.1:4647"]"#).unwrap();
        assert_eq!((alone.voters, alone.members.len()), (vec![[1].into()], 1));
        let given_up = r#"[{"id": "1"}, {"lost": 2, "address": "10.0.0.2:4647"}]"#;
        assert_eq!(remain(given_up).unwrap().members.len(), 1);
        // Nomad's IDs match no member, and a server may have a new address.
        let two = r#"[{"id": "adf4238a-882b", "address": "10.0.0.1:4647", "non_voter": false},
                      {"id": "3", "address": "10.0.0.9:4647", "non_voter": true}]"#;
        let two = remain(two).unwrap();
        assert_eq!(
            (two.voters, two.members[&3].address.as_str()),
            (vec![[1].into()], "10.0.0.9:4647")
        );
    }

    #[test]
    fn where_all_that_vote_are_named_nobody_is_given_up() {
        let all = |text: &str| {
            gives_up_nobody(&circle(), &serde_json::from_str::<Vec<Named>>(text).unwrap())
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
    fn whoever_is_unknown_or_forgotten_is_told() {
        let unknown = remain(r#"["10.0.0.7:4647"]"#).unwrap_err();
        assert!(unknown.contains("address `10.0.0.7:4647`; the members are s1 (1, 10.0.0.1:4647)"), "{unknown}");
        assert_eq!(remain(r#"["10.0.0.2:4647"]"#).unwrap_err(), "this server (1) is not listed");
        assert_eq!(remain(r#"[{"id": "1", "non_voter": true}]"#).unwrap_err(), "no voter is listed");
        let both = remain(r#"["10.0.0.1:4647", "10.0.0.2:4647"]"#).unwrap_err();
        assert!(both.contains("highest last index (70 here)"), "{both}");
    }
}
