//! Fencing: stops a server that the cluster has continued without. A fenced server never leads or
//! writes, even if it finds a majority.
//!
//! After a forced recovery (`recovery.rs`), the surviving server rejects the removed ones. If they
//! return, they may form a majority of their old membership and run the same jobs in a second
//! cluster. So the survivor fences them when they call. The fence persists until the server follows
//! a leader whose membership does not include the server that fenced it.
//!
//! A server whose log diverges from the leader's (`net/divergence.rs`) is also fenced, until its
//! data is replaced.

use std::path::{Path, PathBuf};

use stead_sys::fs;
use tokio::sync::watch;

/// Reason for fencing a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Why {
    /// A forced recovery on another server removed this one.
    Recovered,
    /// This server's disk was rolled back.
    Older,
    /// The leader's disk was rolled back.
    Newer,
}

impl Why {
    const ALL: [Self; 3] = [Self::Recovered, Self::Older, Self::Newer];

    fn word(self) -> &'static str {
        match self {
            Self::Recovered => "recovered",
            Self::Older => "older",
            Self::Newer => "newer",
        }
    }

    /// Returns the error message of a server fenced for this reason.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Recovered => {
                "this server was removed by a forced recovery on another server; hint: to \
                 rejoin as a new member, stop it, delete `server` in its data directory and \
                 start it again; to continue from this server's data instead, stop the other \
                 server and run `stead operator raft recover` here"
            }
            Self::Older => {
                "this server's disk was rolled back, for example to a VM snapshot: it lacks \
                 entries that it acknowledged and may not vote; hint: to rejoin as a new \
                 member, stop it, delete `server` in its data directory, start it again and \
                 run `stead operator grow`"
            }
            Self::Newer => {
                "this server has entries that the leader lacks because the leader's disk was \
                 rolled back, for example to a VM snapshot; hint: to continue from the \
                 leader's data, stop this server, delete `server` in its data directory and \
                 start it again; to continue from this server's data instead, stop the leader \
                 and run `stead operator raft recover` here"
            }
        }
    }

    /// Returns whether the server must also reject votes and appends, because its log must not
    /// count.
    pub(crate) fn is_barred(self) -> bool {
        matches!(self, Self::Older | Self::Newer)
    }
}

/// The server that caused the fence, and the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Told {
    pub(crate) by: u64,
    pub(crate) why: Why,
}

impl Told {
    /// Parses the marker file. A malformed marker still fences the server.
    fn parse(text: &str) -> Self {
        let text = text.trim();
        let (by, word) = text.split_once(' ').unwrap_or((text, ""));
        let why = Why::ALL.into_iter().find(|why| why.word() == word);
        Self { by: by.parse().unwrap_or_default(), why: why.unwrap_or(Why::Recovered) }
    }
}

/// This server's fencing state.
#[derive(Debug)]
pub(crate) struct Outcast {
    told: watch::Sender<Option<Told>>,
    /// Marker file. It is next to the log, so that deleting the log removes it. `None` for an
    /// in-memory log.
    mark: Option<PathBuf>,
}

impl Outcast {
    /// Loads the state from the marker in the log's directory.
    pub(crate) fn known(directory: Option<&Path>) -> Self {
        let mark = directory.map(mark);
        let text = mark.as_ref().and_then(|mark| std::fs::read_to_string(mark).ok());
        let told = text.map(|text| Told::parse(&text));
        if let Some(told) = told {
            tracing::error!("{}", told.why.text());
        }
        Self { told: watch::Sender::new(told), mark }
    }

    /// Returns the reason if this server is fenced.
    pub(crate) fn why(&self) -> Option<Why> {
        self.told.borrow().map(|told| told.why)
    }

    /// Subscribes to changes of the fencing state.
    pub(crate) fn follow(&self) -> watch::Receiver<Option<Told>> {
        self.told.subscribe()
    }

    /// Fences this server and persists the marker.
    pub(crate) fn tell(&self, by: u64, why: Why) {
        if self.told.send_replace(Some(Told { by, why })).is_some_and(|told| told.why == why) {
            return;
        }
        tracing::error!(by, "{}", why.text());
        // This blocking write is acceptable: it happens at most once per log.
        let text = format!("{by} {}", why.word());
        let kept = self.mark.as_ref().map(|mark| fs::write_atomic(mark, text.as_bytes(), 0o600));
        if let Some(Err(error)) = kept {
            // The server is fenced again after its next start.
            tracing::warn!(%error, "failed to persist the fencing marker");
        }
    }

    /// Lifts the fence after the server has rejoined a cluster.
    pub(crate) fn take_back(&self) {
        tracing::info!("server rejoined a cluster and is no longer fenced");
        let forgiven = self.mark.as_ref().and_then(|mark| mark.parent()).map(forgive);
        if let Some(Err(error)) = forgiven {
            tracing::warn!(%error, "failed to remove the fencing marker");
        }
        self.told.send_replace(None);
    }
}

/// Removes the fencing marker in `directory`, if there is one.
pub(crate) fn forgive(directory: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(mark(directory)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn mark(directory: &Path) -> PathBuf {
    directory.join("given-up")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_kept_in_mind_until_a_cluster_has_it_again() {
        let dir = tempfile::tempdir().unwrap();
        let known = || Outcast::known(Some(dir.path()));
        assert_eq!(known().why(), None);
        for why in Why::ALL {
            known().tell(7, why);
            assert_eq!(*known().follow().borrow(), Some(Told { by: 7, why }));
        }
        known().take_back();
        assert_eq!(known().why(), None);
        // The format of older versions.
        assert_eq!(Told::parse("9"), Told { by: 9, why: Why::Recovered });
    }
}
