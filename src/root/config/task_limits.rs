//! Resolves the client's garbage collection, `chroot_env`, and the restrictions in the blocks of
//! the `exec`, `raw_exec` and `docker` plugins. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Component, Path, PathBuf};

use serde_json::Value;
use stead_client::config::GcSettings;
use stead_driver::DeniedIds;

use super::client::ClientRole;
use super::lenient::{self, Lenient};

const CHROOT_ENV: &str = "client.chroot_env";

pub(super) fn resolve(client: &mut ClientRole, s: &mut Lenient<'_>) {
    gc(&mut client.node.gc, s);
    let drivers = &mut client.drivers;
    let paths = chroot_env(s);
    drivers.chroot_env = s.if_safe_defaults(CHROOT_ENV, paths).unwrap_or_default();
    for driver in ["exec", "raw_exec"] {
        let (uids, gids) = (ids(s, driver, "uids"), ids(s, driver, "gids"));
        if !uids.is_empty() || !gids.is_empty() {
            drivers.denied_ids.insert(driver.to_owned(), DeniedIds { uids, gids });
        }
    }
    let path = "plugin.exec.config.allow_caps";
    let caps = s.read(path, "a list of capabilities", super::plugin_settings::strings);
    // The driver takes an empty list for the default capabilities.
    let caps = caps.map(|caps| if caps.is_empty() { vec![String::new()] } else { caps });
    drivers.exec_allow_caps = s.if_safe_defaults(path, caps);
    drivers.pull_timeout = ["docker", "container"].into_iter().find_map(|plugin| {
        let path = format!("plugin.{plugin}.config.image_pull_timeout");
        let seconds = s.read(&path, "a duration of at least 1s", |value| {
            Some(lenient::duration(value)?.to_std().as_secs()).filter(|seconds| *seconds > 0)
        });
        s.if_safe_defaults(&path, seconds)
    });
}

fn gc(gc: &mut GcSettings, s: &mut Lenient<'_>) {
    let interval = s.read("client.gc_interval", "a duration of at least 1s", |value| {
        Some(lenient::duration(value)?.to_std()).filter(|interval| interval.as_secs() > 0)
    });
    let inodes = s.read("client.gc_inode_usage_threshold", "a percentage", |value| {
        lenient::number(value).filter(|percent| (1..=100).contains(percent))
    });
    let parallel = s.read("client.gc_parallel_destroys", "a positive number", |value| {
        lenient::number::<usize>(value).filter(|count| *count > 0)
    });
    gc.interval = interval.unwrap_or(gc.interval);
    gc.inode_usage = inodes.unwrap_or(gc.inode_usage);
    gc.parallel_destroys = parallel.unwrap_or(gc.parallel_destroys);
}

/// Reads a list such as `0,10-15`. An invalid part leaves the others in force.
fn ids(s: &mut Lenient<'_>, driver: &str, kind: &str) -> Vec<RangeInclusive<u32>> {
    let path = format!("plugin.{driver}.config.denied_host_{kind}");
    let text = s.read(&path, "IDs and ranges such as \"0,10-15\"", lenient::text);
    let text = s.if_safe_defaults(&path, text).unwrap_or_default();
    let mut ranges = Vec::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        match lenient::range(part) {
            Some(range) => ranges.push(range),
            None => s.warn(&path, &format!("ignoring `{part}`: expected an ID or a range of IDs")),
        }
    }
    ranges
}

/// Returns the host paths by their path in the task.
fn chroot_env(s: &mut Lenient<'_>) -> Option<BTreeMap<PathBuf, PathBuf>> {
    let mut paths = BTreeMap::new();
    for (source, target) in s.settings.map(CHROOT_ENV) {
        match in_task(&target).filter(|_| source.starts_with('/')) {
            Some(target) => drop(paths.insert(target, PathBuf::from(source))),
            None => s.warn(
                &format!("{CHROOT_ENV}.{source}"),
                "ignored: expected an absolute host path, and a path below `/` without `..`",
            ),
        }
    }
    for (target, source) in &paths {
        let mut above = target.ancestors().skip(1);
        let outer =
            above.find_map(|dir| Some(paths.get(dir)?.join(target.strip_prefix(dir).ok()?)));
        if outer.is_some_and(|shown| shown != *source) {
            let reason = format!("ignored: {} is inside another entry", target.display());
            s.warn(&format!("{CHROOT_ENV}.{}", source.display()), &reason);
        }
    }
    (!paths.is_empty()).then_some(paths)
}

fn in_task(target: &Value) -> Option<PathBuf> {
    let path: PathBuf = Path::new("/").join(target.as_str()?).components().collect();
    let is_plain = path.components().all(|part| part != Component::ParentDir);
    (is_plain && path.parent().is_some()).then_some(path)
}
