//! Measures this host's disks.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use nix::sys::statvfs::statvfs;
use stead_sys::tasks;

use super::Alerts;
use crate::detect::disks::{self, Disk};

/// Measures the local file systems and that of the data directory. The node reports a failed
/// disk in its attributes.
pub(super) async fn measure(cx: &Alerts) -> io::Result<Vec<Disk>> {
    if let Ok(node) = cx.node() {
        node.probe_disks();
    }
    let data_dir = cx.config.data_dir.clone();
    tasks::blocking(move || {
        let mounts = fs::read("/proc/self/mounts")?;
        let paths = disks::mount_points(&String::from_utf8_lossy(&mounts));
        let mut found: Vec<_> = paths.iter().filter_map(|it| measure_one(Path::new(it))).collect();
        // Btrfs subvolumes have their own device numbers, but the size of their file system.
        let is_new = |data: &Measured| {
            found.iter().all(|it| it.device != data.device && it.blocks != data.blocks)
        };
        let data = measure_one(&data_dir).filter(is_new);
        found.extend(data);
        Ok(found.into_iter().map(|it| it.disk).collect())
    })
    .await
}

struct Measured {
    device: u64,
    blocks: u64,
    disk: Disk,
}

fn measure_one(path: &Path) -> Option<Measured> {
    let (stats, device) = (statvfs(path).ok()?, fs::metadata(path).ok()?.dev());
    let bytes = |blocks: u64| blocks.saturating_mul(stats.fragment_size());
    let disk = Disk {
        path: path.to_string_lossy().into_owned(),
        used: bytes(stats.blocks().saturating_sub(stats.blocks_free())),
        available: bytes(stats.blocks_available()),
        used_inodes: stats.files().saturating_sub(stats.files_free()),
        free_inodes: stats.files_free(),
    };
    Some(Measured { device, blocks: stats.blocks(), disk })
}
