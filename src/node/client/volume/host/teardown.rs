//! Prepares the removal of a whole data directory, while no agent runs.

use std::io;
use std::path::Path;

use nix::mount::{MntFlags, umount2};
use stead_sys::mount_table;

use super::HostVolumeSettings;
use super::provision::owns_data;
use super::record::read_manifests;

/// Returns a warning that names the volumes whose data is in `data_dir`, if there are any.
pub fn deletion_warning(data_dir: &Path) -> Option<String> {
    let dir = HostVolumeSettings::in_dir(data_dir).dir;
    let names = volume_names(data_dir)?;
    Some(format!("the data of these volumes is deleted with {}: {names}", dir.display()))
}

/// Returns the quoted names of the volumes whose data is in `data_dir`, if there are any.
pub fn volume_names(data_dir: &Path) -> Option<String> {
    let dir = HostVolumeSettings::in_dir(data_dir).dir;
    let mut records = read_manifests(&dir).ok()?;
    records.retain(owns_data);
    let mut names: Vec<String> =
        records.iter().map(|one| format!("{:?}", one.volume.name)).collect();
    names.sort();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Detaches the file systems that plugins have mounted in `data_dir`. Their content is not removed.
pub fn unmount_all(data_dir: &Path) -> io::Result<()> {
    let Ok(dir) = HostVolumeSettings::in_dir(data_dir).dir.canonicalize() else { return Ok(()) };
    for point in mount_table::points_under(&dir)?.iter().filter(|point| **point != dir) {
        umount2(point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?;
    }
    Ok(())
}
