//! The body of `PUT /v1/backup/restore` and `PUT /v1/backup/files`.
//!
//! Pure: no I/O, clock or randomness.

use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_sys::text::excerpt;
use stead_view::RestoreRequest;

const MAX_PATH_BYTES: usize = 4096;

/// A request to restore or list data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Selects the backup and its items.
    #[serde(flatten)]
    pub subject: RestoreRequest,
    #[serde(flatten)]
    pub options: Options,
}

/// The part of a request that a leader of version 0.2.0 ignores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub struct Options {
    /// A file or directory, relative to the volume. Empty for all of it.
    pub path: String,
    /// Name of the node that receives a copy, or the data of a node that is gone.
    pub to: String,
    /// Name of the backup target. Empty for the first.
    pub target: String,
    /// Whether to write below the mount point of a disk that is not mounted.
    pub without_disk: bool,
    /// Whether only the job's databases are restored, by loading their dumps.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub load_dump: bool,
    /// Whether a job also gets the domains, public ports and logins that it has in the backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub old_access: bool,
    /// Whether only the files that do not exist are restored.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_missing: bool,
}

impl Request {
    /// Returns [`Options::path`] as a relative path without `.`.
    pub(crate) fn path(&self) -> Result<PathBuf, String> {
        let text = &self.options.path;
        let parts = Path::new(text).components();
        if !text.is_empty() && self.subject.volume.is_empty() {
            return Err("a path needs a volume; hint: use -volume".to_owned());
        }
        let leaves_volume = parts.clone().any(|part| part == Component::ParentDir);
        if leaves_volume || text.len() > MAX_PATH_BYTES || text.contains('\0') {
            return Err(format!(
                "invalid path `{}`: expected a path in the volume, without `..` and of at most \
                 {MAX_PATH_BYTES} bytes",
                excerpt(text)
            ));
        }
        Ok(parts.filter(|part| matches!(part, Component::Normal(_))).collect())
    }
}
