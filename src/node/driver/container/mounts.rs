//! Validates the `volumes` and `mount` keys of a docker config. Pure: no I/O, clock or randomness.

use std::path::{Component, Path, PathBuf};

use super::compose_options::is_image_block;
use super::named_volumes::{is_named_entry, is_volume_block};
use super::plan::{MissingSourcePolicy, MountPropagation, PlannedMount, Source};
use crate::DriverError;
use crate::config::{Keys, Schema};

const DRIVER: &str = "docker";

pub(super) const MOUNT: Schema = Schema {
    driver: DRIVER,
    known: &[
        "type",
        "target",
        "source",
        "readonly",
        "bind_options",
        "tmpfs_options",
        "volume_options",
        "image_options",
    ],
    unsupported: &[],
};
const BIND: Schema = Schema { driver: DRIVER, known: &["propagation"], unsupported: &[] };
const TMPFS: Schema = Schema { driver: DRIVER, known: &["size", "mode"], unsupported: &[] };

/// Returns the bind and tmpfs mounts in a config. `host_paths` controls whether sources outside the
/// allocation are allowed.
pub(super) fn planned(
    keys: &Keys<'_>,
    host_paths: HostPaths,
) -> Result<Vec<PlannedMount>, DriverError> {
    let mut mounts = Vec::new();
    for volume in keys.strings("volumes")?.into_iter().filter(|one| !is_named_entry(keys, one)) {
        mounts.push(parse_volume(keys, &volume, host_paths)?);
    }
    for key in ["mount", "mounts"] {
        let blocks = keys.blocks(key, &MOUNT)?.into_iter();
        for block in blocks.filter(|one| !is_volume_block(one) && !is_image_block(one)) {
            mounts.push(parse_mount(&block, host_paths)?);
        }
    }
    Ok(mounts)
}

/// Whether a container can mount paths outside its allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostPaths {
    Allowed,
    Denied,
}

/// Parses `source:target[:option,…]`.
fn parse_volume(
    keys: &Keys<'_>,
    volume: &str,
    host: HostPaths,
) -> Result<PlannedMount, DriverError> {
    let invalid = |reason: &str| keys.invalid("volumes", format!("`{volume}`: {reason}"));
    let mut parts = volume.splitn(3, ':');
    let (Some(source), Some(target)) = (parts.next(), parts.next()) else {
        return Err(invalid("must be source:target[:ro]"));
    };
    let mut mount = PlannedMount {
        source: parse_source(source, host)
            .map_err(|reason| reason.into_error(keys, "volumes", source))?,
        target: parse_target(target)
            .ok_or_else(|| invalid("the target must be an absolute path"))?,
        read_only: false,
        propagation: MountPropagation::Private,
        missing: MissingSourcePolicy::Create,
    };
    for option in parts.next().unwrap_or_default().split(',').filter(|option| !option.is_empty()) {
        match option {
            "ro" => mount.read_only = true,
            // These apply only to SELinux labels, Docker volumes or Docker Desktop, so they have no
            // effect here.
            "rw" | "z" | "Z" | "nocopy" | "delegated" | "cached" | "consistent" => {}
            other => mount.propagation = parse_propagation(other).map_err(invalid)?,
        }
    }
    Ok(mount)
}

fn parse_mount(block: &Keys<'_>, host: HostPaths) -> Result<PlannedMount, DriverError> {
    let target = block.required("target")?;
    let target =
        parse_target(&target).ok_or_else(|| block.invalid("target", "must be an absolute path"))?;
    let read_only = block.flag("readonly")?;
    let mut mount = PlannedMount {
        source: Source::Tmpfs { size: None, mode: None },
        target,
        read_only,
        propagation: MountPropagation::Private,
        missing: MissingSourcePolicy::Fail,
    };
    match block.text("type")?.as_deref() {
        Some("bind") => {
            let source = block.required("source")?;
            mount.source = parse_source(&source, host)
                .map_err(|reason| reason.into_error(block, "source", &source))?;
            for options in block.blocks("bind_options", &BIND)? {
                let named = options.text("propagation")?.unwrap_or_default();
                mount.propagation = match named.as_str() {
                    "" => MountPropagation::Private,
                    name => parse_propagation(name)
                        .map_err(|reason| options.invalid("propagation", reason))?,
                };
            }
        }
        Some("tmpfs") => {
            for options in block.blocks("tmpfs_options", &TMPFS)? {
                let mode = options.unsigned("mode")?.and_then(|mode| u32::try_from(mode).ok());
                mount.source = Source::Tmpfs { size: options.unsigned("size")?, mode };
            }
        }
        other => {
            let other = other.unwrap_or_default();
            let reason = format!("invalid value `{other}`: expected `volume`, `bind` or `tmpfs`");
            return Err(block.invalid("type", reason));
        }
    }
    Ok(mount)
}

