//! Changes host sysctls, recording each original value first so that it can be restored.
//!
//! [`Sysctls::restore`] is called only when the bridge is removed, and restores only values that
//! nothing else has changed since. Forwarding stays on if other bridges or tunnels exist, because
//! their owners may rely on it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// Moves unaccepted connections to another listener on the same port when theirs closes (Linux
/// 5.14). Caddy opens a new listener on each reload, and pending connections would otherwise be
/// reset.
pub(crate) const TCP_MIGRATE_REQ: &str = "net/ipv4/tcp_migrate_req";

/// Original and new value of a sysctl.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Change {
    before: String,
    ours: String,
}

/// Sysctls changed since boot. A reboot clears the record file, as it resets the sysctls.
#[derive(Debug)]
pub(crate) struct Sysctls {
    file: PathBuf,
    changes: BTreeMap<String, Change>,
}

impl Sysctls {
    /// Loads the changes recorded by a previous agent.
    pub(crate) fn open(file: PathBuf) -> io::Result<Self> {
        let changes = match std::fs::read(&file) {
            Ok(bytes) => stead_sys::json::from_slice(&bytes).map_err(io::Error::other)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(error),
        };
        Ok(Self { file, changes })
    }

    /// Sets `key`, such as `net/ipv4/ip_forward`. Returns `false` if it already had that value.
    pub(crate) fn set(&mut self, key: &str, value: &str) -> io::Result<bool> {
        let before = read(key)?;
        if before == value {
            return Ok(false);
        }
        // Keep the oldest recorded value as the one to restore.
        let change = self.changes.entry(key.to_owned());
        let change = change.or_insert_with(|| Change { before, ours: String::new() });
        value.clone_into(&mut change.ours);
        self.save()?;
        write(key, value)?;
        Ok(true)
    }

    /// Like [`Self::set`], but only logs a failure. For optional sysctls that the kernel may lack.
    pub(crate) fn set_optional(&mut self, key: &str, value: &str) {
        if let Err(error) = self.set(key, value) {
            tracing::debug!(%error, key, "network: failed to set an optional sysctl");
        }
    }

    /// Repeats the one-time changes that were reset to their original value, and returns their keys.
    /// Any other value is a deliberate one.
    pub(crate) fn reapply(&self) -> Vec<String> {
        let mut keys = Vec::new();
        for (key, change) in &self.changes {
            if (key == TCP_MIGRATE_REQ || key.ends_with("/accept_ra"))
                && read(key).is_ok_and(|now| now == change.before && now != change.ours)
                && write(key, &change.ours).is_ok()
            {
                keys.push(key.clone());
            }
        }
        keys
    }

    /// Returns the files of the changed sysctls.
    pub(crate) fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.changes.keys().map(|key| path(key))
    }

    /// Returns whether stead has changed `key` since boot.
    pub(crate) fn is_changed(&self, key: &str) -> bool {
        self.changes.contains_key(key)
    }

    /// Restores each changed sysctl that `should_restore` accepts and that still has the value set
    /// here. Clears the record, but with `remembers` keeps the sysctls that stay changed in it.
    pub(crate) fn restore(
        &mut self,
        should_restore: impl Fn(&str) -> bool,
        remembers: bool,
    ) -> io::Result<()> {
        let mut result = Ok(());
        for (key, change) in std::mem::take(&mut self.changes).into_iter().rev() {
            // A per-link sysctl is gone if the link is.
            let still_ours = read(&key).is_ok_and(|now| now == change.ours);
            if still_ours && should_restore(&key) {
                let written = write(&key, &change.before);
                result = result.and(written);
            } else if still_ours && remembers {
                self.changes.insert(key, change);
            }
        }
        if !self.changes.is_empty() {
            let saved = self.save();
            return result.and(saved);
        }
        let removed = stead_sys::fs::remove_with_temporaries(&self.file);
        result.and(removed)
    }

    fn save(&self) -> io::Result<()> {
        if let Some(parent) = self.file.parent() {
            std::fs::create_dir_all(parent)?;
        }
        let bytes = serde_json::to_vec(&self.changes).map_err(io::Error::other)?;
        stead_sys::fs::write_atomic(&self.file, &bytes, 0o644)
    }
}

/// Returns whether IPv6 is enabled on the host.
pub(crate) fn has_ipv6() -> bool {
    read("net/ipv6/conf/all/disable_ipv6").is_ok_and(|value| value == "0")
}

/// Disables IPv6 on a bridge port's host side, where it would configure an address and multicast it
/// to all other ports. Bridged traffic is unaffected.
pub(crate) fn disable_ipv6(port: &str) {
    // Best effort. The key is missing without IPv6.
    write(&format!("net/ipv6/conf/{port}/disable_ipv6"), "1").unwrap_or_default();
}

/// Returns the links with `accept_ra = 1`, which accept router advertisements only while forwarding
/// is off.
pub(crate) fn links_accepting_ra() -> Vec<String> {
    let Ok(entries) = std::fs::read_dir("/proc/sys/net/ipv6/conf") else { return Vec::new() };
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    let accepts_ra = |name: &String| {
        !matches!(name.as_str(), "all" | "lo")
            && read(&format!("net/ipv6/conf/{name}/accept_ra")).is_ok_and(|value| value == "1")
    };
    names.filter(accepts_ra).collect()
}

/// Names a sysctl for the operator.
pub(crate) fn describe(key: &str) -> String {
    format!("sysctl `{}`", key.replace('/', "."))
}

pub(crate) fn read(key: &str) -> io::Result<String> {
    Ok(std::fs::read_to_string(path(key))?.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Sets a sysctl without recording it.
pub(crate) fn write(key: &str, value: &str) -> io::Result<()> {
    std::fs::write(path(key), value)
}

fn path(key: &str) -> PathBuf {
    Path::new("/proc/sys").join(key)
}
