//! Validates the Docker volumes of a config: `mount` blocks of type `volume`, and the names in
//! `volumes` if `volume_driver` is set.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_model::named_volume::check_name;
use stead_sys::text::excerpt;

use super::mount_options::MountOptions;
use super::mounts::{HostPaths, MOUNT, parse_target};
use crate::DriverError;
use crate::config::{Keys, Schema};

const DRIVER: &str = "docker";
const MAX_VOLUMES: usize = 256;

const VOLUME_OPTIONS: Schema = Schema {
    driver: DRIVER,
    known: &["no_copy", "labels", "driver_config", "subpath"],
    unsupported: &[],
};
const DRIVER_CONFIG: Schema =
    Schema { driver: DRIVER, known: &["name", "options"], unsupported: &[] };

/// A Docker volume that a task mounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NamedVolume {
    /// Empty for an anonymous volume.
    pub name: String,
    /// Absolute path in the container.
    pub target: PathBuf,
    pub read_only: bool,
    /// Whether an empty volume stays empty instead of getting the image's content.
    pub no_copy: bool,
    pub labels: BTreeMap<String, String>,
    /// Size limit, in bytes.
    pub size: Option<u64>,
    /// The file system to mount instead of `dir`.
    pub mount: Option<MountOptions>,
    /// The volume's directory, which the client sets. No task may be able to write its parent,
    /// where the shim creates a lock file with the extension `lock`.
    pub dir: PathBuf,
    /// The part to mount. Empty for the whole volume.
    pub(super) subpath: PathBuf,
}

impl NamedVolume {
    /// Whether it is exactly one `VOLUME` path in the volume of an image, without other options. A
    /// longer subpath could have a symlink to the top of that volume.
    pub fn is_path_of_image(&self) -> bool {
        stead_model::image_volume::is_name(&self.name)
            && self.subpath.to_str().is_some_and(|it| it.starts_with('+') && !it.contains('/'))
            && self.mount.is_none()
            && self.size.is_none()
    }
}

/// Whether an entry of `volumes` is a named volume.
pub(super) fn is_named_entry(keys: &Keys<'_>, entry: &str) -> bool {
    let name = entry.split_once(':').map_or("", |(name, _)| name);
    keys.text("volume_driver").is_ok_and(|driver| driver.as_deref() == Some("local"))
        && !name.is_empty()
        && !name.contains('/')
}

/// Whether a `mount` block is a volume. As in Nomad, that is the default type.
pub(super) fn is_volume_block(block: &Keys<'_>) -> bool {
    block.text("type").is_ok_and(|kind| matches!(kind.as_deref(), None | Some("" | "volume")))
}

/// Returns the volumes of a config.
pub(super) fn planned(keys: &Keys<'_>, host: HostPaths) -> Result<Vec<NamedVolume>, DriverError> {
    check_driver(keys, "volume_driver")?;
    let mut volumes = Vec::new();
    for entry in keys.strings("volumes")?.iter().filter(|entry| is_named_entry(keys, entry)) {
        let invalid = |reason| keys.invalid("volumes", format!("`{}`: {reason}", excerpt(entry)));
        volumes.push(parse_entry(entry).map_err(invalid)?);
    }
    for key in ["mount", "mounts"] {
        for block in keys.blocks(key, &MOUNT)?.iter().filter(|block| is_volume_block(block)) {
            volumes.push(parse_block(block, host)?);
        }
    }
    if volumes.len() > MAX_VOLUMES {
        return Err(keys.invalid("mount", format!("a task can have {MAX_VOLUMES} volumes")));
    }
    Ok(volumes)
}

fn check_driver(keys: &Keys<'_>, key: &str) -> Result<(), DriverError> {
    match keys.text(key)?.as_deref() {
        None | Some("" | "local") => Ok(()),
        Some(other) => Err(keys.invalid(
            key,
            format!(
                "invalid volume driver `{}`: expected `local`; hint: use a CSI volume or a host \
                 volume plugin instead of a Docker plugin",
                excerpt(other)
            ),
        )),
    }
}

/// Parses `name:target[:option,…]`.
fn parse_entry(entry: &str) -> Result<NamedVolume, String> {
    let mut parts = entry.splitn(3, ':');
    let name = parts.next().unwrap_or_default().to_owned();
    check_name(&name)?;
    let target =
        parts.next().and_then(parse_target).ok_or("the target must be an absolute path")?;
    let mut volume = NamedVolume { name, target, ..NamedVolume::default() };
    for option in parts.next().unwrap_or_default().split(',') {
        match option {
            "ro" => volume.read_only = true,
            "nocopy" => volume.no_copy = true,
            "" | "rw" | "z" | "Z" | "delegated" | "cached" | "consistent" => {}
            _ => return Err("invalid volume option: expected `ro`, `rw` or `nocopy`".to_owned()),
        }
    }
    Ok(volume)
}

