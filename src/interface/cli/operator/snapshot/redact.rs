//! The `operator snapshot redact` command, which needs no agent.

use std::path::{Path, PathBuf};

use serde_json::Value;
use serde_json::value::to_raw_value;
use stead_model::snapshot::SealedKeyring;
use stead_model::{Manifest, StoredRow};

use super::{open, read_failure};
use crate::exit::{Failure, Outcome};
use crate::operator::redact::{MASK, redact};
use crate::output;

/// Remove the keys and secrets from a snapshot file, in order to share it
///
/// Overwrites the file, which can then be inspected but no longer restored. Keys, tokens, the items
/// of variables, job files, templates and environment values are masked. No agent is needed.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Snapshot file
    file: PathBuf,
}

pub(super) const NOTE: &str = "note: a redacted snapshot cannot be restored, so it is not a backup";

pub(crate) fn run(args: &Args) -> Outcome {
    // The rewrite would replace a symlink, and leave the secrets in its target.
    let path = args.file.canonicalize().map_err(|error| read_failure(&args.file)(&error))?;
    rewrite(&path)?;
    output::line("Snapshot redacted");
    output::note(NOTE);
    Ok(0)
}

/// Whether a snapshot has been redacted. It then names a key that no server has.
pub(super) fn is_redacted(manifest: &Manifest) -> bool {
    manifest.keyring.key_id.as_str() == MASK
}

/// Replaces the snapshot with its redacted form. The file is unchanged on failure.
pub(super) fn rewrite(path: &Path) -> Result<(), Failure> {
    let mut snapshot = open(path)?;
    let mut rows = Vec::new();
    for row in snapshot.by_ref() {
        let StoredRow(table, key, raw) = row.map_err(|error| read_failure(path)(&error))?;
        let redacted = stead_sys::json::from_str(raw.get()).and_then(|mut value: Value| {
            redact(&mut value);
            to_raw_value(&value)
        });
        rows.push(StoredRow(table, key, redacted.map_err(|error| read_failure(path)(&error))?));
    }
    let keyring = SealedKeyring { key_id: MASK.into(), under_passphrase: None };
    let manifest = Manifest { keyring, ..snapshot.manifest };
    let mut bytes = Vec::new();
    stead_api::snapshot::write(&mut bytes, manifest, || rows.iter().cloned())
        .and_then(|()| stead_sys::fs::write_atomic(path, &bytes, 0o600))
        .map_err(|error| {
            Failure::with_context(&format!("failed to write {}", path.display()), &error)
        })
}