/// Parses a propagation mode. See `mount_namespaces(7)`.
fn parse_propagation(propagation: &str) -> Result<MountPropagation, &'static str> {
    match propagation {
        "private" | "rprivate" => Ok(MountPropagation::Private),
        "slave" | "rslave" => Ok(MountPropagation::Slave),
        "shared" | "rshared" => Ok(MountPropagation::Shared),
        _ => Err("invalid mount option: expected `ro`, `rw`, `rprivate`, `rslave` or `rshared`"),
    }
}

enum SourceError {
    NotAllowed,
    Escapes,
}

impl SourceError {
    fn into_error(self, keys: &Keys<'_>, key: &str, source: &str) -> DriverError {
        match self {
            Self::NotAllowed => DriverError::NotAllowed {
                driver: DRIVER,
                what: format!("mount of host path {source}"),
                setting: "volumes { enabled = true }",
            },
            Self::Escapes => {
                keys.invalid(key, format!("`{source}` escapes the allocation directory"))
            }
        }
    }
}

/// As in Nomad, a relative source is resolved from the task directory and can reach the shared
/// `../alloc` directory.
fn parse_source(text: &str, host: HostPaths) -> Result<Source, SourceError> {
    let path = Path::new(text);
    if path.is_absolute() {
        return match host {
            HostPaths::Allowed => Ok(Source::Host(path.to_path_buf())),
            HostPaths::Denied => Err(SourceError::NotAllowed),
        };
    }
    let mut clean = PathBuf::new();
    let mut above = 0;
    for part in path.components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir if clean.pop() => {}
            Component::ParentDir => above += 1,
            Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
    }
    match (above, clean.strip_prefix("alloc")) {
        (0, _) => Ok(Source::Task(clean)),
        (1, Ok(shared)) => Ok(Source::Shared(shared.to_path_buf())),
        _ => Err(SourceError::Escapes),
    }
}

/// Accepts an absolute path, other than `/`, that has no `..` components.
pub(super) fn parse_target(text: &str) -> Option<PathBuf> {
    let path = Path::new(text);
    let plain = path.components().all(|part| !matches!(part, Component::ParentDir));
    (path.is_absolute() && plain && path.parent().is_some()).then(|| path.to_path_buf())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const SCHEMA: Schema =
        Schema { driver: DRIVER, known: &["volumes", "mount", "mounts"], unsupported: &[] };

    fn plan(config: &Value, host: HostPaths) -> Result<Vec<PlannedMount>, DriverError> {
        planned(&Keys::check(&SCHEMA, config.as_object().unwrap()).unwrap(), host)
    }

    #[test]
    fn relative_sources_stay_in_the_allocation() {
        let config = json!({"volumes": ["local/www:/www:ro", "../alloc/data:/data", "a/../b:/b"]});
        let mounts = plan(&config, HostPaths::Denied).unwrap();
        assert_eq!(mounts[0].source, Source::Task("local/www".into()));
        assert!(mounts[0].read_only && mounts[0].missing == MissingSourcePolicy::Create);
        assert_eq!(mounts[1].source, Source::Shared("data".into()));
        assert_eq!(mounts[2].source, Source::Task("b".into()));
        for outside in ["../x:/x", "../../alloc:/x", "a/../../b:/x"] {
            let error = plan(&json!({"volumes": [outside]}), HostPaths::Allowed).unwrap_err();
            assert!(error.to_string().contains("escapes the allocation directory"), "{error}");
        }
    }

    #[test]
    fn host_paths_require_volumes_enabled() {
        let config = json!({"volumes": ["/srv:/srv"]});
        let error = plan(&config, HostPaths::Denied).unwrap_err().to_string();
        assert!(error.contains("`volumes { enabled = true }`"), "{error}");
        assert_eq!(
            plan(&config, HostPaths::Allowed).unwrap()[0].source,
            Source::Host("/srv".into())
        );
    }

    #[test]
    fn mount_blocks_bind_or_make_a_tmpfs() {
        let config = json!({"mount": [
            {"type": "bind", "source": "local", "target": "/l", "readonly": true,
             "bind_options": [{"propagation": "rslave"}]},
            {"type": "tmpfs", "target": "/t", "tmpfs_options": [{"size": 1000, "mode": 448}]},
        ]});
        let mounts = plan(&config, HostPaths::Denied).unwrap();
        assert_eq!(mounts[0].propagation, MountPropagation::Slave);
        assert_eq!(mounts[1].source, Source::Tmpfs { size: Some(1000), mode: Some(448) });
        let volume = json!({"mount": [{"type": "volume", "target": "/v", "source": "x"}]});
        assert_eq!(plan(&volume, HostPaths::Allowed).unwrap(), []);
    }

    #[test]
    fn a_target_is_absolute_and_not_the_root() {
        for invalid in ["x:rel", "x:/", "x:/a/../b", "x"] {
            assert!(plan(&json!({"volumes": [invalid]}), HostPaths::Denied).is_err(), "{invalid}");
        }
    }
}
