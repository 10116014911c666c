//! Finds damaged and missing files in the data directory, and names the way to recover from each.
//!
//! The full check reads every database, so it runs only for `doctor` and after a failed start. A
//! start that can succeed despite a lost file runs the cheap checks, and logs their results.

use std::fmt;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stead_cluster::pki::ca::CertificateAuthority;
use stead_cluster::pki::tls::Tls;
use stead_config::Config;
use stead_model::RootKey;
use stead_raft::StorageFault;
use stead_server::secrets::{FileError, KeyEncryptionKey};
use stead_state::{State, disk};
use stead_sys::error::chain;
use stead_sys::fs::anonymous_file;

const GUIDE: &str = "see \"Damaged or missing files\" in docs/guides/disaster-recovery.md";
/// Size of the index file that SQLite creates beside a database, even to read it.
const WAL_INDEX_BYTES: usize = 32 << 10;

/// A damaged or missing file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileProblem {
    pub path: PathBuf,
    /// Continues a sentence that starts with the path.
    pub cause: String,
    /// The recovery steps.
    pub hint: String,
    /// Whether the problem stops the agent, or makes stored data unreadable.
    pub is_severe: bool,
}

impl FileProblem {
    fn severe(path: PathBuf, cause: impl Into<String>, steps: &str) -> Self {
        Self { path, cause: cause.into(), hint: format!("{steps}; {GUIDE}"), is_severe: true }
    }

    fn minor(path: PathBuf, cause: &str, steps: &str) -> Self {
        Self { is_severe: false, ..Self::severe(path, cause, steps) }
    }

    /// Returns this problem, unless `directory` is inaccessible or full. An intact file then fails
    /// its check too, and the recovery steps would discard it.
    fn confirmed_in(self, directory: &Path) -> Self {
        let probe = anonymous_file(directory)
            .and_then(|mut file| file.write_all(&vec![0; WAL_INDEX_BYTES]));
        let Err(error) = probe else { return self };
        let steps = "run the command as root, and make sure that the disk is writable and not full";
        Self::minor(directory.to_owned(), &format!("cannot be checked: {error}"), steps)
    }

    /// Returns the path and the cause as one sentence.
    pub(crate) fn summary(&self) -> String {
        format!("{} {}", self.path.display(), self.cause)
    }
}

impl fmt::Display for FileProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\nhint: {}", self.summary(), self.hint)
    }
}

/// Checks every database and key file. Changes none of them.
pub(crate) fn check_all(config: &Config) -> Vec<FileProblem> {
    let obstacle = super::data_disks::obstacle(config).or_else(|| super::machine::obstacle(config));
    if let Some((cause, hint)) = obstacle {
        let (path, cause) = (config.data_dir.clone(), format!("is unavailable: {cause}"));
        return vec![FileProblem { path, cause, hint, is_severe: true }];
    }
    let mut problems = Vec::new();
    if config.server.is_some() {
        let directory = config.data_dir.join("server");
        problems.extend(match stead_raft::check_storage(&directory, &config.name) {
            Ok(state) => key_file(&directory, &state.unwrap_or_else(State::new)),
            Err(fault) => Some(storage_problem(&directory, fault).confirmed_in(&directory)),
        });
    }
    if let Some(client) = &config.client {
        let path = client.node.state_dir.join("client.db");
        if let Err(cause) = disk::check_integrity(&path) {
            let steps = format!(
                "{}, then start the agent; it restarts this node's tasks and deletes their \
                 allocation directories and logs; volumes are kept",
                move_aside(&path)
            );
            let problem = FileProblem::severe(path, format!("is damaged: {cause}"), &steps);
            problems.push(problem.confirmed_in(&client.node.state_dir));
        }
    }
    problems.extend(certificates(config).map(|one| one.confirmed_in(&config.data_dir)));
    problems.extend(missing_files(config));
    problems
}

/// Adds the severe problems in the data directory, if there are any, to a startup error.
pub(super) fn explain(error: anyhow::Error, config: &Config) -> anyhow::Error {
    let problems = check_all(config).into_iter().filter(|problem| problem.is_severe);
    let problems: Vec<String> = problems.map(|problem| problem.to_string()).collect();
    if problems.is_empty() {
        return error;
    }
    anyhow::anyhow!("{error:#}\n{}", problems.join("\n"))
}

/// Logs the missing files that the agent starts without. Must run before the agent creates them.
pub(super) fn log_missing_files(config: &Config) {
    missing_files(config).iter().for_each(log);
}

/// Logs an error if the key file of a running server cannot decrypt its state.
pub(super) fn log_lost_key(directory: &Path, state: &State) {
    key_file(directory, state).iter().for_each(log);
}

fn log(problem: &FileProblem) {
    if problem.is_severe {
        tracing::error!("{}; hint: {}", problem.summary(), problem.hint);
    } else {
        tracing::warn!("{}; hint: {}", problem.summary(), problem.hint);
    }
}

/// Returns the step that sets a database aside together with its write-ahead log.
fn move_aside(database: &Path) -> String {
    format!("stop the agent and move {}* to another directory", database.display())
}

