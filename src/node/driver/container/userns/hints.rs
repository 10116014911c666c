//! Explains the failures that a user namespace can cause. The kernel reports them only to the task,
//! so its output, variables and files are the evidence. A task can change those, and so they never
//! take it out of its namespace.

use std::collections::VecDeque;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use stead_model::user_namespace::{ID_COUNT, Status};
use stead_sys::fs::open_in_root;
use stead_sys::mount_table::fd_path;

use super::obstacles::too_high;
use crate::container::small_root;
use crate::shim::state_files::StateDir;
use crate::user_namespace::STATUS_FILE;

pub(crate) const OPT_OUT: &str = "hint: to run the container with the host's users, set \
                                  `userns_mode` (Podman: `userns`) to `host`";
/// Variables from which common images take the user that they switch to.
const ID_VARIABLES: [&str; 8] =
    ["PUID", "PGID", "UID", "GID", "USER_UID", "USER_GID", "USERMAP_UID", "USERMAP_GID"];
/// Parts of the messages about a change of owner or user.
const ID_WORDS: [&str; 8] = ["chown", "chgrp", "owner", "uid", "gid", "group", "user id", "switch"];
/// Limits the search for an owner, which delays the report of the exit.
const MAX_FILES: usize = 5000;

fn first_id(state: &StateDir) -> Option<u32> {
    let Ok(Status::Active { first_id }) = state.read(STATUS_FILE) else { return None };
    Some(first_id)
}

/// Returns a warning if a variable names a user that the namespace lacks. Such images often keep
/// running without their app.
pub(crate) fn at_start(state: &StateDir) -> Option<String> {
    first_id(state)?;
    let env = state.task().ok()?.context.env;
    ID_VARIABLES.into_iter().find_map(|name| {
        let highest = ID_COUNT - 1;
        (env.get(name)?.parse::<u32>().ok()? > highest).then(|| {
            format!("{name} is above {highest}, the highest ID in a user namespace; {OPT_OUT}")
        })
    })
}

/// Returns a hint for a task that failed after writing `output`. Runs in the task's shim, which has
/// its staged mounts.
pub(crate) fn after_failure(state: &StateDir, output: &[u8]) -> Option<String> {
    let first_id = first_id(state)?;
    let output = String::from_utf8_lossy(output).to_lowercase();
    let has = |parts: &[&str]| parts.iter().any(|part| output.contains(part));
    let is_refused = has(&["not permitted", "eperm"]);
    let cause = if is_refused && has(&["mknod", "special file", "device node"]) {
        "it cannot create device nodes there".to_owned()
    } else if is_refused && has(&["chown", "chgrp", "chmod"]) && has(&["/dev/", "/proc/", "/sys/"])
    {
        "it cannot change the files of the host's kernel there".to_owned()
    } else if has(&["invalid argument", "einval"]) && has(&ID_WORDS) {
        format!("the highest user or group ID there is {}", ID_COUNT - 1)
    } else if is_refused || has(&["denied", "eacces", "value too large", "owner", "writable"]) {
        let (name, id) = missing_owner(&state.task().ok()?.context.dirs.state, first_id)?;
        format!("the mounted file {name:?} has an owner whose {}", too_high(id))
    } else {
        return None;
    };
    Some(format!("The task may have failed because of its user namespace: {cause}; {OPT_OUT}"))
}

/// Searches the staged mounts, breadth first, for a file whose owner the namespace lacks.
fn missing_owner(state: &Path, first_id: u32) -> Option<(String, u32)> {
    let stage = small_root::open_staged(&state.join("binds")).ok()?;
    let open = |dir: &PathBuf| open_in_root(&stage, dir, OFlag::O_PATH, Mode::empty());
    let names = (0..u16::MAX).map(|number| PathBuf::from(number.to_string()));
    let mut dirs: VecDeque<_> = names.take_while(|name| open(name).is_ok()).collect();
    // The files in the task's own tmpfs mounts have the host's IDs.
    let is_missing = |id: &u32| *id >= ID_COUNT && id.wrapping_sub(first_id) >= ID_COUNT;
    let mut remaining = MAX_FILES;
    while let Some(dir) = dirs.pop_front() {
        let Ok(opened) = open(&dir) else { continue };
        for entry in fs::read_dir(fd_path(&opened)).into_iter().flatten().flatten() {
            remaining = remaining.checked_sub(1)?;
            let Ok(meta) = entry.metadata() else { continue };
            if let Some(id) = [meta.uid(), meta.gid()].into_iter().find(is_missing) {
                return Some((entry.file_name().to_string_lossy().into_owned(), id));
            }
            dirs.extend(meta.is_dir().then(|| dir.join(entry.file_name())));
        }
    }
    None
}
