//! The paths at which volumes are staged and published.
//!
//! ```text
//! <state_dir>/csi/<plugin>/                   the plugin's `stage_publish_base_dir`
//! ├─ staging/<volume>/                        shared by the allocations on the node
//! └─ per-alloc/<alloc id>/<volume>/<ro|rw>    bound into the allocation's tasks
//! ```
//!
//! Pure: no I/O, clock or randomness.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use stead_model::AllocId;

/// Number of characters of an ID that appear in its file name.
const READABLE_CHARS: usize = 48;
/// Number of hexadecimal digits of the hash that makes a file name unique.
const HASH_DIGITS: usize = 32;

/// A volume of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct VolumeKey {
    pub namespace: String,
    pub id: String,
}

impl VolumeKey {
    /// Returns the staging directory, relative to the plugin's directory.
    pub(super) fn staging(&self) -> PathBuf {
        Path::new("staging").join(file_name(&self.namespace, &self.id))
    }
}

/// One allocation's use of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MountKey {
    pub alloc: AllocId,
    pub volume: VolumeKey,
    pub read_only: bool,
}

impl MountKey {
    /// Returns the key of the journal record.
    pub(super) fn name(&self) -> String {
        let volume = file_name(&self.volume.namespace, &self.volume.id);
        let access = if self.read_only { "ro" } else { "rw" };
        format!("{}/{volume}/{access}", readable(self.alloc.as_str()))
    }

    /// Returns the mount point, relative to the plugin's directory.
    pub(super) fn target(&self) -> PathBuf {
        Path::new("per-alloc").join(self.name())
    }
}

/// Returns the host directory of a plugin. All its instances share it.
pub(super) fn plugin_dir(root: &Path, plugin: &str) -> PathBuf {
    root.join(file_name("", plugin))
}

/// Returns a file name that is unique for an ID of any length and content.
fn file_name(scope: &str, id: &str) -> String {
    let mut hash = format!("{:x}", Sha256::digest(format!("{}:{scope}{id}", scope.len())));
    hash.truncate(HASH_DIGITS);
    format!("{}-{hash}", readable(id))
}

fn readable(id: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' };
    id.chars().take(READABLE_CHARS).map(safe).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Component;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_volume_has_its_own_directory_below_the_plugins(
            text in "[a/.\\[\\]é ]{0,300}",
            one in 0_usize..300,
            other in 0_usize..300,
        ) {
            let split = |at: usize| VolumeKey {
                namespace: text.chars().take(at).collect(),
                id: text.chars().skip(at).collect(),
            };
            let (one, other) = (split(one), split(other));
            prop_assert_eq!(one == other, one.staging() == other.staging());
            let target = MountKey { alloc: "../a".into(), volume: one, read_only: true }.target();
            let is_name = |part: Component<'_>| matches!(part, Component::Normal(name) if name.len() < 256);
            prop_assert_eq!(target.components().filter(|part| is_name(*part)).count(), 4);
            prop_assert_eq!(target.components().count(), 4);
        }
    }
}