fn parse_block(block: &Keys<'_>, host: HostPaths) -> Result<NamedVolume, DriverError> {
    let name = block.text("source")?.unwrap_or_default();
    if !name.is_empty() {
        let hint = if name.contains('/') { "; hint: a path needs `type = \"bind\"`" } else { "" };
        check_name(&name).map_err(|reason| block.invalid("source", reason + hint))?;
    }
    let target = parse_target(&block.required("target")?)
        .ok_or_else(|| block.invalid("target", "must be an absolute path"))?;
    let read_only = block.flag("readonly")?;
    let mut volume = NamedVolume { name, target, read_only, ..NamedVolume::default() };
    for options in block.blocks("volume_options", &VOLUME_OPTIONS)? {
        volume.subpath = super::compose_options::subpath(&options)?;
        volume.no_copy |= options.flag("no_copy")?;
        volume.labels.extend(options.string_map("labels")?);
        for driver in options.blocks("driver_config", &DRIVER_CONFIG)? {
            check_driver(&driver, "name")?;
            apply_options(&mut volume, driver.string_map("options")?)
                .map_err(|reason| driver.invalid("options", reason))?;
        }
    }
    match &volume.mount {
        Some(mount) if mount.reaches_host() && host == HostPaths::Denied => {
            let (what, setting) = (format!("mount of {mount}"), "volumes { enabled = true }");
            Err(DriverError::NotAllowed { driver: DRIVER, what, setting })
        }
        Some(_) | None => Ok(volume),
    }
}

fn apply_options(
    volume: &mut NamedVolume,
    mut options: BTreeMap<String, String>,
) -> Result<(), String> {
    let [kind, device, words, size] =
        ["type", "device", "o", "size"].map(|key| options.remove(key).unwrap_or_default());
    if let Some(unknown) = options.keys().next() {
        let unknown = excerpt(unknown);
        return Err(format!(
            "unknown option `{unknown}`: expected `type`, `device`, `o` or `size`"
        ));
    }
    if !(kind.is_empty() && device.is_empty() && words.is_empty()) {
        volume.mount = Some(MountOptions::new(kind, device, words)?);
    }
    if !size.is_empty() {
        let bytes = parse_size(&size).ok_or("invalid `size`: expected a size such as `10G`")?;
        volume.size = Some(bytes).filter(|bytes| *bytes > 0);
    }
    if volume.size.is_some() && (volume.mount.is_some() || volume.name.is_empty()) {
        return Err("`size` applies only to a named volume without `type`".to_owned());
    }
    Ok(())
}

/// Parses a size as Docker does: every unit is a power of 1024.
pub(super) fn parse_size(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let unit = unit.strip_suffix("ib").or_else(|| unit.strip_suffix('b')).unwrap_or(unit);
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == unit)?;
    let (whole, fraction) =
        number.trim().split_once('.').unwrap_or_else(|| (number.trim_end(), ""));
    let digits = u128::from(format!("{whole}{fraction}").parse::<u64>().ok()?);
    let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    i64::try_from((digits << (10 * power)) / scale).ok().map(i64::unsigned_abs)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const SCHEMA: Schema = Schema {
        driver: DRIVER,
        known: &["volumes", "volume_driver", "mount", "mounts"],
        unsupported: &[],
    };

    fn plan(config: &Value, host: HostPaths) -> Result<Vec<NamedVolume>, String> {
        let keys = Keys::check(&SCHEMA, config.as_object().unwrap()).unwrap();
        planned(&keys, host).map_err(|error| error.to_string())
    }

    fn with_options(options: &Value) -> Value {
        let options = json!([{"driver_config": [{"name": "local", "options": [options]}]}]);
        json!({"mount": [{"source": "v", "target": "/v", "volume_options": options}]})
    }

    #[test]
    fn the_driver_and_the_servers_find_the_same_names() {
        let mut config = json!({
            "volumes": ["a:/a:ro,nocopy", "local/b:/b", "/c:/c"],
            "mount": [{"source": "d", "target": "/d"}, {"type": "tmpfs", "target": "/e"}],
        });
        for (driver, expected) in [("", &["d"][..]), ("local", &["a", "d"])] {
            config["volume_driver"] = driver.into();
            let volumes = plan(&config, HostPaths::Denied).unwrap();
            assert!(volumes.iter().map(|volume| &volume.name).eq(expected));
            let listed = stead_model::named_volume::named_mounts(config.as_object().unwrap());
            assert!(listed.iter().map(|mount| &mount.name).eq(expected));
            assert_eq!(volumes[0].no_copy && volumes[0].read_only, driver == "local");
        }
    }

    #[test]
    fn options_that_reach_the_host_need_permission() {
        for (kind, device, words, reaches) in [
            ("nfs", ":/a", "addr=nas", true),
            ("none", "/srv", "bind", true),
            ("tmpfs", "/srv", "bind", true),
            ("ext4", "/dev/sdb1", "", true),
            ("tmpfs", "tmpfs", "size=1m", false),
        ] {
            let config = with_options(&json!({"type": kind, "device": device, "o": words}));
            plan(&config, HostPaths::Allowed).unwrap();
            let error = plan(&config, HostPaths::Denied).err().unwrap_or_default();
            assert_eq!(error.contains("volumes { enabled = true }"), reaches, "{kind}: {error}");
        }
    }

    #[test]
    fn errors_name_the_key_and_the_fix() {
        for (config, expected) in [
            (json!({"volume_driver": "rexray"}), "expected `local`"),
            (json!({"mount": [{"source": "/srv", "target": "/v"}]}), "`type = \"bind\"`"),
            (json!({"volume_driver": "local", "volumes": ["..:/v"]}), "invalid volume name"),
            (with_options(&json!({"share": "x"})), "driver_config.options`: unknown option"),
            (with_options(&json!({"o": "rw"})), "`type` and `device` are both required"),
            (with_options(&json!({"size": "big"})), "invalid `size`"),
        ] {
            let error = plan(&config, HostPaths::Allowed).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn sizes_are_binary() {
        let sizes = ["12", "1k", "1.5 GiB", "10MB", "", "1x", "9999999p"].map(parse_size);
        assert_eq!(sizes, [Some(12), Some(1024), Some(3 << 29), Some(10 << 20), None, None, None]);
    }
}
