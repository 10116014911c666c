//! The projects' user namespaces, and the invariant that each process has the one of its job.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::apps::{App, SITE, app_of};
use super::model::Trace;
use super::world::World;
use super::writers::Writers;

/// Edits a Compose file. `photos` starts without a namespace, and the project from git has the
/// default.
pub(super) fn configure(app: App, file: &mut Value) {
    if app != SITE {
        let first = if app == "photos" { "off" } else { "auto" };
        file["x-stead-user-namespace"] = format!("${{USER_NAMESPACE:-{first}}}").into();
    }
}

fn is_on(world: &World, app: App) -> bool {
    world.get(&format!("job/{app}"))["Meta"]["stead_user_namespace"] != "off"
}

/// Returns the value that turns the app's namespace off or on.
pub(super) fn toggle(world: &World, app: App) -> String {
    format!("USER_NAMESPACE={}", if is_on(world, app) { "off" } else { "auto" })
}

/// Creates a file in a container as the owner of its directory. The host's root has no ID there.
pub(super) fn create_file(dir: &Path, name: &str) {
    let (owner, mut touch) = (fs::metadata(dir).unwrap(), Command::new("touch"));
    touch.arg(format!("/proc/self/fd/0/{name}")).stdin(fs::File::open(dir).unwrap());
    assert!(touch.uid(owner.uid()).gid(owner.gid()).status().unwrap().success());
}

/// The disks are tmpfs mounts, which can be idmapped since Linux 6.3.
fn is_supported() -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    release.split('.').map_while(|it| it.parse::<u32>().ok()).ge([6, 3])
}

/// After a successful action, the processes of its app have the IDs that the job requests.
pub(super) fn check(world: &World, trace: &Trace, writers: &Writers) {
    let [(action, Ok(_))] = trace.outcomes[..] else { return };
    if trace.had_fault || world.has_fault() || !is_supported() {
        return;
    }
    for (service, process) in writers.processes() {
        if action.app().is_none_or(|app| app == app_of(service)) {
            let map = fs::read_to_string(process.join("uid_map")).unwrap();
            let is_remapped = map.split_whitespace().nth(1) != Some("0");
            let is_expected = is_remapped == is_on(world, app_of(service));
            assert!(is_expected, "a process has the wrong user namespace: {service} has {map}");
        }
    }
}
