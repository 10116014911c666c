//! A cluster that has lost its quorum for good goes on with the servers that are left.
//!
//! They are named in a file `peers.json`, which is read once at a start: Nomad's, in `server/raft/` or in `server/` of the data
//! directory. `stead operator raft recover` writes one, `recover.json`, that names the server itself. The file belongs on one
//! server, the one whose log is the longest: of two that each went on from their own log, the shorter could win. Others that are
//! left are named without a vote, and learn from it. Those that are not named are not listened to any more; without their data they may join as new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_sys::{clock, fs};

use super::fencing;
use super::format::{Circle, PlacedCircle};
use super::log::{Left, LogError};
use super::types::Member;

/// Where the file may be, below the directory of the log.
const PLACES: [&str; 3] = [ASKED, "raft/peers.json", "peers.json"];
/// The one that `stead operator raft recover` writes, for a start that follows at once …
const ASKED: &str = "recover.json";
/// … and no later: the others may be back by then, and have gone on.
const SOON: Duration = Duration::from_mins(1);

/// Why a cluster could not be recovered. Nothing is changed then.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The file could not be read, written or removed.
    #[error("`{}`", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// It is not what it should be.
    #[error("`{}`: it names each server that is left, as in [{{\"id\": \"…\", \"address\": \"10.0.0.1:4647\"}}]", path.display())]
    Form {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: serde_json::Error,
    },
    /// It names somebody who does not fit.
    #[error("`{}`: {reason}; remove the file to start as before", path.display())]
    Named {
        /// Which.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The log could not be read or written.
    #[error(transparent)]
    Log(LogError),
}

/// A server in the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum Named {
    /// As Nomad's servers of old.
    Address(String),
    /// One that is given up, as long as it is away.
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

/// Has the server `id` at `address`, whose log is in `directory`, go on alone from its next start. `lost` are the others that vote.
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

/// Those that the server with its log in `directory` is about to give up, because [`prepare`] was called, and where they are.
pub fn given_up(directory: &Path) -> Vec<(u64, String)> {
    // What cannot be read is told when it is to be done.
    let text = std::fs::read(directory.join(ASKED)).unwrap_or_default();
    let named: Vec<Named> = serde_json::from_slice(&text).unwrap_or_default();
    let lost = named.into_iter().filter_map(|one| match one {
        Named::Lost { lost, address } => Some((lost, address)),
        Named::Address(_) | Named::Peer { .. } => None,
    });
    lost.collect()
}

/// Where those are that a file of Nomad's names for the server with its log in `directory`.
pub fn named(directory: &Path) -> Vec<String> {
    // As above.
    let texts = PLACES.iter().filter_map(|place| std::fs::read(directory.join(place)).ok());
    let named = texts.filter_map(|text| serde_json::from_slice::<Vec<Named>>(&text).ok()).flatten();
    let addresses = named.filter_map(|one| match one {
        Named::Address(address) | Named::Peer { address, .. } => Some(address),
        Named::Lost { .. } => None,
    });
    addresses.filter(|address| !address.is_empty()).collect()
}

/// Undoes [`prepare`].
pub fn withdraw(directory: &Path) -> std::io::Result<()> {
    std::fs::remove_file(directory.join(ASKED))
}

/// Whether the log in `directory` is that of a cluster. That of a server which waits to be taken into one is empty.
pub fn belongs(directory: &Path) -> bool {
    let path = directory.join("raft.db");
    // What cannot be read is told when it is opened.
    path.exists() && !Left::open(&path).is_ok_and(|left| left.is_none())
}

/// Does what the file says, if there is one. `applied` is the membership beside the state.
pub(crate) fn take(directory: &Path, applied: Option<&str>) -> Result<(), RecoveryError> {
    let asked = directory.join(ASKED);
    let since = std::fs::metadata(&asked).and_then(|found| found.modified());
    // That it is to come says that the clock went back: it may have been long ago.
    if since.is_ok_and(|at| !at.elapsed().is_ok_and(|since| since <= SOON)) {
        tracing::warn!(
            "recovering was asked for more than a minute ago, and others may have gone on since: this server starts as before; when they \
             have not, run `stead operator raft recover` again"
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
    let left = left.ok_or_else(|| wrong("this server belongs to no cluster yet".to_owned()))?;
    // The log may lack the newest: it came with a snapshot, or went with what was purged.
    let applied = applied.and_then(|text| serde_json::from_str::<PlacedCircle>(text).ok());
    let applied = applied.unwrap_or_default();
    let applied = (applied.position.map_or(0, |position| position.index), applied.circle);
    let logged = left.circle().map_err(RecoveryError::Log)?;
    let (_, circle) = logged.filter(|(index, _)| *index >= applied.0).unwrap_or(applied);
    if gives_up_nobody(&circle, &named) {
        tracing::info!(path = %path.display(), "all voting servers are named, so nobody is given up; they are looked for there");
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
    tracing::warn!(%copy, "the cluster goes on with {names} alone, as `{path}` says; what the log was is kept");
    Ok(())
}

/// ◆ Whether as many are named to vote as do: then they have moved, and agree again once they find each other. At their new addresses, and by
/// Nomad's identities, nobody is known.
fn gives_up_nobody(circle: &Circle, named: &[Named]) -> bool {
    let votes = |one: &&Named| match one {
        Named::Address(_) => true,
        Named::Peer { non_voter, .. } => !non_voter,
        Named::Lost { .. } => false,
    };
    let voters: BTreeSet<&u64> = circle.voters.iter().flatten().collect();
    voters.len() > 1 && named.iter().filter(votes).count() == voters.len()
}

/// ◆ The members that are named; why not, where that cannot be. `last` is the index of this server's last entry.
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
            return Err(format!("nobody in this cluster is `{id}` at `{address}`; it has {known}"));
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
        return Err(format!("this server ({own}) is not named"));
    }
    if voters.is_empty() {
        return Err("nobody votes".to_owned());
    }
    if voters != BTreeSet::from([own]) {
        return Err(format!(
            "only the server with the file may vote at first. Put it on the one with the highest last index ({last} here), give the \
             others `\"non_voter\": true`, and their vote back with `stead operator grow`"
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
        assert!(take(dir.path(), None).is_err(), "there is no log here");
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
        // Nomad's own identities say nothing here; a server may have moved.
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
        assert!(unknown.contains("at `10.0.0.7:4647`; it has s1 (1, 10.0.0.1:4647)"), "{unknown}");
        assert_eq!(remain(r#"["10.0.0.2:4647"]"#).unwrap_err(), "this server (1) is not named");
        assert_eq!(remain(r#"[{"id": "1", "non_voter": true}]"#).unwrap_err(), "nobody votes");
        let both = remain(r#"["10.0.0.1:4647", "10.0.0.2:4647"]"#).unwrap_err();
        assert!(both.contains("highest last index (70 here)"), "{both}");
    }
}
