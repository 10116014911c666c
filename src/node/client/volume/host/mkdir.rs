//! The built-in plugins `mkdir` and `local`: a directory with an owner, a mode and a size limit.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, chown};
use std::path::Path;

use stead_model::host_volume::HostVolume;
use stead_sys::text::excerpt;
use stead_sys::{quota, remove_tree};

use super::record::create_volumes_dir;

/// The `parameters` of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Parameters {
    mode: u32,
    uid: Option<u32>,
    gid: Option<u32>,
}

impl Parameters {
    /// The default mode is Docker's for a named volume, and otherwise Nomad's.
    pub(super) fn of(volume: &HostVolume) -> Result<Self, String> {
        let mode = if volume.is_named() { 0o755 } else { 0o700 };
        let mut parameters = Self { mode, uid: None, gid: None };
        for (key, value) in &volume.parameters {
            let invalid = |expected: &str| {
                format!("invalid parameter {key} `{}`: expected {expected}", excerpt(value))
            };
            let id = value.parse().ok().filter(|id| *id != u32::MAX);
            match key.as_str() {
                "mode" => {
                    let mode = u32::from_str_radix(value, 8).ok().filter(|mode| *mode <= 0o7777);
                    parameters.mode = mode.ok_or_else(|| invalid("octal digits, such as 0755"))?;
                }
                "uid" => parameters.uid = Some(id.ok_or_else(|| invalid("a numeric user ID"))?),
                "gid" => parameters.gid = Some(id.ok_or_else(|| invalid("a numeric group ID"))?),
                _ => {
                    let key = excerpt(key);
                    return Err(format!(
                        "unknown parameter `{key}`: expected `mode`, `uid` or `gid`"
                    ));
                }
            }
        }
        Ok(parameters)
    }

    pub(super) fn apply(self, path: &Path) -> io::Result<()> {
        chown(path, self.uid, self.gid)?;
        fs::set_permissions(path, fs::Permissions::from_mode(self.mode))
    }
}

/// Creates the directory. One that an interrupted attempt left is completed, unless it has data.
pub(super) fn create(path: &Path, parameters: Parameters, is_limited: bool) -> io::Result<()> {
    create_volumes_dir(path.parent().ok_or(io::ErrorKind::InvalidInput)?)?;
    let created = if is_limited {
        quota::create_dir(path)
    } else {
        fs::DirBuilder::new().mode(0o700).create(path)
    };
    match created {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Err(_) if fs::read_dir(path)?.next().is_some() => Ok(()),
        Ok(()) | Err(_) => parameters.apply(path),
    }
}

/// Removes the directory with its data.
pub(super) fn delete(path: &Path, is_limited: bool) -> io::Result<()> {
    if is_limited {
        // A full btrfs subvolume refuses to remove files. Other failures do not matter.
        drop(quota::set_limit(path, 0));
    }
    remove_tree::remove(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters(key: &str, value: &str) -> Result<Parameters, String> {
        let parameters = [(key.to_owned(), value.to_owned())].into();
        Parameters::of(&HostVolume { parameters, ..HostVolume::default() })
    }

    #[test]
    fn invalid_parameters_are_named() {
        assert_eq!(parameters("mode", "2775").unwrap().mode, 0o2775);
        assert_eq!(parameters("uid", "9"), Ok(Parameters { mode: 0o700, uid: Some(9), gid: None }));
        for (key, value) in [("mode", "rwx"), ("mode", "17777"), ("gid", "-1"), ("owner", "a")] {
            assert!(parameters(key, value).unwrap_err().contains(key));
        }
    }

    #[test]
    fn a_directory_with_data_is_left_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("volumes/a");
        let mode_after = |mode| {
            create(&path, parameters("mode", mode).unwrap(), false).unwrap();
            fs::metadata(&path).unwrap().permissions().mode() & 0o7777
        };
        assert_eq!([mode_after("700"), mode_after("750")], [0o700, 0o750]);
        fs::write(path.join("data"), "").unwrap();
        assert_eq!(mode_after("777"), 0o750);
    }
}
