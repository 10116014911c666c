//! Conversion between the attributes of files and of restic's tree nodes.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, fchown};

use data_encoding::BASE64;
use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{UtimensatFlags, futimens, utimensat};
use nix::sys::time::TimeSpec;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use stead_sys::mount_table::fd_path;

/// Bits of Go's `FileMode` for set-user-ID, set-group-ID and sticky, with those of Linux.
const SPECIAL_BITS: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];
/// The years 1 to 9998, within which restic can parse a time.
const SECONDS: (i64, i64) = (-62_135_596_800, 253_370_764_799);

pub(super) fn timestamp(seconds: i64, nanos: i64) -> Timestamp {
    let nanos = i32::try_from(nanos).unwrap_or_default();
    Timestamp::new(seconds.clamp(SECONDS.0, SECONDS.1), nanos).unwrap_or_default()
}

fn go_mode(kind: &NodeType, mode: u32) -> u32 {
    let kind_bits = match kind {
        NodeType::File => 0,
        NodeType::Dir => 1 << 31,
        NodeType::Symlink { .. } => 1 << 27,
        NodeType::Dev { .. } => 1 << 26,
        NodeType::Chardev { .. } => (1 << 26) | (1 << 21),
        NodeType::Fifo => 1 << 25,
        NodeType::Socket => 1 << 24,
    };
    let special = SPECIAL_BITS.iter().filter(|(_, linux)| mode & linux != 0);
    special.fold(kind_bits | (mode & 0o777), |bits, (go, _)| bits | go)
}

pub(super) fn linux_mode(mode: u32) -> u32 {
    let special = SPECIAL_BITS.iter().filter(|(go, _)| mode & go != 0);
    special.fold(mode & 0o777, |bits, (_, linux)| bits | linux)
}

/// Returns a node that root owns. The access time is not saved, since reading changes it.
pub(super) fn synthetic(name: &OsStr, kind: NodeType, mode: u32, time: Timestamp) -> Node {
    let meta = Metadata {
        mode: Some(go_mode(&kind, mode)),
        mtime: Some(time),
        atime: Some(time),
        ctime: Some(time),
        uid: Some(0),
        gid: Some(0),
        ..Metadata::default()
    };
    Node::new_node(name, kind, meta)
}

/// Returns the node of an entry that is not a regular file, without its extended attributes.
pub(super) fn node(name: &OsStr, kind: NodeType, stat: &fs::Metadata) -> Node {
    let mut node = synthetic(name, kind, stat.mode(), timestamp(stat.mtime(), stat.mtime_nsec()));
    node.meta.uid = Some(stat.uid());
    node.meta.gid = Some(stat.gid());
    node
}

/// Adds the extended attributes of an open file, and returns whether all could be stored.
pub(super) fn read_xattrs(fd: &impl AsFd, node: &mut Node) -> io::Result<bool> {
    let path = fd_path(fd);
    let mut names: Vec<_> = match xattr::list_deref(&path) {
        Err(error) if is_errno(&error, &[Errno::EOPNOTSUPP]) => return Ok(true),
        names => names?.collect(),
    };
    names.sort_unstable();
    for name in names.iter().filter_map(|name| name.to_str()) {
        if let Some(value) = xattr::get_deref(&path, name)? {
            // `rustic_core` does not export the type.
            let attribute = serde_json::json!({ "name": name, "value": BASE64.encode(&value) });
            node.meta.extended_attributes.push(serde_json::from_value(attribute)?);
        }
    }
    Ok(names.iter().all(|name| name.to_str().is_some()))
}

/// Applies a node's attributes to an open file. Those that the file system or the user's privileges
/// do not allow are passed to `warn`.
pub(super) fn apply(
    file: &fs::File,
    node: &Node,
    warn: impl Fn(&str, &io::Error),
) -> io::Result<()> {
    // Other entries are open with `O_PATH`, and need the much slower path through `/proc`.
    let path = (!node.is_file()).then(|| fd_path(file));
    let attempt = |what: &str, result: io::Result<()>| match result {
        Ok(()) => Ok(true),
        Err(error) if is_errno(&error, REFUSALS) => {
            warn(what, &error);
            Ok(false)
        }
        Err(error) => Err(error),
    };
    // The owner is first, because changing it clears capabilities and the set-user-ID bit.
    let (uid, gid) = (node.meta.uid, node.meta.gid);
    let set = path.as_ref().map_or_else(|| fchown(file, uid, gid), |path| chown(path, uid, gid));
    let is_owned = attempt("owner", set)?;
    for attribute in &node.meta.extended_attributes {
        let value = attribute.value.as_deref().unwrap_or_default();
        let what = format!("attribute {}", attribute.name);
        attempt(&what, xattr::set_deref(fd_path(file), &attribute.name, value))?;
    }
    if let Some(mode) = node.meta.mode.filter(|_| !node.is_symlink()) {
        let mode = linux_mode(mode) & if is_owned { 0o7777 } else { 0o1777 };
        let mode = fs::Permissions::from_mode(mode);
        let set = match &path {
            Some(path) => fs::set_permissions(path, mode),
            None => file.set_permissions(mode),
        };
        attempt("mode", set)?;
    }
    if let Some(mtime) = node.meta.mtime {
        let (atime, mtime) = (timespec(node.meta.atime.unwrap_or(mtime)), timespec(mtime));
        let set = match &path {
            Some(path) => utimensat(AT_FDCWD, path, &atime, &mtime, UtimensatFlags::FollowSymlink),
            None => futimens(file, &atime, &mtime),
        };
        attempt("time", set.map_err(io::Error::from))?;
    }
    Ok(())
}

const REFUSALS: &[Errno] = &[Errno::EPERM, Errno::EACCES, Errno::EOPNOTSUPP, Errno::EINVAL];

fn is_errno(error: &io::Error, codes: &[Errno]) -> bool {
    error.raw_os_error().is_some_and(|code| codes.contains(&Errno::from_raw(code)))
}

fn timespec(time: Timestamp) -> TimeSpec {
    // Before 1970, the fraction is negative.
    let nanos = i64::from(time.subsec_nanosecond());
    TimeSpec::new(time.as_second() - i64::from(nanos < 0), nanos.rem_euclid(1_000_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mode_and_early_times_survive() {
        for mode in 0..=0o7777 {
            assert_eq!(linux_mode(go_mode(&NodeType::Dir, mode)), mode);
        }
        assert_eq!(timespec(timestamp(-5, 250)), TimeSpec::new(-5, 250));
        assert_eq!(timestamp(i64::MAX, 0).as_second(), SECONDS.1);
    }
}
