//! Builds a container's OCI runtime spec from its plan, its context and the prepared root.
//!
//! The `Default` values of `oci-spec` describe a sample container, with ambient capabilities and a
//! file limit of 1024. Every such field is overwritten here, and the golden files check the result.
//!
//! Pure: no I/O, clock or randomness.

mod linux;
mod mounts;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use oci_spec::runtime::{self as oci, Capabilities, LinuxCapabilities, PosixRlimit, Process, Spec};

use super::plan::{ContainerFlag, ContainerPlan, MountPropagation, Root, Ulimit};
use crate::cgroup::devices::Kind;
use crate::cgroup::limits::Version;
use crate::context::{ImageRoot, TaskContext};
use crate::users::UserIds;

/// Inputs of the spec. Paths are in the shim's mount namespace.
#[derive(Debug)]
pub(super) struct Input<'a> {
    pub plan: &'a ContainerPlan,
    pub context: &'a TaskContext,
    pub identity: &'a UserIds,
    /// Mount point of the root filesystem.
    pub rootfs: &'a Path,
    /// Staged bind mounts, in mount order.
    pub binds: &'a [Bind],
    /// Bind mounts of the image's volumes, in mount order. None is under another kind of mount.
    pub image_volumes: &'a [Bind],
    pub devices: &'a [DeviceNode],
    pub cgroup: &'a Path,
    pub version: Version,
    pub device_enforcement: DeviceEnforcement,
    pub hostname: &'a str,
    /// The widest `ping_group_range` of the agent's user namespace, if it runs in one.
    pub mapped_ping_groups: Option<String>,
}

/// Mechanism that keeps the container from using unlisted devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeviceEnforcement {
    /// The cgroup's device controller or BPF program.
    Cgroup,
    /// No cgroup enforcement. The container is only prevented from creating device nodes.
    NoMknod,
}

/// A staged source and its target in the container. The read-only flag is already set on the
/// source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Bind {
    pub source: PathBuf,
    pub target: PathBuf,
    pub propagation: MountPropagation,
}

/// A resolved host device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DeviceNode {
    pub host_path: PathBuf,
    pub path: PathBuf,
    pub kind: Kind,
    pub major: u32,
    pub minor: u32,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub permissions: String,
}

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Builds the contents of `config.json`. Fails if there is no command.
pub(super) fn spec(input: &Input<'_>) -> Result<Spec, String> {
    let mut root = oci::Root::default();
    root.set_path(input.rootfs.to_owned())
        .set_readonly(Some(input.plan.has(ContainerFlag::ReadonlyRootfs)));
    // Never change the hostname in the host's UTS namespace.
    let hostname = (!input.plan.has(ContainerFlag::HostUts)).then(|| input.hostname.to_owned());

    let mut spec = Spec::default();
    spec.set_version("1.0.2".to_owned())
        .set_root(Some(root))
        .set_domainname(input.plan.extras.compose.domainname.clone().filter(|_| hostname.is_some()))
        .set_hostname(hostname)
        .set_process(Some(process(input)?))
        .set_mounts(Some(mounts::mounts(input)))
        .set_linux(Some(linux::linux(input)))
        .set_annotations(None);
    Ok(spec)
}

fn process(input: &Input<'_>) -> Result<Process, String> {
    let (plan, identity) = (input.plan, input.identity);
    let image = input.context.image.as_ref();
    let mut user = oci::User::default();
    user.set_uid(identity.uid)
        .set_gid(identity.gid)
        .set_additional_gids(Some(identity.groups.clone()));
    let rlimits = plan.limits.ulimits.iter().map(rlimit).collect::<Result<_, _>>()?;
    let oom_score_adj = plan.limits.oom_score_adj.unwrap_or(0);
    let oom_score_adj = i32::try_from(oom_score_adj)
        .map_err(|_| format!("invalid oom_score_adj {oom_score_adj}: expected 0 to 1000"))?;

    let mut granted = capabilities(input);
    let mut sets = capability_sets(&granted)?;
    if plan.root == Root::Host {
        granted.retain(|name| super::chroot::is_ambient(name));
        let ambient = capability_sets(&granted)?.permitted().clone();
        sets.set_inheritable(ambient.clone()).set_ambient(ambient);
    }
    let mut process = Process::default();
    process
        .set_terminal(Some(plan.has(ContainerFlag::Tty)))
        .set_user(user)
        .set_args(Some(command_line(plan, image)?))
        .set_env(Some(environment(input)))
        .set_cwd(work_dir(plan, image).into())
        .set_capabilities(Some(sets))
        .set_rlimits(Some(rlimits))
        .set_no_new_privileges((!plan.has(ContainerFlag::NewPrivileges)).then_some(true))
        .set_apparmor_profile(plan.apparmor.clone())
        // Always set, so that the task does not inherit the agent's OOM protection.
        .set_oom_score_adj(Some(oom_score_adj));
    Ok(process)
}

