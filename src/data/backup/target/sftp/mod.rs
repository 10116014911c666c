//! A repository on an SFTP server, through the host's `ssh` program.
//!
//! All threads share one connection, because a Hetzner Storage Box allows only 10 for all nodes.
//! A lost connection is replaced on the next attempt.

pub(super) mod enroll;
mod session;
mod ssh;

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use session::Session;
use stead_sys::clock;

use super::backend::{self, Entry, IoThread, Store, StoreResult};
use super::location::SftpLocation;
use super::{Failure, TargetError};
use crate::lock;

/// Time for which a failed connection attempt is the result for all waiting threads.
const FAILURE_LIFETIME: Duration = Duration::from_millis(200);

/// Login and server identity. It has no `Debug`, because it holds secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Credentials {
    /// An unencrypted key in a format of OpenSSH. Empty for a password login.
    pub private_key: String,
    pub password: String,
    /// The accepted host keys, each as `<type> <base64>`.
    pub host_keys: Vec<String>,
}

impl Credentials {
    pub(super) fn validate(&self) -> StoreResult<()> {
        if self.private_key.is_empty() && self.password.is_empty() {
            return Err(TargetError::invalid("an SFTP target needs a private key or a password"));
        }
        if self.password.len() > 1000 || self.password.contains(['\n', '\r', '\0']) {
            let message = "invalid SSH password: expected one line of at most 1000 bytes";
            return Err(TargetError::invalid(message));
        }
        if self.host_keys.is_empty() || !self.host_keys.iter().all(|key| is_public_key(key)) {
            return Err(TargetError::invalid("invalid SSH host key: expected `<type> <base64>`"));
        }
        Ok(())
    }
}

fn is_public_key(text: &str) -> bool {
    text.split_once(' ').is_some_and(|(kind, data)| {
        kind.starts_with(|c: char| c.is_ascii_lowercase())
            && kind.chars().all(|c| c.is_ascii_alphanumeric() || "-@.".contains(c))
            && !data.is_empty()
            && data.chars().all(|c| c.is_ascii_alphanumeric() || "+/=".contains(c))
    })
}

enum Connection {
    Closed,
    Open(Arc<Session>),
    Failed(Instant, TargetError),
}

pub(super) struct Sftp {
    location: SftpLocation,
    credentials: Credentials,
    connection: Mutex<Connection>,
    /// Temporary files of writes that lost their connection.
    abandoned: Mutex<Vec<String>>,
    io: IoThread,
}

impl Sftp {
    pub(super) fn new(location: &SftpLocation, credentials: &Credentials) -> StoreResult<Self> {
        Ok(Self {
            location: location.clone(),
            credentials: credentials.clone(),
            connection: Mutex::new(Connection::Closed),
            abandoned: Mutex::default(),
            io: IoThread::start()?,
        })
    }

    fn session(&self) -> StoreResult<Arc<Session>> {
        let mut connection = lock(&self.connection);
        match &*connection {
            Connection::Open(session) => return Ok(Arc::clone(session)),
            // Servers block an address after repeated failed logins.
            Connection::Failed(at, error)
                if error.failure == Failure::Denied || at.elapsed() < FAILURE_LIFETIME =>
            {
                return Err(error.clone());
            }
            Connection::Closed | Connection::Failed(..) => {}
        }
        let opened = self.io.block_on(Session::open(&self.location, &self.credentials));
        let opened = opened.map(Arc::new);
        *connection = match &opened {
            Ok(session) => Connection::Open(Arc::clone(session)),
            Err(error) => Connection::Failed(clock::monotonic(), error.clone()),
        };
        opened
    }

    fn run<T>(&self, work: impl AsyncFnOnce(&Session) -> StoreResult<T>) -> StoreResult<T> {
        let session = self.session()?;
        let result = self.io.block_on(work(&session));
        if result.as_ref().is_err_and(|error| error.failure == Failure::Unreachable) {
            let mut connection = lock(&self.connection);
            if matches!(&*connection, Connection::Open(open) if Arc::ptr_eq(open, &session)) {
                *connection = Connection::Closed;
            }
        }
        result
    }

    fn path(&self, path: &str) -> String {
        format!("{}/{path}", self.location.path.trim_end_matches('/'))
    }
}

impl Store for Sftp {
    fn create(&self) -> StoreResult<()> {
        self.run(async |session| {
            let root = self.path("");
            for (end, _) in root.match_indices('/').filter(|(end, _)| *end > 0) {
                session.create_dir(&root[..end]).await?;
            }
            for dir in backend::directories() {
                session.create_dir(&self.path(dir)).await?;
            }
            Ok(())
        })
    }

    fn list(&self, dir: &str, is_nested: bool) -> StoreResult<Vec<Entry>> {
        self.run(async |session| session.list(&self.path(dir), is_nested).await)
    }

    fn size(&self, path: &str) -> StoreResult<u64> {
        self.run(async |session| session.size(&self.path(path)).await)
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
        self.run(async |session| session.read(&self.path(path), range).await)
    }

    fn write(&self, path: &str, content: &[Bytes]) -> StoreResult<()> {
        let temporary = backend::temporary_path();
        self.run(async |session| {
            let written = session.write(&self.path(""), &temporary, path, content).await;
            if written.as_ref().is_err_and(|error| error.failure == Failure::Unreachable) {
                lock(&self.abandoned).push(self.path(&temporary));
                return written;
            }
            // The old connection can still write to such a file, so it is not reused.
            let abandoned = std::mem::take(&mut *lock(&self.abandoned));
            for path in abandoned {
                session.remove(&path).await.unwrap_or_default();
            }
            written
        })
    }

    fn remove(&self, path: &str) -> StoreResult<()> {
        self.run(async |session| session.remove(&self.path(path)).await)
    }
}
