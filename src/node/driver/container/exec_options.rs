//! Resolves the options of a command that joins a running container.

use std::path::PathBuf;

use oci_spec::runtime::{LinuxCapabilities, Process, User};

use super::plan::{ContainerFlag, ContainerPlan};
use super::userns::Namespace;
use super::{caps, host_limits, rootfs, spec};
use crate::error::failed_to;
use crate::users::{self, UserIds};
use crate::{ExecOptions, TaskContext};

/// Changes to the settings of the main process.
#[derive(Debug, Default)]
pub(crate) struct Overrides {
    pub(super) work_dir: Option<PathBuf>,
    /// The value of `HOME`, unless the container sets that variable.
    pub(crate) home: Option<String>,
    /// The cgroup to join, relative to the container's.
    pub(crate) sub_cgroup: Option<String>,
    identity: Option<UserIds>,
    capabilities: Option<LinuxCapabilities>,
}

/// Resolves `user[:group]` in the container whose root is `root`.
pub(crate) fn identity(
    root: &std::path::Path,
    plan: &ContainerPlan,
    user: &str,
) -> Result<UserIds, String> {
    let read = |path: &str| {
        rootfs::read_in_root(root, path)
            .map_err(failed_to(format!("read /{path} in the root filesystem")))
    };
    let (passwd, group) = (read("etc/passwd")?, read("etc/group")?);
    identity_in(&passwd, &group, plan, user)
}

/// Like [`identity`], with the contents of the container's files.
pub(super) fn identity_in(
    passwd: &str,
    group: &str,
    plan: &ContainerPlan,
    user: &str,
) -> Result<UserIds, String> {
    let mut identity = users::resolve(user, passwd, group)?;
    for name in &plan.group_add {
        identity.groups.push(users::resolve_gid(name, group)?);
    }
    host_limits::check_ids(&identity)?;
    Ok(identity)
}

impl Overrides {
    /// `pid` is the container's main process.
    pub(crate) fn resolve(
        options: &ExecOptions,
        plan: &ContainerPlan,
        context: &TaskContext,
        pid: i32,
    ) -> Result<Self, String> {
        let mut overrides = Self::default();
        if let Some(dir) = options.work_dir.as_deref().filter(|dir| !dir.is_empty()) {
            if !dir.starts_with('/') {
                return Err(format!(
                    "invalid working directory `{dir}`: expected an absolute path"
                ));
            }
            overrides.work_dir = Some(dir.into());
        }
        if let Some(user) = options.user.as_deref().filter(|user| !user.is_empty()) {
            let identity = identity(format!("/proc/{pid}/root").as_ref(), plan, user)?;
            let mut of_image = context.image.iter().flat_map(|image| &image.env);
            let has_home =
                context.env.contains_key("HOME") || of_image.any(|it| it.starts_with("HOME="));
            overrides.home = Some(identity.home.clone()).filter(|it| !has_home && !it.is_empty());
            overrides.identity = Some(identity);
        }
        if options.privileged {
            // A plan has this flag exactly if the node allows privileged containers.
            if !plan.has(ContainerFlag::RawDevices) {
                return Err("a privileged command needs `allow_privileged = true` in the agent's \
                            `plugin \"docker\"` block"
                    .to_owned());
            }
            let status = std::fs::read_to_string("/proc/self/status");
            let available =
                caps::bounding_set(&status.map_err(failed_to("read the capabilities"))?);
            let mut all = caps::all();
            all.retain(|name| caps::has(available, name));
            overrides.capabilities = Some(spec::capability_sets(&all)?);
        }
        Ok(overrides)
    }

    pub(super) fn apply(
        &self,
        process: &mut Process,
        namespace: Option<&Namespace>,
    ) -> Result<(), String> {
        if let Some(UserIds { uid, gid, groups, .. }) = &self.identity {
            let mut user = User::default();
            user.set_uid(*uid).set_gid(*gid).set_additional_gids(Some(groups.clone()));
            process.set_user(user);
            namespace.map_or(Ok(()), |namespace| namespace.shift_user(process))?;
        }
        if self.capabilities.is_some() {
            process.set_capabilities(self.capabilities.clone());
        }
        Ok(())
    }
}
