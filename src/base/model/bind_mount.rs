//! Reads the bind mounts and devices of a container's `config`, before interpolation.
//! Pure: no I/O, clock or randomness.

use serde_json::{Map, Value};

/// Node attribute with the sources of written bind mounts that are on network shares, each between
/// colons. A node has it if its other bind mounts keep their jobs while it is down.
#[doc(hidden)]
pub const SHARED_PATHS_ATTRIBUTE: &str = "unique.stead.shared_paths";

/// A bind mount as written in a config.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BindMount<'a> {
    /// A host path, or a path relative to the task directory. It may contain `${…}`.
    pub source: &'a str,
    /// Whether the task cannot write to the mount.
    pub read_only: bool,
    /// Whether a missing source is created as a directory. Otherwise the task fails to start.
    pub creates_source: bool,
}

/// Returns the bind mounts in `volumes`, `mount` and `mounts`, and the disks of a virtual machine.
/// Malformed entries are skipped.
pub fn bind_mounts(config: &Map<String, Value>) -> Vec<BindMount<'_>> {
    let volumes = items(config, "volumes").iter().filter_map(|volume| {
        let (source, rest) = volume.as_str()?.split_once(':')?;
        let options = rest.split_once(':').map_or("", |(_, options)| options);
        let read_only = options.split(',').any(|option| option == "ro");
        Some(BindMount { source, read_only, creates_source: true })
    });
    let blocks = items(config, "mount").iter().chain(items(config, "mounts"));
    let blocks = blocks.filter(|block| mount_type(block) == "bind").filter_map(|block| {
        let (source, read_only) = (block["source"].as_str()?, is_read_only(block));
        Some(BindMount { source, read_only, creates_source: false })
    });
    volumes.chain(blocks).chain(super::vm_disk::host_disks(config)).collect()
}

/// Returns the type of a `mount` or `mounts` block, which defaults to `volume`. Only containerd's
/// blocks have `options`, and its volumes are bind mounts.
pub fn mount_type(block: &Value) -> &str {
    match block["type"].as_str().unwrap_or_default() {
        "" | "volume" if fstab_options(block).next().is_some() => "bind",
        "" => "volume",
        other => other,
    }
}

/// Whether a `mount` or `mounts` block is read-only, however it is interpolated.
pub fn is_read_only(block: &Value) -> bool {
    let last = fstab_options(block).rfind(|it| matches!(*it, "ro" | "rw") || it.contains("${"));
    is_true(&block["readonly"]) || last == Some("ro")
}

/// Returns the `options` of one of containerd's `mounts`. An item may have several, as in fstab.
pub fn fstab_options(block: &Value) -> impl DoubleEndedIterator<Item = &str> {
    let options = block.as_object().map(|block| items(block, "options")).unwrap_or_default();
    options.iter().filter_map(Value::as_str).flat_map(|it| it.split(',')).map(str::trim)
}

/// Whether a driver reads `value` as the boolean `true`.
pub fn is_true(value: &Value) -> bool {
    *value == true || matches!(value.as_str(), Some("true" | "1"))
}

/// Returns the host paths in `devices`: Docker's blocks, or Podman's `host[:container][:mode]`.
pub fn device_paths(config: &Map<String, Value>) -> impl Iterator<Item = &str> {
    items(config, "devices").iter().filter_map(|device| match device.as_str() {
        Some(name) if name.contains('=') => Some(name),
        Some(text) => text.split(':').next(),
        None => device["host_path"].as_str(),
    })
}

/// Returns the items of a list. A single value counts as a list of one.
pub fn items<'a>(config: &'a Map<String, Value>, key: &str) -> &'a [Value] {
    match config.get(key) {
        None | Some(Value::Null) => &[],
        Some(Value::Array(items)) => items,
        Some(single) => std::slice::from_ref(single),
    }
}

/// Extensions that mark a source as a file or socket.
const FILE_EXTENSIONS: [&str; 20] = [
    "cfg",
    "cnf",
    "conf",
    "crt",
    "env",
    "hcl",
    "html",
    "ini",
    "json",
    "key",
    "pem",
    "properties",
    "sh",
    "sock",
    "sql",
    "toml",
    "txt",
    "xml",
    "yaml",
    "yml",
];

/// Whether `path` has the name of a configuration file or a socket.
pub fn is_file_name(path: &str) -> bool {
    let extension = std::path::Path::new(path).extension().and_then(|extension| extension.to_str());
    extension.is_some_and(|extension| FILE_EXTENSIONS.contains(&extension))
        || ["/Caddyfile", "/Corefile", "/.env"].iter().any(|name| path.ends_with(name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_of_containerd_is_a_bind_mount_and_its_last_option_decides() {
        for (options, read_only) in [
            (json!(["rbind", "ro"]), true),
            (json!("rbind, ro"), true),
            (json!(["ro", "rw"]), false),
            (json!(["ro", "${MODE}"]), false),
        ] {
            let config = json!({"mounts": [{"source": "/a", "target": "/b", "options": options}]});
            let config = config.as_object().unwrap();
            let expected = BindMount { source: "/a", read_only, creates_source: false };
            assert_eq!(bind_mounts(config), [expected], "{options}");
            assert!(crate::named_volume::named_mounts(config).is_empty());
        }
    }

    #[test]
    fn bind_mounts_come_from_volumes_and_blocks() {
        let config = json!({
            "volumes": ["local/a:/a:z,ro", "malformed"],
            "mount": [{"type": "bind", "source": "/b"}, {"type": "tmpfs"}, 3],
        });
        let expected = [
            BindMount { source: "local/a", read_only: true, creates_source: true },
            BindMount { source: "/b", read_only: false, creates_source: false },
        ];
        assert_eq!(bind_mounts(config.as_object().unwrap()), expected);
    }
}
