//! Parses Podman's sizes, devices, volumes and tmpfs mounts. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::DriverError;
use crate::config::Keys;
use crate::container::extras::{Extras, Restriction, Tmpfs};
use crate::container::mounts::parse_target;
use crate::container::named_volumes::parse_size;

/// Maximum number of entries in `tmpfs`.
const MAX_TMPFS: usize = 64;

/// Reads a size such as `128m`, in bytes.
pub(crate) fn size(keys: &Keys<'_>, key: &str) -> Result<Option<u64>, DriverError> {
    let Some(text) = keys.text(key)?.filter(|text| !text.is_empty()) else { return Ok(None) };
    let reason = format!("invalid size {text:?}: expected a number and `b`, `k`, `m` or `g`");
    parse_size(&text).map(Some).ok_or_else(|| keys.invalid(key, reason))
}

/// Translates `host[:container][:permissions]` to Docker's blocks.
pub(crate) fn devices(keys: &Keys<'_>) -> Result<Vec<Value>, DriverError> {
    let device = |entry: &String| {
        let (host, container, permissions) = match entry.split(':').collect::<Vec<_>>()[..] {
            _ if crate::is_cdi_name(entry) => (entry.as_str(), "", ""),
            [host] => (host, "", ""),
            [host, container] if container.starts_with('/') => (host, container, ""),
            [host, permissions] => (host, "", permissions),
            [host, container, permissions] => (host, container, permissions),
            _ => ("", "", ""),
        };
        if host.is_empty() {
            let reason = format!("{entry:?}: expected `host[:container][:permissions]`");
            return Err(keys.invalid("devices", reason));
        }
        Ok(
            json!({"host_path": host, "container_path": container, "cgroup_permissions": permissions}),
        )
    };
    keys.strings("devices")?.iter().map(device).collect()
}

/// Applies an option such as `noexec` or `exec`. Returns `false` for any other option.
pub(crate) fn restrict(restrictions: &mut BTreeSet<Restriction>, option: &str) -> bool {
    let negated = option.strip_prefix("no");
    let restriction = match negated.unwrap_or(option) {
        "exec" => Restriction::Exec,
        "suid" => Restriction::Suid,
        "dev" => Restriction::Dev,
        _ => return false,
    };
    restrictions.remove(&restriction);
    restrictions.extend(negated.map(|_| restriction));
    true
}

/// Returns the volumes with only the options that Docker has. The others go to `extras`.
pub(super) fn volumes(keys: &Keys<'_>, extras: &mut Extras) -> Result<Vec<String>, DriverError> {
    let mut volumes = Vec::new();
    for volume in keys.strings("volumes")? {
        let [source, target, options] = volume.splitn(3, ':').collect::<Vec<_>>()[..] else {
            volumes.push(volume);
            continue;
        };
        let (mut kept, mut restrictions) = (Vec::new(), BTreeSet::new());
        for option in options.split(',') {
            let reason = match option.split('=').next().unwrap_or_default() {
                "U" => "stead does not change the owner of a source; hint: run `chown` on it",
                "O" | "upperdir" | "workdir" => "overlay mounts are not supported; hint: use `ro`",
                "idmap" => "containers use the host's user IDs; hint: remove it",
                "bind" => "mounts are always recursive; hint: remove it",
                "rbind" | "copy" | "nocopy" => continue,
                _ if restrict(&mut restrictions, option) => continue,
                _ => {
                    kept.push(option);
                    continue;
                }
            };
            return Err(keys.invalid("volumes", format!("{volume:?}: option `{option}`: {reason}")));
        }
        if !restrictions.is_empty() {
            extras.restrictions.insert(PathBuf::from(target), restrictions);
        }
        volumes.push(format!("{source}:{target}:{}", kept.join(",")));
    }
    Ok(volumes)
}

/// Parses the entries `target[:option,…]` into `extras`.
pub(super) fn tmpfs(keys: &Keys<'_>, extras: &mut Extras) -> Result<(), DriverError> {
    for entry in keys.strings("tmpfs")? {
        let (target, options) = entry.split_once(':').unwrap_or((&entry, ""));
        add_tmpfs(extras, target, options.split(','))
            .map_err(|reason| keys.invalid("tmpfs", format!("{entry:?}: {reason}")))?;
    }
    Ok(())
}

/// Adds one tmpfs mount to `extras`.
pub(crate) fn add_tmpfs<'a>(
    extras: &mut Extras,
    target: &str,
    options: impl Iterator<Item = &'a str>,
) -> Result<(), String> {
    if extras.tmpfs.len() >= MAX_TMPFS {
        return Err(format!("a task must have at most {MAX_TMPFS} entries for tmpfs"));
    }
    let target = parse_target(target).filter(|target| target != std::path::Path::new("/dev"));
    let mut tmpfs = Tmpfs {
        target: target.ok_or("expected an absolute path other than /dev")?,
        size_options: Vec::new(),
        mode: None,
        uid: None,
        gid: None,
        read_only: false,
        copies_image: true,
    };
    let mut restrictions = BTreeSet::from([Restriction::Suid]);
    for option in options.filter(|option| !restrict(&mut restrictions, option)) {
        tmpfs_option(&mut tmpfs, option).ok_or(
            "invalid option: expected `size=`, `nr_inodes=`, `mode=`, `uid=`, `gid=`, \
             `ro`, `noexec`, `suid` or `notmpcopyup`",
        )?;
    }
    // Some hosts cannot restrict devices by cgroup, so `dev` is ignored.
    restrictions.insert(Restriction::Dev);
    extras.restrictions.insert(tmpfs.target.clone(), restrictions);
    extras.tmpfs.push(tmpfs);
    Ok(())
}

fn tmpfs_option(tmpfs: &mut Tmpfs, option: &str) -> Option<()> {
    match option.split_once('=').unwrap_or((option, "")) {
        ("" | "rw" | "tmpcopyup" | "private" | "rprivate" | "noatime" | "relatime", "") => {}
        ("ro", "") => tmpfs.read_only = true,
        ("notmpcopyup", "") => tmpfs.copies_image = false,
        ("mode", mode) => tmpfs.mode = Some(u32::from_str_radix(mode, 8).ok()? & 0o7777),
        ("uid", id) => tmpfs.uid = Some(id.parse().ok()?),
        ("gid", id) => tmpfs.gid = Some(id.parse().ok()?),
        (name @ ("size" | "nr_inodes"), size) => {
            let percent = size.strip_suffix('%').and_then(|number| number.parse::<u8>().ok());
            let size = match percent.filter(|number| name == "size" && *number > 0) {
                Some(percent) => format!("{percent}%"),
                None => parse_size(size).filter(|size| *size > 0)?.to_string(),
            };
            tmpfs.size_options.push(format!("{name}={size}"));
        }
        _ => return None,
    }
    Some(())
}
