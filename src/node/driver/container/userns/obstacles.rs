//! Finds the reasons, other than its file systems, why a container would not work in a namespace.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::errno::Errno;
use stead_model::user_namespace::{ID_COUNT, Status};

use super::{Namespace, Staged, layer_owners};
use crate::TaskContext;
use crate::container::plan::{MountPropagation, Network};
use crate::container::{rootfs, setup};
use crate::error::failed_to;
use crate::shim::state_files::StateDir;
use crate::user_namespace::STATUS_FILE;
use crate::users::UserIds;

pub(super) fn too_high(id: u32) -> String {
    format!("ID {id} is above {}, the highest in a user namespace", ID_COUNT - 1)
}

fn missing_id(identity: &UserIds) -> Option<u32> {
    identity.groups.iter().copied().chain([identity.uid, identity.gid]).find(|id| *id >= ID_COUNT)
}

/// Fails if the user has too high an ID only because of the kept layer. A container could otherwise
/// leave its namespace by editing `/etc/group` and exiting.
pub(super) fn refuse_changed_user(staged: &Staged<'_>) -> Result<(), String> {
    let (Some(id), Some(image)) = (missing_id(staged.identity), &staged.context.image) else {
        return Ok(());
    };
    let root = staged.dir.join("unchanged");
    rootfs::read_only_overlay(&image.layers, &root).map_err(failed_to("mount the image"))?;
    if missing_id(&setup::identity(staged.plan, staged.context, &root)?).is_some() {
        return Ok(());
    }
    Err(format!("the container has changed its user: {}; hint: recreate it", too_high(id)))
}

/// Returns the first obstacle as an error.
pub(super) fn check(staged: &Staged<'_>, namespace: &Namespace) -> Result<(), String> {
    let (plan, context) = (staged.plan, staged.context);
    if let Some(id) = missing_id(staged.identity) {
        return Err(too_high(id));
    }
    if plan.mounts.iter().any(|mount| mount.propagation != MountPropagation::Private)
        || context.mounts.iter().any(|mount| mount.follows_host)
    {
        return Err("mounts that propagate from the host cannot be idmapped".to_owned());
    }
    if plan.mounts.iter().any(|mount| mount.target == Path::new("/dev")) {
        return Err("a mount over /dev cannot be idmapped".to_owned());
    }
    let own = Status::Active { first_id: namespace.first_id };
    for peer in plan.extras.compose.pid_peer.iter().chain(&plan.extras.compose.ipc_peer) {
        let status = peer.state.as_ref().map(|dir| StateDir::new(dir).read::<Status>(STATUS_FILE));
        if !matches!(status, Some(Ok(status)) if status == own) {
            return Err(format!("it joins `{}`, which has other users", peer.task));
        }
    }
    let needs_network = |cap: &&String| matches!(cap.as_str(), "CAP_NET_ADMIN" | "CAP_NET_RAW");
    if let Some(network) = context.netns.as_ref().filter(|_| plan.network == Network::Group)
        && let Some(cap) = plan.capabilities.iter().find(needs_network)
        && !owns(namespace, network).map_err(failed_to("find the owner of the network"))?
    {
        return Err(format!("it has {cap} in a network namespace that the host owns"));
    }
    Ok(())
}

/// Fails if the image has a file that the container could not change. Most containers never try, so
/// this does not stop one that requires a namespace.
pub(super) fn check_image(context: &TaskContext) -> Result<(), String> {
    let layers = context.image.iter().flat_map(|image| &image.layers);
    let mut ids = layers.filter_map(|layer| layer_owners::highest_id(layer).ok());
    let missing = ids.find(|id| *id >= ID_COUNT);
    missing.map_or(Ok(()), |id| Err(format!("a file in the image: its owner's {}", too_high(id))))
}

#[expect(unsafe_code, reason = "NS_GET_USERNS is an ioctl")]
fn owns(namespace: &Namespace, network: &Path) -> io::Result<bool> {
    let network = File::open(network)?;
    // SAFETY: takes no argument, and returns a descriptor or -1.
    let fd = Errno::result(unsafe { libc::ioctl(network.as_raw_fd(), libc::NS_GET_USERNS) })?;
    // SAFETY: the descriptor was just created and has no other owner.
    let owner = unsafe { File::from_raw_fd(fd) };
    Ok(owner.metadata()?.ino() == namespace.file.metadata()?.ino())
}
