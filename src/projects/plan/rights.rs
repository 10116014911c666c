//! The access to the host that a service gains.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use serde_json::Value;
use stead_model::bind_mount::{BindMount, bind_mounts, device_paths, is_true};
use stead_model::user_namespace::{Decision, decide};
use stead_model::{Job, project};

use crate::data::{HARMLESS, is_system};
use crate::service::Service;

const PRIVILEGED: &str = "all privileges of the host (`privileged`)";
/// Every container has these, unless it drops them.
const USUAL_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD \
    NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";

fn privileges(service: Service<'_>) -> BTreeSet<String> {
    let words = |key| service.option(key).iter().filter_map(Value::as_str);
    let mut found = BTreeSet::new();
    if service.option("privileged").iter().any(is_true) || service.task.is_unconfined() {
        found.insert(PRIVILEGED.to_owned());
    }
    for name in words("cap_add").map(|it| it.to_ascii_uppercase().replace("CAP_", "")) {
        if USUAL_CAPABILITIES.split(' ').all(|it| it != name) {
            found.insert(format!("the capability {name}"));
        }
    }
    let devices =
        service.task.config.iter().flat_map(device_paths).chain(words("device_cgroup_rules"));
    found.extend(devices.map(|it| format!("the device {it}")));
    let unconfined = words("security_opt").filter(|it| it.ends_with("unconfined"));
    found.extend(unconfined.map(|it| format!("`{}`", it.replace(':', "="))));
    for (key, name) in
        [("pid_mode", "PID"), ("ipc_mode", "IPC"), ("uts_mode", "UTS"), ("cgroupns", "cgroup")]
    {
        found.extend(
            words(key).any(|it| it == "host").then(|| format!("the host's {name} namespace")),
        );
    }
    found
}

fn binds(service: Service<'_>) -> impl Iterator<Item = BindMount<'_>> {
    service.task.config.iter().flat_map(bind_mounts).filter(|it| it.source.starts_with('/'))
}

/// Describes the rights that `service` did not have in the `old` job.
pub(crate) fn gained(old: &Job, service: Service<'_>) -> Vec<String> {
    let former = service.find_in(old);
    let before = former.map(privileges).unwrap_or_default();
    if before.contains(PRIVILEGED) {
        return Vec::new();
    }
    let mut found: Vec<_> = privileges(service).difference(&before).cloned().collect();
    for bind in binds(service) {
        let path = Path::new(bind.source);
        // The services of an app share its data, but not the paths of the system.
        let holders = former.into_iter().chain(Service::all(old).filter(|_| !is_system(path)));
        let granted = holders.flat_map(binds).filter(|it| bind.read_only || !it.read_only);
        let mut granted =
            granted.map(|it| it.source).chain(HARMLESS).chain(project::directory(service.job));
        let is_inside = |rest: &Path| rest.components().all(|it| it != Component::ParentDir);
        if !granted.any(|it| path.strip_prefix(it).is_ok_and(is_inside)) {
            let access = if bind.read_only { "read" } else { "write" };
            found.push(format!("{access} access to the host path {}", bind.source));
        }
    }
    found
}

/// Whether `service` had a user namespace in the `old` job, and has none now.
pub(crate) fn loses_user_namespace(old: &Job, service: Service<'_>) -> bool {
    let of = |it: Service<'_>| decide(it.job, it.group, it.task);
    service.find_in(old).map(of).as_ref().is_some_and(Decision::is_requested)
        && !of(service).is_requested()
}
