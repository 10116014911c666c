//! Reads the group's or the host's files from which `etc` generates a container's. Runs in the
//! shim.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use super::etc;
use super::plan::{ContainerPlan, Network};
use super::rootfs::{self, MountpointKind};
use crate::context::TaskContext;

/// Length of the part of a shared hosts file that is searched for a line.
const MAX_HOSTS_BYTES: u64 = 1 << 20;

/// Returns the container's hostname.
pub(super) fn hostname(plan: &ContainerPlan, context: &TaskContext) -> String {
    let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    etc::hostname(plan, context.hostname.as_deref(), host.as_deref(), &context.alloc_id)
}

/// Returns the name and content of each generated file in `/etc`.
pub(super) fn files(
    plan: &ContainerPlan,
    context: &TaskContext,
    hostname: &str,
) -> Vec<(&'static str, String)> {
    let (group, gateway) = (&context.etc, context.etc.gateway);
    let is_on_host = match plan.network {
        Network::Group => context.netns.is_none(),
        Network::Host => true,
        Network::None => false,
    };
    let (hosts, group_name) = match plan.network {
        _ if is_on_host => (read("/etc/hosts"), None),
        Network::Group => (
            shared(plan, context, "initial-hosts").or_else(|| group.hosts.clone()).and_then(read),
            context.hostname.as_deref(),
        ),
        Network::Host | Network::None => (None, None),
    };
    // A container can use the host's network although the rest of its group is on the bridge.
    let is_usable =
        |text: &String| !is_on_host || !gateway.is_some_and(|ip| etc::resolves_through(text, ip));
    let for_host = group.host_resolv_conf().filter(|_| is_on_host).and_then(read);
    let resolv_conf =
        for_host.or_else(|| group.resolv_conf.as_ref().and_then(read).filter(is_usable));
    let resolv_conf = resolv_conf.or_else(|| read("/etc/resolv.conf")).unwrap_or_default();
    let mut files = vec![
        ("hosts", etc::hosts(hosts.as_deref(), plan, hostname, group_name, gateway)),
        ("resolv.conf", etc::resolv_conf(&resolv_conf, &plan.dns)),
        ("hostname", format!("{hostname}\n")),
    ];
    files.retain(|(name, _)| *name != "resolv.conf" || !plan.extras.keeps_resolv_conf);
    files
}

fn shared(plan: &ContainerPlan, context: &TaskContext, name: &str) -> Option<PathBuf> {
    let path = context.etc.shared_dir()?.join(name);
    (plan.network == Network::Group && path.exists()).then_some(path)
}

/// Returns the file to mount at `/etc/<name>`: the one that the group shares, or else `own` with
/// `text`. A shared file keeps the containers' changes, and a hosts file gains the missing lines.
pub(super) fn write(
    plan: &ContainerPlan,
    context: &TaskContext,
    name: &str,
    text: &str,
    own: PathBuf,
) -> io::Result<PathBuf> {
    let Some(path) = shared(plan, context, name) else {
        return std::fs::write(&own, text).map(|()| own);
    };
    if name == "hosts" {
        let (mut file, mut present) =
            (File::options().read(true).append(true).open(&path)?, vec![]);
        (&file).take(MAX_HOSTS_BYTES).read_to_end(&mut present)?;
        let present = String::from_utf8_lossy(&present);
        let missing = text.lines().filter(|line| present.lines().all(|it| it != *line));
        let separator = (!present.ends_with('\n')).then_some("");
        let added: String =
            separator.into_iter().chain(missing).flat_map(|it| [it, "\n"]).collect();
        file.write_all(added.as_bytes())?;
    }
    Ok(path)
}

fn read(path: impl AsRef<Path>) -> Option<String> {
    Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).into_owned())
}

/// Returns whether a file can be mounted at `target` in a root with the host's read-only `/etc`.
/// If `target` is a symlink out of the mounted directories, as with systemd-resolved, its
/// destination is created.
pub(super) fn ensure_mount_point(root: &Path, target: &Path) -> bool {
    let exists = || rootfs::file_type(root, target).is_some();
    exists()
        || (rootfs::create_symlink_target(root, target, MountpointKind::File).is_ok() && exists())
}
