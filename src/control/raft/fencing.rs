//! Fencing: stops a server that the cluster has continued without. A fenced server never leads or
//! writes, even if it finds a majority.
//!
//! After a forced recovery (`recovery.rs`), the surviving server rejects the removed ones. If they
//! return, they may form a majority of their old membership and run the same jobs in a second
//! cluster. So the survivor fences them at any contact. The fence persists until the server follows
//! a leader whose membership does not include the server that fenced it.
//!
//! A server whose log diverges from the leader's (`net/divergence.rs`) is also fenced, until its
//! data is replaced.

use std::path::{Path, PathBuf};

use stead_sys::fs;
use tokio::sync::watch;

/// Reason for fencing a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FenceReason {
    /// A forced recovery on another server removed this one.
    Recovered,
    /// This server's disk was rolled back.
    RolledBack,
    /// The leader's disk was rolled back.
    LeaderRolledBack,
}

impl FenceReason {
    const ALL: [Self; 3] = [Self::Recovered, Self::RolledBack, Self::LeaderRolledBack];

    fn marker_name(self) -> &'static str {
        match self {
            Self::Recovered => "recovered",
            Self::RolledBack => "older",
            Self::LeaderRolledBack => "newer",
        }
    }

    /// Returns the error message of a server fenced for this reason.
    pub(crate) fn message(self) -> &'static str {
        match self {
            Self::Recovered => {
                "this server was removed by a forced recovery on another server; hint: to \
                 rejoin as a new member, stop it, move `server` out of its data directory and \
                 start it again; to continue from this server's data instead, stop the other \
                 server and run `stead operator raft recover` here"
            }
            Self::RolledBack => {
                "this server's disk was rolled back, for example to a VM snapshot: it lacks \
                 entries that it acknowledged and may not vote; hint: to rejoin as a new \
                 member, stop it, move `server` out of its data directory, start it again and run \
                 `stead operator grow`"
            }
            Self::LeaderRolledBack => {
                "this server has entries that the leader lacks because the leader's disk was \
                 rolled back, for example to a VM snapshot; hint: to continue from the \
                 leader's data, stop this server, move `server` out of its data directory and \
                 start it again; to continue from this server's data instead, stop the leader and \
                 run `stead operator raft recover` here"
            }
        }
    }

    /// Returns whether the server must also reject votes and appends, because its log must not
    /// count.
    pub(crate) fn is_barred(self) -> bool {
        matches!(self, Self::RolledBack | Self::LeaderRolledBack)
    }
}

/// The server that caused the fence, and the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FenceNotice {
    pub(crate) by: u64,
    pub(crate) reason: FenceReason,
}

impl FenceNotice {
    /// Parses the marker file. A malformed marker still fences the server.
    fn parse(message: &str) -> Self {
        let message = message.trim();
        let (by, marker_name) = message.split_once(' ').unwrap_or((message, ""));
        let reason =
            FenceReason::ALL.into_iter().find(|reason| reason.marker_name() == marker_name);
        Self {
            by: by.parse().unwrap_or_default(),
            reason: reason.unwrap_or(FenceReason::Recovered),
        }
    }
}

/// This server's fencing state.
#[derive(Debug)]
pub(crate) struct Fence {
    notice: watch::Sender<Option<FenceNotice>>,
    /// Marker file. It is next to the log, so that deleting the log removes it. `None` for an
    /// in-memory log.
    marker: Option<PathBuf>,
}

impl Fence {
    /// Loads the state from the marker in the log's directory.
    pub(crate) fn load(directory: Option<&Path>) -> Self {
        let marker = directory.map(marker);
        let message = marker.as_ref().and_then(|marker| std::fs::read_to_string(marker).ok());
        let notice = message.map(|message| FenceNotice::parse(&message));
        if let Some(notice) = notice {
            tracing::error!("{}", notice.reason.message());
        }
        Self { notice: watch::Sender::new(notice), marker }
    }

    /// Returns the reason if this server is fenced.
    pub(crate) fn reason(&self) -> Option<FenceReason> {
        self.notice.borrow().map(|notice| notice.reason)
    }

    /// Subscribes to changes of the fencing state.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<FenceNotice>> {
        self.notice.subscribe()
    }

    /// Fences this server and persists the marker.
    pub(crate) fn set(&self, by: u64, reason: FenceReason) {
        if self
            .notice
            .send_replace(Some(FenceNotice { by, reason }))
            .is_some_and(|notice| notice.reason == reason)
        {
            return;
        }
        tracing::error!(by, "{}", reason.message());
        // This blocking write is acceptable: it happens at most once per log.
        let message = format!("{by} {}", reason.marker_name());
        let written =
            self.marker.as_ref().map(|marker| fs::write_atomic(marker, message.as_bytes(), 0o600));
        if let Some(Err(error)) = written {
            // The server is fenced again after its next start.
            tracing::warn!(%error, "failed to persist the fencing marker");
        }
    }

    /// Lifts the fence after the server has rejoined a cluster.
    pub(crate) fn lift(&self) {
        tracing::info!("server rejoined a cluster and is no longer fenced");
        let removed = self.marker.as_ref().and_then(|marker| marker.parent()).map(remove_marker);
        if let Some(Err(error)) = removed {
            tracing::warn!(%error, "failed to remove the fencing marker");
        }
        self.notice.send_replace(None);
    }
}

/// Removes the fencing marker in `directory`, if there is one.
pub(crate) fn remove_marker(directory: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(marker(directory)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn marker(directory: &Path) -> PathBuf {
    directory.join("given-up")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fence_persists_until_lifted() {
        let dir = tempfile::tempdir().unwrap();
        let load = || Fence::load(Some(dir.path()));
        assert_eq!(load().reason(), None);
        for reason in FenceReason::ALL {
            load().set(7, reason);
            assert_eq!(*load().subscribe().borrow(), Some(FenceNotice { by: 7, reason }));
        }
        load().lift();
        assert_eq!(load().reason(), None);
        // The format of older versions.
        assert_eq!(FenceNotice::parse("9"), FenceNotice { by: 9, reason: FenceReason::Recovered });
    }
}
