//! The socket directory, mounts and environment of a task with a `csi_plugin` block.
//!
//! The socket is in the task's private tmpfs, so it is bounded and disappears with the allocation.
//! Only a task that may mount on the host gets the directory with the volumes, and only a privileged
//! one gets the host's `/dev`.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use stead_driver::{Isolation, Mount, Plan, TaskContext};
use stead_model::csi::PluginConfig;

use super::layout;
use crate::context::ClientContext;
use crate::task::event::TaskEventKind;
use crate::task::prepare::TaskRef;
use crate::volume::propagation;

const SOCKET_NAME: &str = "csi.sock";
/// Size of `sun_path` in unix(7), without the terminating NUL.
const MAX_SOCKET_PATH_BYTES: usize = 107;

fn socket_dir(client: &ClientContext, task_ref: TaskRef<'_>) -> PathBuf {
    client.private_dir(&task_ref.alloc.id).task(&task_ref.task.name).join("csi")
}

/// Returns the host path of the plugin's socket.
pub(super) fn socket(client: &ClientContext, task_ref: TaskRef<'_>) -> PathBuf {
    socket_dir(client, task_ref).join(SOCKET_NAME)
}

/// Returns whether the task sees the host's file system.
fn is_on_host(client: &ClientContext, task_ref: TaskRef<'_>) -> bool {
    let driver = client.drivers.any(&task_ref.task.driver);
    driver.is_ok_and(|driver| driver.isolation() == Isolation::None)
}

/// Returns the directory of the plugin's volumes, as the task sees it.
pub(super) fn base_dir(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    config: &PluginConfig,
) -> PathBuf {
    if is_on_host(client, task_ref) {
        layout::plugin_dir(&client.csi.root, &config.id)
    } else {
        Path::new("/").join(&config.stage_publish_base_dir)
    }
}

/// Returns the path of the socket, as the task sees it.
fn endpoint(client: &ClientContext, task_ref: TaskRef<'_>, config: &PluginConfig) -> PathBuf {
    if is_on_host(client, task_ref) {
        socket(client, task_ref)
    } else {
        Path::new("/").join(&config.mount_dir).join(SOCKET_NAME)
    }
}

/// Sets `CSI_ENDPOINT` for a plugin task, unless the job does.
pub(crate) fn add_endpoint(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    env: &mut BTreeMap<String, String>,
) {
    const NAME: &str = "CSI_ENDPOINT";
    if let Some(config) = PluginConfig::of(task_ref.task)
        && !task_ref.task.env.contains_key(NAME)
    {
        let path = endpoint(client, task_ref, &config);
        env.insert(NAME.to_owned(), format!("unix://{}", path.display()));
    }
}

/// Creates the directories of a plugin task and adds its mounts. An error of the kind `InvalidInput`
/// is permanent.
pub(crate) async fn prepare(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    config: &PluginConfig,
    plan: &mut Plan,
    context: &mut TaskContext,
    emit: &impl Fn(TaskEventKind),
) -> io::Result<()> {
    check_endpoint(&endpoint(client, task_ref, config))?;
    let (sockets, is_on_host) = (socket_dir(client, task_ref), is_on_host(client, task_ref));
    create_socket_dir(&sockets)?;
    if !is_on_host {
        context.mounts.push(bind(sockets, mount_point("mount_dir", &config.mount_dir)?));
    }
    if plan.is_privileged() {
        context.mounts.push(bind("/dev".into(), "/dev".into()));
    }
    if !config.kind.is_node() {
        return Ok(());
    }
    if !is_on_host && !plan.may_share_mounts() {
        let message = "The CSI plugin cannot mount volumes; hint: set `privileged = true`";
        emit(TaskEventKind::Driver(message.to_owned()));
        return Ok(());
    }
    let volumes = layout::plugin_dir(&client.csi.root, &config.id);
    fs::create_dir_all(&volumes)?;
    if !is_on_host {
        let target = mount_point("stage_publish_base_dir", &config.stage_publish_base_dir)?;
        plan.add_shared_mount(bind(volumes, target));
    } else if nix::unistd::geteuid().is_root() {
        // Otherwise the shims that start later would keep private copies of the mounts.
        propagation::share(client, &task_ref.alloc.id, vec![File::open(volumes)?.into()]).await?;
    }
    Ok(())
}

fn bind(source: PathBuf, target: PathBuf) -> Mount {
    Mount { source, target, read_only: false, follows_host: false }
}

/// Creates the directory for any user of the task, and removes the socket of the previous run.
fn create_socket_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(0o777))?;
    // If another kind of file remains, the plugin fails to listen and reports it.
    drop(fs::remove_file(dir.join(SOCKET_NAME)));
    Ok(())
}

fn check_endpoint(path: &Path) -> io::Result<()> {
    if path.as_os_str().len() <= MAX_SOCKET_PATH_BYTES {
        return Ok(());
    }
    let text = format!(
        "the socket path `{}` exceeds {MAX_SOCKET_PATH_BYTES} bytes; hint: shorten `mount_dir`, or \
         the task's name and `data_dir` for `raw_exec`",
        path.display()
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, text))
}

fn mount_point(field: &str, dir: &str) -> io::Result<PathBuf> {
    let path = Path::new("/").join(dir);
    let is_reserved = ["/", "/dev", "/proc", "/sys"].iter().any(|one| path == Path::new(one));
    if is_reserved || path.components().any(|part| part == Component::ParentDir) {
        let text = format!(
            "invalid {field} `{dir}`: expected a path without `..`, other than /, /dev, /proc and /sys"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_directories_are_reported_by_field() {
        assert_eq!(mount_point("mount_dir", "csi/").unwrap(), Path::new("/csi"));
        for invalid in ["", "/", "/dev/", "/a/../.."] {
            let error = mount_point("mount_dir", invalid).unwrap_err().to_string();
            assert!(error.starts_with("invalid mount_dir"), "{error}");
        }
        check_endpoint(Path::new(&"a".repeat(MAX_SOCKET_PATH_BYTES + 1))).unwrap_err();
    }
}
