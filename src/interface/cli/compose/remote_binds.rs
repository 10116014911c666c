//! Checks the bind mounts of a project whose node is not this computer.

use std::path::{Path, PathBuf};

use stead_compose::Project;
use stead_compose::deploy::{Plan, Request};
use stead_compose::project::MountKind;

use crate::client::Client;
use crate::exit::Failure;
use crate::{connection, output};

/// Warns about relative bind mounts on another host. Fails if a writable one would leave its data
/// behind, because the `last` deployment had another directory.
pub(super) fn check(
    project: &Project,
    plan: &Plan,
    request: &Request,
    client: &Client,
    last: Option<&stead_compose::convert::Options>,
) -> Result<(), Failure> {
    if client.ssh_host().is_some() {
        check_local_files(project)?;
    }
    let address = &client.config().address;
    let is_local_agent = client.ssh_host().is_none()
        && connection::is_private(&address.replacen("https://", "http://", 1));
    let is_other_node =
        request.preferred_node.is_some() && request.preferred_node != plan.options.node;
    let mounts = project.services.iter().flat_map(|service| &service.volumes);
    let relative: Vec<_> =
        mounts.filter(|it| matches!(it.kind, MountKind::Bind { is_relative: true, .. })).collect();
    if (is_local_agent && !is_other_node) || relative.is_empty() {
        return Ok(());
    }
    let own = project.directory.to_string_lossy();
    if let Some(previous) = last.and_then(|it| it.directory.as_ref())
        && previous.to_string_lossy() != own
        && relative.iter().any(|mount| !mount.read_only)
    {
        return Err(Failure::new(format!(
            "Relative bind mounts would refer to {own} on the project's node, without the data in \
             {}\nNothing was changed",
            previous.display()
        ))
        .hint("run this command in that directory of the node, or use absolute paths"));
    }
    output::note(format!(
        "warning: relative bind mounts refer to {own} on the project's node, and no file is \
         copied there\nhint: run this command on that node, or use volumes and `configs`"
    ));
    Ok(())
}

/// Fails if the node could mount an empty directory in place of the user's files on this computer.
fn check_local_files(project: &Project) -> Result<(), Failure> {
    let home = connection::variable("HOME").map(PathBuf::from);
    let own = [home.as_deref(), Some(project.directory.as_path())];
    let own = own.into_iter().flatten().filter(|directory| directory.parent().is_some());
    let is_own = |path: &Path| own.clone().any(|directory| path.starts_with(directory));
    for service in &project.services {
        for mount in &service.volumes {
            if let MountKind::Bind { source, is_relative, create_host_path: true, .. } = &mount.kind
                && (*is_relative || is_own(source))
                && (source.is_file() || source.read_dir().is_ok_and(|mut it| it.next().is_some()))
            {
                return Err(Failure::new(format!(
                    "Service {} mounts {}, which is on this computer and is not copied to the \
                     node\nNothing was changed",
                    service.name,
                    source.display()
                ))
                .hint(
                    "send files with `configs`, or copy them to that path on the node and set \
                     `bind.create_host_path: false`",
                ));
            }
        }
    }
    Ok(())
}
