//! Translates containerd's `mounts`, which have fstab options. The type and the access mode come
//! from the functions that the servers use, so both agree.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use stead_model::bind_mount::{fstab_options, is_read_only, items, mount_type};

use super::DRIVER;
use crate::DriverError;
use crate::config::{Keys, Schema};
use crate::container::extras::Extras;
use crate::container::podman::values;

const MOUNT: Schema = Schema {
    driver: DRIVER,
    known: &["type", "target", "source", "options"],
    unsupported: &[("readonly", "add \"ro\" to `options`")],
};

/// Options that are defaults, or that affect only access times and `SELinux` labels.
const WITHOUT_EFFECT: [&str; 15] = [
    "",
    "defaults",
    "async",
    "nomand",
    "bind",
    "rbind",
    "atime",
    "noatime",
    "diratime",
    "nodiratime",
    "relatime",
    "norelatime",
    "strictatime",
    "z",
    "Z",
];

/// Returns the bind mounts as Docker's blocks, and adds the tmpfs mounts to `extras`.
pub(super) fn translate(
    keys: &Keys<'_>,
    config: &Map<String, Value>,
    extras: &mut Extras,
) -> Result<Vec<Value>, DriverError> {
    let mut binds = Vec::new();
    for (block, written) in keys.blocks("mounts", &MOUNT)?.iter().zip(items(config, "mounts")) {
        block.text("type")?;
        block.strings("options")?;
        let (target, read_only) = (block.required("target")?, is_read_only(written));
        let options = fstab_options(written)
            .filter(|it| !WITHOUT_EFFECT.contains(it) && !matches!(*it, "ro" | "rw"));
        match mount_type(written) {
            "bind" => {
                let propagation = bind_options(block, &target, options, extras)?;
                binds.push(json!({
                    "type": "bind", "source": block.required("source")?, "target": target,
                    "readonly": read_only, "bind_options": {"propagation": propagation},
                }));
            }
            "tmpfs" => {
                let options =
                    ["notmpcopyup"].into_iter().chain(options).chain(read_only.then_some("ro"));
                values::add_tmpfs(extras, &target, options)
                    .map_err(|reason| keys.invalid("mounts", format!("{target:?}: {reason}")))?;
            }
            "volume" => {
                return Err(block.invalid("options", "is required, as in [\"rbind\", \"rw\"]"));
            }
            other => {
                let reason =
                    format!("invalid value {other:?}: expected `volume`, `bind` or `tmpfs`");
                return Err(block.invalid("type", reason));
            }
        }
    }
    Ok(binds)
}

/// Adds the restrictions to `extras`, and returns the propagation mode.
fn bind_options<'a>(
    block: &Keys<'_>,
    target: &str,
    options: impl Iterator<Item = &'a str>,
    extras: &mut Extras,
) -> Result<&'a str, DriverError> {
    let (mut propagation, mut restrictions) = ("", BTreeSet::new());
    for option in options.filter(|option| !values::restrict(&mut restrictions, option)) {
        if !matches!(option, "private" | "rprivate" | "slave" | "rslave" | "shared" | "rshared") {
            let reason = format!(
                "invalid option {option:?}: expected `rbind`, `ro`, `rw`, `noexec`, `nosuid`, \
                 `nodev`, `rprivate`, `rslave` or `rshared`"
            );
            return Err(block.invalid("options", reason));
        }
        propagation = option;
    }
    if !restrictions.is_empty() {
        extras.restrictions.insert(target.into(), restrictions);
    }
    Ok(propagation)
}
