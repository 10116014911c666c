//! Finds the files of the host that a `qemu` task uses as disks, so that backups and moves treat
//! them like bind mounts. Pure: no I/O, clock or randomness.

use serde_json::{Map, Value};

use super::bind_mount::{BindMount, items};

/// Returns the absolute paths in `image_path` and in the disk options of `args`, without devices.
/// The config of any other driver has none.
pub fn host_disks(config: &Map<String, Value>) -> Vec<BindMount<'_>> {
    let Some(image) = config.get("image_path").and_then(Value::as_str) else { return Vec::new() };
    let pairs = items(config, "args").windows(2);
    let others = pairs.filter_map(|pair| disk(pair[0].as_str()?, pair[1].as_str()?));
    std::iter::once((image, false))
        .chain(others)
        .filter(|(path, _)| path.starts_with('/') && !path.starts_with("/dev/"))
        .map(|(source, read_only)| BindMount { source, read_only, creates_source: false })
        .collect()
}

/// Returns the path in the value of an option, and whether it is read-only.
fn disk<'a>(option: &str, value: &'a str) -> Option<(&'a str, bool)> {
    match option.strip_prefix('-')?.trim_start_matches('-') {
        "hda" | "hdb" | "hdc" | "hdd" | "pflash" => Some((value, false)),
        "cdrom" => Some((value, true)),
        // `,,` is a comma in a value, which would end the path early.
        "drive" | "blockdev" if !value.contains(",,") => {
            let mut properties = value.split(',').filter_map(|it| it.split_once('='));
            let read_only = properties
                .clone()
                .any(|it| matches!(it, ("readonly" | "read-only", "on") | ("media", "cdrom")));
            let (_, path) = properties
                .find(|(key, _)| matches!(*key, "file" | "filename" | "file.filename"))?;
            Some((path, read_only))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn disks_come_from_the_image_and_the_arguments() {
        let config = json!({"image_path": "/vm/a", "args": [
            "-drive", "if=virtio,file=/vm/b", "--drive", "file=/vm/c,readonly=on", "-hdb", "/dev/sdb",
            "-cdrom", "local/seed.iso", "-blockdev", "driver=raw,file.filename=/vm/d", "-hdc",
        ]});
        let disks = host_disks(config.as_object().unwrap());
        let found: Vec<_> = disks.iter().map(|it| (it.source, it.read_only)).collect();
        assert_eq!(found, [("/vm/a", false), ("/vm/b", false), ("/vm/c", true), ("/vm/d", false)]);
        assert!(host_disks(json!({"args": ["-hda", "/a"]}).as_object().unwrap()).is_empty());
    }
}
