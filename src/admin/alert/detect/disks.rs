//! Selects the file systems of a host, and finds those that are nearly full.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use stead_model::fault::{FULL_PERCENT, is_disk_full, percent_used};

use crate::event::{Alert, Event};
use crate::ledger::{Finding, Ledger};

/// Use in percent below which an alert ends.
const RECOVERED_PERCENT: u64 = 85;
/// Use in percent at which an open alert is sent again.
const EXHAUSTED_PERCENT: u64 = 99;
const MAX_DISKS: usize = 64;
/// Network file systems are absent, because a query of a lost server never returns.
const LOCAL_TYPES: [&str; 8] = ["bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "xfs", "zfs"];

/// The use of a file system, and an element of the response of `GET /v1/client/alerts/disks`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Disk {
    /// The mount point, or the data directory.
    pub path: String,
    /// Bytes in use.
    pub used: u64,
    /// Free bytes, without those that are reserved for root.
    pub available: u64,
    /// Inodes in use.
    pub used_inodes: u64,
    /// Free inodes.
    pub free_inodes: u64,
}

/// Returns one writable mount point of each local device in the text of `/proc/self/mounts`.
pub fn mount_points(mounts: &str) -> Vec<String> {
    let mut devices = BTreeSet::new();
    let select = |line| {
        let mut fields = str::split(line, ' ');
        let (device, path, kind) = (fields.next()?, fields.next()?, fields.next()?);
        let is_writable = fields.next()?.split(',').any(|option| option == "rw");
        // The datasets of a pool share its free space.
        let device = if kind == "zfs" { device.split('/').next()? } else { device };
        (is_writable && LOCAL_TYPES.contains(&kind) && devices.insert(device))
            .then(|| path.replace("\\040", " "))
    };
    mounts.lines().filter_map(select).take(MAX_DISKS).collect()
}

/// Records the full disks of the hosts. The problems of a host without a report continue.
pub fn scan(ledger: &mut Ledger, hosts: &[(String, Option<Vec<Disk>>)], now: i64) {
    let mut findings = Vec::new();
    for (host, disks) in hosts {
        let prefix = format!("disk {host}:");
        let Some(disks) = disks else {
            let own = ledger.firing().filter(|alert| alert.subject.starts_with(&prefix));
            findings.extend(own.cloned().map(Finding::from));
            continue;
        };
        for disk in disks.iter().take(MAX_DISKS + 1) {
            let subject = Alert::subject(&format!("{prefix}{}", disk.path));
            let is_firing = ledger.ongoing(Event::DiskFilling, &subject).is_some();
            let limit = if is_firing { RECOVERED_PERCENT } else { FULL_PERCENT };
            findings.extend(shortage(disk, limit).map(|detail| {
                let is_full = shortage(disk, EXHAUSTED_PERCENT).is_some();
                let state = if is_full { "full" } else { "nearly full" };
                let title = format!("The disk of {} on {host} is {state}", disk.path);
                Finding::from(Alert::new(Event::DiskFilling, &subject, &title, &detail))
            }));
        }
    }
    ledger.observe(&[Event::DiskFilling], findings, now);
}

fn shortage(disk: &Disk, limit: u64) -> Option<String> {
    let space = percent_used(disk.used, disk.available);
    let inodes = percent_used(disk.used_inodes, disk.free_inodes);
    if is_disk_full(disk.used, disk.available, limit) {
        return Some(format!(
            "{space}% is used, and {} MiB are free. Remove unused images or data, or enlarge the \
             disk.\nRun `stead image gc` and `stead system gc`.",
            disk.available >> 20
        ));
    }
    (inodes >= limit).then(|| format!("{inodes}% of its inodes are used. Remove unused files."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_local_writable_device_is_listed_once() {
        let mounts = "/dev/a / ext4 rw,relatime 0 0\n/dev/a /bind ext4 rw 0 0\n\
                      /dev/b /my\\040disk xfs rw 0 0\n/dev/c /cd ext4 ro 0 0\nshort\n\
                      nas:/ /nas nfs4 rw 0 0\ntank /tank zfs rw 0 0\ntank/a /tank/a zfs rw 0 0\n";
        assert_eq!(mount_points(mounts), ["/", "/my disk", "/tank"]);
    }

    #[test]
    fn an_alert_begins_at_90_percent_and_ends_below_85() {
        let mut ledger = Ledger::default();
        let steps = [(Some(89), 0), (Some(90), 1), (None, 1), (Some(85), 1), (Some(84), 0)];
        for (used, expected) in steps {
            let disk = |used: u64| vec![Disk { used, available: 100 - used, ..Disk::default() }];
            scan(&mut ledger, &[("a".to_owned(), used.map(disk))], 0);
            assert_eq!(ledger.firing().count(), expected, "{used:?}");
        }
        let large = Disk { used: 9_500 << 30, available: 500 << 30, ..Disk::default() };
        assert_eq!(shortage(&large, FULL_PERCENT), None);
        let inodes = shortage(&Disk { used_inodes: 99, free_inodes: 1, ..large }, FULL_PERCENT);
        assert_eq!(inodes.unwrap(), "99% of its inodes are used. Remove unused files.");
    }
}
