//! Validates the `config` block of `exec` tasks, which run a host program in their task
//! directory. Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use stead_sys::sort::CollectMap as _;

use super::caps::{self, CapabilityRequest};
use super::plan::{ContainerFlag, ContainerPlan, Root};
use crate::config::{Keys, Schema};
use crate::plan::{Plan, PlanKind};
use crate::{DriverError, Settings};

const DRIVER: &str = "exec";

const SCHEMA: Schema = Schema {
    driver: DRIVER,
    known: &["command", "args", "pid_mode", "ipc_mode", "cap_add", "cap_drop", "work_dir"],
    unsupported: &[],
};

/// Host directories visible to a task. They are bind-mounted, whereas Nomad copies them for each
/// task.
pub(super) const HOST_DIRS: [&str; 10] = [
    "/bin",
    "/etc",
    "/lib",
    "/lib32",
    "/lib64",
    "/libx32",
    "/nix/store",
    "/run/resolvconf",
    "/sbin",
    "/usr",
];

/// The directories in the task directory that are searched for a program before `PATH`.
pub(super) const PROGRAM_DIRS: [&str; 5] = ["local", "", "usr/local/bin", "usr/bin", "bin"];

/// Returns the source of each read-only mount of the host in a task, by its target.
pub(super) fn host_dirs(plan: &ContainerPlan) -> BTreeMap<PathBuf, PathBuf> {
    if plan.chroot_env.is_empty() {
        return HOST_DIRS.map(|dir| (dir.into(), dir.into())).into();
    }
    // A path below a bind mount could lead through one of the host's symlinks, and out of the root.
    let is_nested =
        |path: &Path| path.ancestors().skip(1).any(|it| plan.chroot_env.contains_key(it));
    plan.chroot_env.clone().into_iter().filter(|(target, _)| !is_nested(target)).collect_map()
}

/// Whether a task that is not root can use a capability that it was granted. The other default ones
/// would let it become root, or read the host's secrets.
pub(super) fn is_ambient(capability: &str) -> bool {
    capability == "CAP_NET_BIND_SERVICE" || !caps::DEFAULT.contains(&capability)
}

pub(crate) fn plan(config: &Map<String, Value>, settings: &Settings) -> Result<Plan, DriverError> {
    let keys = Keys::check(&SCHEMA, config)?;
    let work_dir = keys.text("work_dir")?.filter(|dir| !dir.is_empty());
    if work_dir.as_ref().is_some_and(|dir| !dir.starts_with('/')) {
        return Err(keys.invalid("work_dir", "must be an absolute path"));
    }
    let mut flags = BTreeSet::new();
    for (key, flag) in [("pid_mode", ContainerFlag::HostPid), ("ipc_mode", ContainerFlag::HostIpc)]
    {
        match keys.text(key)?.as_deref() {
            None | Some("" | "private") => {}
            // Nomad leaves this to the job, but through `/proc` the task could read other tasks'
            // files and secrets.
            Some("host") if settings.allow_privileged => drop(flags.insert(flag)),
            Some("host") => {
                let (what, setting) = (format!("{key} = \"host\""), "allow_privileged");
                return Err(DriverError::NotAllowed { driver: DRIVER, what, setting });
            }
            Some(other) => {
                return Err(keys.invalid(
                    key,
                    format!("invalid value `{other}`: expected `private` or `host`"),
                ));
            }
        }
    }
    flags.extend(settings.allow_privileged.then_some(ContainerFlag::RawDevices));
    let (add, drop) = (keys.strings("cap_add")?, keys.strings("cap_drop")?);
    let allowed = settings.exec_allow_caps.as_ref().unwrap_or(&settings.allow_caps);
    let request = CapabilityRequest { driver: DRIVER, add: &add, drop: &drop, allowed };
    let container = ContainerPlan {
        command: Some(keys.required("command")?),
        args: keys.strings("args")?,
        work_dir,
        flags,
        capabilities: caps::resolve(request)?,
        chroot_env: settings.chroot_env.clone(),
        ..ContainerPlan::with_root(Root::Host)
    };
    Ok(Plan::new(PlanKind::Container(Box::new(container))))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hints_name_the_block_that_has_the_setting() {
        let error = |config: Value, settings: &Settings| {
            plan(config.as_object().unwrap(), settings).err().map(|error| error.to_string())
        };
        let cap = json!({"command": "x", "cap_add": ["net_admin"]});
        let hint = error(cap.clone(), &Settings::default()).unwrap();
        assert!(hint.contains("`allow_caps` in the agent's `plugin \"exec\"`"), "{hint}");
        let allowed = Some(vec!["net_admin".to_owned()]);
        let settings = Settings { exec_allow_caps: allowed, ..Settings::default() };
        assert_eq!(error(cap, &Settings::from_attributes(&settings.attributes()).unwrap()), None);
        let hint = error(json!({"command": "x", "pid_mode": "host"}), &settings).unwrap();
        assert!(hint.contains("`plugin \"docker\"`"), "{hint}");
    }

    #[test]
    fn a_command_is_required_and_the_keys_are_checked() {
        let permissive = Settings { allow_privileged: true, ..Settings::default() };
        let host = json!({"command": "/bin/date", "args": ["-u"], "pid_mode": "host"});
        assert!(plan(host.as_object().unwrap(), &permissive).is_ok());
        let plan_default = |config: &Value| plan(config.as_object().unwrap(), &Settings::default());
        assert!(plan_default(&host).unwrap_err().to_string().contains("`allow_privileged`"));
        assert!(
            plan_default(&json!({}))
                .unwrap_err()
                .to_string()
                .contains("missing required config key `command`")
        );
        assert!(plan_default(&json!({"command": "x", "image": "y"})).is_err());
        assert!(plan_default(&json!({"command": "x", "pid_mode": "task:y"})).is_err());
    }
}