fn storage_problem(directory: &Path, fault: StorageFault) -> FileProblem {
    let (log, state) = (directory.join("raft.db"), directory.join("state.db"));
    let start_over = format!(
        "move {} to another directory and start the agent; then run `stead operator snapshot \
         restore` on a single server, or `stead operator grow -to 3` if other servers are running",
        directory.display()
    );
    match fault {
        StorageFault::LogDamaged(cause) => {
            let steps = format!(
                "{}, then start the agent; a single server rebuilds the file from state.db",
                move_aside(&log)
            );
            FileProblem::severe(log, format!("is damaged: {cause}"), &steps)
        }
        StorageFault::LogRebuildable => FileProblem::minor(
            log,
            "is missing or empty",
            "restart the agent, which rebuilds the file from state.db",
        ),
        StorageFault::StateDamaged(cause) => {
            let steps = format!(
                "{}, then start the agent; it rebuilds the file if raft.db has the whole \
                 history, and otherwise names the steps to restore a snapshot",
                move_aside(&state)
            );
            FileProblem::severe(state, format!("is damaged: {cause}"), &steps)
        }
        StorageFault::StateLost => FileProblem::severe(
            state,
            "is missing or outdated, and raft.db no longer has the entries to rebuild it",
            &start_over,
        ),
        _ => FileProblem::severe(
            log,
            "is missing or empty, so this server has lost its identity and its votes",
            &start_over,
        ),
    }
}

/// Checks that the key file is valid, and decrypts the active root key and every variable.
fn key_file(directory: &Path, state: &State) -> Option<FileProblem> {
    const STEPS: &str = "stop the agent, copy the file from a backup or another server with mode \
        0600, and start the agent; or restore a snapshot that was saved with a passphrase; or, to \
        give up the variables, delete the file if it is invalid, run `stead operator root keyring \
        rotate -now` and write or purge each variable";
    let path = KeyEncryptionKey::path(directory);
    let key = match KeyEncryptionKey::read(directory) {
        Ok(key) => key,
        Err(FileError::Open { .. }) => {
            let cause = "is accessible to other users";
            return Some(FileProblem::severe(path, cause, "set its mode with `chmod 600`"));
        }
        Err(FileError::Read { source, .. }) => {
            return Some(FileProblem::severe(path, format!("is unreadable: {source}"), STEPS));
        }
        Err(_) => return Some(FileProblem::severe(path, "does not contain a valid key", STEPS)),
    };
    let is_lost = |root_key: &Arc<RootKey>| !key.as_ref().is_some_and(|key| key.decrypts(root_key));
    let root_keys = state.variables().filter_map(|one| state.root_key(&one.sealed.key_id));
    let lost_variables = root_keys.filter(|root_key| is_lost(root_key)).count();
    if lost_variables == 0 && !state.active_root_key().is_some_and(is_lost) {
        return None;
    }
    let status = if key.is_some() { "was lost and has been replaced" } else { "is missing" };
    let cause = format!("{status}; variables that cannot be decrypted: {lost_variables}");
    Some(FileProblem::severe(path, cause, STEPS))
}

const REJOIN: &str = "copy the file from a backup; or move the `tls` directory elsewhere and join \
    again with a token from `stead operator join-token`; a single server creates a new CA instead";

/// Checks the files of the built-in CA.
fn certificates(config: &Config) -> Option<FileProblem> {
    let files = config.tls.as_ref().filter(|files| files.is_own && files.cert.exists())?;
    // A client that is about to become a server still has its client certificate.
    let is_server = config.server.is_some() && config.data_dir.join("server/raft.db").exists();
    let cause =
        match (Tls::load(files, &config.region, is_server), CertificateAuthority::open(files)) {
            (Err(error), _) => chain(&error),
            (_, Err(error)) => format!("ca-key.pem: {}", chain(&error)),
            (Ok(_), Ok(_)) => return None,
        };
    let cause = format!("has a damaged or missing file: {cause}");
    Some(FileProblem::severe(config.data_dir.join("tls"), cause, REJOIN))
}

/// Finds the files whose absence does not stop the agent.
fn missing_files(config: &Config) -> Vec<FileProblem> {
    let mut problems = Vec::new();
    if let Some(directory) = config.client.as_ref().map(|client| &client.node.state_dir) {
        let [journal, id, secret] =
            ["client.db", "client-id", "secret-id"].map(|name| directory.join(name));
        let has_journal = !disk::is_missing_or_empty(&journal);
        if !has_journal && id.exists() {
            let steps = "none needed: the agent restarts this node's tasks and deletes their \
                         allocation directories and logs; volumes are kept";
            problems.push(FileProblem::minor(journal, "is missing or empty", steps));
        }
        if has_journal && !id.exists() {
            let cause = "is missing, so this host registers as a new node";
            problems.push(FileProblem::minor(
                id,
                cause,
                "copy the file from a backup to keep the node",
            ));
        } else if has_journal && !secret.exists() {
            let cause = "is missing, so the servers reject this node";
            let steps = "copy the file from a backup, or delete `client-id` beside it to register \
                as a new node; then restart the agent";
            problems.push(FileProblem::severe(secret, cause, steps));
        }
    }
    let own_files = config.tls.as_ref().filter(|files| files.is_own && files.cert.exists());
    if let Some(files) = own_files.filter(|_| config.data_dir.join("server/raft.db").exists()) {
        let ca_key = files.ca.with_file_name("ca-key.pem");
        if config.server.is_some() && !ca_key.exists() {
            let cause = "is missing, so this server cannot issue join tokens or renew certificates";
            problems.push(FileProblem::minor(ca_key, cause, REJOIN));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_not_reported_in_a_directory_that_cannot_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let damaged = FileProblem::severe(dir.path().join("raft.db"), "is damaged", "move it");
        assert_eq!(damaged.clone().confirmed_in(dir.path()), damaged);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        let unchecked = damaged.confirmed_in(&dir.path().join("unreachable"));
        assert!(!unchecked.is_severe && unchecked.cause.starts_with("cannot be checked"));
    }
}