fn rlimit(limit: &Ulimit) -> Result<PosixRlimit, String> {
    let resource: oci::PosixRlimitType =
        limit.name.parse().map_err(|_| format!("unknown ulimit `{}`", limit.name))?;
    let rlimit = oci::PosixRlimitBuilder::default().typ(resource).soft(limit.soft).hard(limit.hard);
    rlimit.build().map_err(|error| format!("invalid ulimit `{}`: {error}", limit.name))
}

/// Grants no inheritable or ambient capabilities, so that a non-root user gets none at exec.
pub(super) fn capability_sets(names: &[String]) -> Result<LinuxCapabilities, String> {
    let parse = |name: &String| {
        name.trim_start_matches("CAP_").parse().map_err(|_| format!("unknown capability `{name}`"))
    };
    let granted: Capabilities = names.iter().map(parse).collect::<Result<_, _>>()?;
    let mut sets = LinuxCapabilities::default();
    sets.set_bounding(Some(granted.clone()))
        .set_effective(Some(granted.clone()))
        .set_permitted(Some(granted))
        .set_inheritable(None)
        .set_ambient(None);
    Ok(sets)
}

/// Drops `CAP_MKNOD` when the cgroup cannot restrict devices, so that the container cannot create
/// its own nodes.
fn capabilities(input: &Input<'_>) -> Vec<String> {
    let can_mknod = input.device_enforcement == DeviceEnforcement::Cgroup
        || input.plan.has(ContainerFlag::Privileged);
    let caps = input.plan.capabilities.iter();
    caps.filter(|cap| can_mknod || *cap != "CAP_MKNOD").cloned().collect()
}

/// Follows Docker: the job's `entrypoint` discards the image's `cmd`, and the job's `command` or
/// `args` replace it.
pub(super) fn command_line(
    plan: &ContainerPlan,
    image: Option<&ImageRoot>,
) -> Result<Vec<String>, String> {
    let job_args: Vec<String> = plan.command.iter().chain(&plan.args).cloned().collect();
    let from_image =
        |part: fn(&ImageRoot) -> &Vec<String>| image.map(part).cloned().unwrap_or_default();
    let (mut words, arguments) = match &plan.entrypoint {
        Some(none) if none.is_empty() && job_args.is_empty() => {
            (Vec::new(), from_image(|image| &image.cmd))
        }
        Some(entrypoint) => (entrypoint.clone(), job_args),
        None if job_args.is_empty() => {
            (from_image(|image| &image.entrypoint), from_image(|image| &image.cmd))
        }
        None => (from_image(|image| &image.entrypoint), job_args),
    };
    words.extend(arguments);
    if words.first().is_none_or(String::is_empty) {
        return Err("no command specified in the job or the image".to_owned());
    }
    Ok(words)
}

pub(super) fn work_dir(plan: &ContainerPlan, image: Option<&ImageRoot>) -> String {
    // As in Docker, a relative working directory is resolved from `/`.
    let from_image = image.map(|image| format!("/{}", image.work_dir.trim_start_matches('/')));
    plan.work_dir.clone().or(from_image).unwrap_or_else(|| "/".to_owned())
}

/// Merges the default, image and task variables, in increasing precedence.
fn environment(input: &Input<'_>) -> Vec<String> {
    let mut env: BTreeMap<String, String> = BTreeMap::new();
    env.insert("PATH".into(), DEFAULT_PATH.into());
    env.insert("HOME".into(), input.identity.home.clone());
    env.insert("HOSTNAME".into(), input.hostname.into());
    if input.plan.root == Root::Host {
        let user = super::setup::requested_user(input.plan, input.context);
        let name = user.split(':').next().unwrap_or(user);
        env.extend(["LOGNAME", "USER"].map(|key| (key.into(), name.into())));
    }
    if input.plan.has(ContainerFlag::Tty) {
        env.insert("TERM".into(), "xterm".into());
    }
    if let Some(image) = &input.context.image {
        env.extend(image.env.iter().filter_map(|entry| {
            entry.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
        }));
    }
    env.extend(input.context.env.clone());
    // The program lookup needs a PATH, and an empty HOME would be resolved with the container's own
    // libraries.
    if env.get("PATH").is_none_or(String::is_empty) {
        env.insert("PATH".into(), DEFAULT_PATH.into());
    }
    if env.get("HOME").is_none_or(String::is_empty) {
        env.insert("HOME".into(), "/".into());
    }
    let valid =
        |name: &str, value: &str| !name.is_empty() && !name.contains('\0') && !value.contains('\0');
    env.into_iter()
        .filter(|(name, value)| valid(name, value))
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}
