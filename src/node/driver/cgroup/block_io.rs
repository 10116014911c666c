//! Limits the block I/O of a cgroup.

use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::sys::stat::{major, minor};
use serde::{Deserialize, Serialize};

use super::limits::Version;
use super::{CGROUP_ROOT, Cgroup, write_value};

/// Each kind of rate, with its file in v1 and its key in v2's `io.max`.
pub(crate) const RATES: [(&str, &str, &str); 4] = [
    ("read_bps", "blkio.throttle.read_bps_device", "rbps"),
    ("write_bps", "blkio.throttle.write_bps_device", "wbps"),
    ("read_iops", "blkio.throttle.read_iops_device", "riops"),
    ("write_iops", "blkio.throttle.write_iops_device", "wiops"),
];

/// A limit for one disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Throttle {
    /// One of [`RATES`], or else a weight.
    pub kind: String,
    pub path: PathBuf,
    pub value: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IoLimits {
    /// From 10 to 1000.
    pub weight: Option<u64>,
    pub devices: Vec<Throttle>,
}

impl Cgroup {
    /// Applies the limits. As in Docker, a weight has no effect unless the disk's scheduler has weights.
    pub(crate) fn limit_io(&self, limits: &IoLimits) -> io::Result<()> {
        if *limits == IoLimits::default() {
            return Ok(());
        }
        // In v1, libcontainer joins this directory.
        let dir =
            self.dir("io").unwrap_or_else(|| Path::new(CGROUP_ROOT).join("blkio").join(&self.path));
        fs::create_dir_all(&dir)?;
        if let Some(weight) = limits.weight {
            set_weight(&dir, "default", weight);
        }
        for limit in limits.devices.iter().filter(|limit| limit.value > 0) {
            throttle(&dir, self.version(), limit).map_err(|error| {
                let path = limit.path.display();
                io::Error::other(format!("{path}: {error}; hint: name a whole disk"))
            })?;
        }
        Ok(())
    }
}

fn throttle(dir: &Path, version: Version, limit: &Throttle) -> io::Result<()> {
    let (meta, value) = (fs::metadata(&limit.path)?, limit.value);
    if !meta.file_type().is_block_device() {
        return Err(io::Error::other("not a block device"));
    }
    let disk = format!("{}:{}", major(meta.rdev()), minor(meta.rdev()));
    let Some((_, file, key)) = RATES.into_iter().find(|(kind, ..)| *kind == limit.kind) else {
        set_weight(dir, &disk, value);
        return Ok(());
    };
    match version {
        Version::V1 => write_value(&dir.join(file), &format!("{disk} {value}")),
        Version::V2 => write_value(&dir.join("io.max"), &format!("{disk} {key}={value}")),
    }
}

fn set_weight(dir: &Path, disk: &str, weight: u64) {
    let weight = weight.clamp(10, 1000);
    let scaled = 1 + (weight - 10) * 9999 / 990;
    for (file, value) in
        [("blkio.bfq.weight_device", weight), ("io.bfq.weight", weight), ("io.weight", scaled)]
    {
        drop(write_value(&dir.join(file), &format!("{disk} {value}")));
    }
}
