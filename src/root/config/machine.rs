//! The record that ties a data directory to one machine.
//!
//! A copy of a disk has the node's ID and secret, but not the firmware's UUID, and usually not
//! `/etc/machine-id`. The agent compares both before it starts, and `stead node take-over` accepts
//! the new machine. [`stead_cluster::takeover`] then keeps the former one out.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use serde::{Deserialize, Serialize};
use stead_cluster::takeover;
use stead_sys::fs::write_atomic;

/// Name of the record in the data directory.
pub const FILE: &str = "machine.json";
const SYSTEM_ID: &str = "/etc/machine-id";
const HARDWARE_IDS: [&str; 2] =
    ["/sys/class/dmi/id/product_uuid", "/sys/firmware/devicetree/base/serial-number"];
const MAX_ID_CHARS: usize = 64;

/// The IDs of a machine. Each is `None` if it is unknown, or does not survive a reboot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Machine {
    hardware: Option<String>,
    system: Option<String>,
}

impl Machine {
    fn detect() -> Self {
        // A container sees the firmware of whichever host runs it.
        let is_container = Path::new("/run/systemd/container").exists();
        Self {
            hardware: HARDWARE_IDS.into_iter().find_map(read_id).filter(|_| !is_container),
            system: read_id(SYSTEM_ID).filter(|_| !is_system_id_transient()),
        }
    }

    /// Names an ID that both machines have, with different values.
    fn difference(&self, other: &Self) -> Option<&'static str> {
        let ids = [
            ("the firmware's ID", &self.hardware, &other.hardware),
            (SYSTEM_ID, &self.system, &other.system),
        ];
        let found = ids.into_iter().find(|(_, a, b)| a.is_some() && b.is_some() && a != b);
        found.map(|(name, ..)| name)
    }
}

fn read_id(path: &str) -> Option<String> {
    let text = fs::read_to_string(path).ok()?.to_ascii_lowercase();
    let id: String = text.chars().filter(char::is_ascii_alphanumeric).take(MAX_ID_CHARS).collect();
    (!id.is_empty() && id != "uninitialized").then_some(id)
}

/// With a read-only `/etc` or a root in memory, systemd generates the ID at each boot.
fn is_system_id_transient() -> bool {
    let device = |path: &str| fs::metadata(path).ok().map(|it| it.dev());
    statfs(SYSTEM_ID).is_ok_and(|it| it.filesystem_type() == TMPFS_MAGIC)
        && [device("/run"), device("/")].contains(&device(SYSTEM_ID))
}

/// The content of [`FILE`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct MachineRecord {
    machine: Machine,
    /// The value of [`takeover::CLAIM`] that the node registers with.
    pub claim: String,
    /// The reason for which the servers refused this machine.
    pub refusal: Option<String>,
    /// The boot in which a single server accepted this machine without a command.
    pub adopted_in: Option<String>,
}

impl MachineRecord {
    /// Returns `None` if the record is missing or damaged. The servers still check the claim.
    pub fn load(data_dir: &Path) -> Option<Self> {
        stead_sys::json::from_slice(&fs::read(data_dir.join(FILE)).ok()?).ok()
    }

    /// Returns the record for a directory without one. Its claim depends only on the machine.
    pub fn initial() -> Self {
        let machine = Machine::detect();
        let [hardware, system] =
            [&machine.hardware, &machine.system].map(|id| id.as_deref().unwrap_or("none"));
        let claim = takeover::first_claim(&format!("{hardware}/{system}"));
        Self { machine, claim, ..Self::default() }
    }

    /// Returns a record with which this machine replaces any other as the node.
    pub fn takeover() -> Self {
        Self { claim: takeover::new_claim(), ..Self::initial() }
    }

    /// Returns the reason why this machine may not use the directory.
    pub fn conflict(&self) -> Option<String> {
        self.refusal.clone().or_else(|| {
            let id = self.machine.difference(&Machine::detect())?;
            Some(format!("it was last used on another machine ({id} differs)"))
        })
    }

    /// Stores the record atomically.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        write_atomic(&data_dir.join(FILE), &serde_json::to_vec_pretty(self)?, 0o600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_id_reveals_a_copy_and_an_unknown_id_does_not() {
        let machine = |hardware: Option<&str>, system: Option<&str>| Machine {
            hardware: hardware.map(str::to_owned),
            system: system.map(str::to_owned),
        };
        let original = machine(Some("a"), Some("1"));
        for (hardware, system, is_copy) in [
            (Some("a"), Some("1"), false),
            (Some("b"), Some("1"), true),
            (Some("a"), Some("2"), true),
            (None, Some("2"), true),
            (None, Some("1"), false),
            (Some("a"), None, false),
        ] {
            let other = machine(hardware, system);
            assert_eq!(original.difference(&other).is_some(), is_copy, "{other:?}");
        }
    }
}
