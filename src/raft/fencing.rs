//! A server that the cluster goes on without: it leads nobody and writes nothing any more, whatever majority it finds.
//!
//! A server that was recovered (`recovery.rs`) does not listen to those that were given up. When they are there after all,
//! they may be most of the cluster that they know, and would go on beside it: two clusters that run the same jobs. So they are
//! told when they call, and keep it in mind, until a cluster has them that does not have who told them.
//!
//! Another is one whose history is not that of the leader (`net/history.rs`). It stays out until it has other data.

use std::path::{Path, PathBuf};

use stead_sys::fs;
use tokio::sync::watch;

/// Why it goes on without this server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Why {
    /// Another was recovered.
    Recovered,
    /// The disk of this one is older than it was.
    Older,
    /// That of the leader is.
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

    /// What such a server says instead of what is asked of it.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Recovered => {
                "the cluster was recovered on another server and goes on without this one; to have it join as a new one, stop it, delete \
                 `server` in its data directory, and start it; to go on with what this one knows instead, stop the other and run \
                 `stead operator raft recover` here"
            }
            Self::Older => {
                "the disk of this server is older than it was, as after a snapshot of the machine was put back: it lacks what it had told \
                 the others to be safe, and may not vote; to have it join as a new one, stop it, delete `server` in its data directory, \
                 start it, and run `stead operator grow`"
            }
            Self::Newer => {
                "this server has more than the one that leads, whose disk is older than it was, as after a snapshot of the machine was put \
                 back; to go on with what the leader has, stop this one, delete `server` in its data directory, and start it; to go on \
                 with what this one has instead, stop the other and run `stead operator raft recover` here"
            }
        }
    }

    /// Whether it may not even vote: what it has must not count.
    pub(crate) fn is_barred(self) -> bool {
        matches!(self, Self::Older | Self::Newer)
    }
}

/// Who told it, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Told {
    pub(crate) by: u64,
    pub(crate) why: Why,
}

impl Told {
    /// As it is marked. A mark without a name is one all the same.
    fn parse(text: &str) -> Self {
        let text = text.trim();
        let (by, word) = text.split_once(' ').unwrap_or((text, ""));
        let why = Why::ALL.into_iter().find(|why| why.word() == word);
        Self { by: by.parse().unwrap_or_default(), why: why.unwrap_or(Why::Recovered) }
    }
}

/// Whether this server is one.
#[derive(Debug)]
pub(crate) struct Outcast {
    told: watch::Sender<Option<Told>>,
    /// Beside the log, so that it goes with it; none when nothing is kept.
    mark: Option<PathBuf>,
}

impl Outcast {
    /// As it is known in the directory of the log.
    pub(crate) fn known(directory: Option<&Path>) -> Self {
        let mark = directory.map(mark);
        let text = mark.as_ref().and_then(|mark| std::fs::read_to_string(mark).ok());
        let told = text.map(|text| Told::parse(&text));
        if let Some(told) = told {
            tracing::error!("{}", told.why.text());
        }
        Self { told: watch::Sender::new(told), mark }
    }

    /// Why it is one, if it is.
    pub(crate) fn why(&self) -> Option<Why> {
        self.told.borrow().map(|told| told.why)
    }

    /// The same with who told it, now and from now on.
    pub(crate) fn follow(&self) -> watch::Receiver<Option<Told>> {
        self.told.subscribe()
    }

    /// Takes it to heart.
    pub(crate) fn tell(&self, by: u64, why: Why) {
        if self.told.send_replace(Some(Told { by, why })).is_some_and(|told| told.why == why) {
            return;
        }
        tracing::error!(by, "{}", why.text());
        // Once in the life of a log: nobody waits for longer than a moment.
        let text = format!("{by} {}", why.word());
        let kept = self.mark.as_ref().map(|mark| fs::write_atomic(mark, text.as_bytes(), 0o600));
        if let Some(Err(error)) = kept {
            // It is told again after the next start.
            tracing::warn!(%error, "that this server was given up cannot be kept in mind");
        }
    }

    /// A cluster has it again.
    pub(crate) fn take_back(&self) {
        tracing::info!("this server belongs to a cluster again");
        let forgiven = self.mark.as_ref().and_then(|mark| mark.parent()).map(forgive);
        if let Some(Err(error)) = forgiven {
            tracing::warn!(%error, "that this server was given up stays marked");
        }
        self.told.send_replace(None);
    }
}

/// The server whose log is in `directory` goes on as a cluster of its own.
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
        // As earlier versions marked it.
        assert_eq!(Told::parse("9"), Told { by: 9, why: Why::Recovered });
    }
}
