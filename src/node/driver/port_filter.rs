//! Makes the sockets of a task in the host's network drop the packets that nftables has tagged as
//! coming from outside (`stead_network::undeclared`).
//!
//! The shim attaches a BPF program to the task's cgroup v2 before the task's first process exists.
//! The kernel runs it for every socket that is created in or below that cgroup, until the cgroup is
//! removed. On a hybrid host, the task gets such a cgroup for this purpose only.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::cgroup::devices::{EXIT, JUMP_UNLESS_EQUAL, LOAD_WORD, SET, op};
use crate::cgroup::limits::Version;
use crate::cgroup::{self, Cgroup, bpf};
use crate::container::plan::{ContainerPlan, Network};
use crate::context::TaskContext;
use crate::error::failed_to;
use crate::plan::PlanKind;
use crate::shim::state_files::{StateDir, Task, Workload};
use crate::{Drivers, Plan, StoredHandle};

/// File in a task's state directory with the tag that its shim must filter.
const TAG_FILE: &str = "port-filter.json";
/// Offset of `priority` in `struct __sk_buff`.
const PRIORITY_OFFSET: i16 = 32;

impl Drivers {
    /// Makes tasks in the host's network drop the packets whose priority is `tag`, if
    /// [`check_support`] succeeds. Call it before any task is started or recovered.
    pub fn drop_tagged_packets(&self, tag: u32) {
        self.shared.program.dropped_tag.get_or_init(|| tag);
    }
}

impl Plan {
    /// Returns whether the task's processes will be in the host's network.
    pub fn is_in_host_network(&self, context: &TaskContext) -> bool {
        match &self.work {
            PlanKind::Mock(_) => false,
            PlanKind::Process(_) => context.netns.is_none(),
            PlanKind::Container(plan) => is_host_container(plan, context),
        }
    }
}

fn is_host_container(plan: &ContainerPlan, context: &TaskContext) -> bool {
    plan.network == Network::Host || (plan.network == Network::Group && context.netns.is_none())
}

fn needs_filter(task: &Task) -> bool {
    let is_on_host = match &task.workload {
        Workload::Process(_) => task.context.netns.is_none(),
        Workload::Container(plan) => is_host_container(plan, &task.context),
    };
    is_on_host && check_support().is_ok()
}

/// Fails with the reason if this host cannot filter the sockets of a task.
pub fn check_support() -> Result<(), String> {
    // Cached, so that a later failure fails the task's start and does not skip its filter.
    static IS_SUPPORTED: AtomicBool = AtomicBool::new(false);
    if !IS_SUPPORTED.load(Ordering::Acquire) {
        cgroup::unified_mount().map_err(|error| error.to_string())?;
        load(0).map_err(failed_to("load a cgroup BPF program"))?;
        IS_SUPPORTED.store(true, Ordering::Release);
    }
    Ok(())
}

fn load(tag: u32) -> io::Result<OwnedFd> {
    let program = [
        op(LOAD_WORD, 2, 1, PRIORITY_OFFSET, 0),
        op(SET, 0, 0, 0, 1),
        op(JUMP_UNLESS_EQUAL, 2, 0, 1, i32::try_from(tag).map_err(io::Error::other)?),
        op(SET, 0, 0, 0, 0),
        op(EXIT, 0, 0, 0, 0),
    ];
    bpf::load(bpf::INGRESS, &program)
}

fn is_attached(dir: &Path) -> io::Result<bool> {
    Ok(bpf::count(File::open(dir)?.as_fd(), bpf::INGRESS)? > 0)
}

fn attach(dir: &Path, tag: u32) -> io::Result<()> {
    if is_attached(dir)? {
        return Ok(());
    }
    bpf::attach_loaded(File::open(dir)?.as_fd(), bpf::INGRESS, &load(tag)?)
}

/// Requests the filter from the shim of a new task that needs it.
pub(crate) fn request(state_dir: &StateDir, task: &Task, tag: Option<u32>) -> io::Result<()> {
    tag.filter(|_| needs_filter(task)).map_or(Ok(()), |tag| state_dir.replace(TAG_FILE, &tag))
}

/// Attaches the filter that the agent has requested.
pub(crate) fn install(state_dir: &StateDir, cgroup: &Cgroup) -> io::Result<()> {
    if !state_dir.path(TAG_FILE).try_exists()? {
        return Ok(());
    }
    let dir = cgroup.unified_dir()?;
    fs::create_dir_all(&dir)?;
    attach(&dir, state_dir.read(TAG_FILE)?)
}

/// Filters a running task that started without the filter. On a hybrid host, its sockets are in no
/// cgroup of their own, so it has to restart.
pub(crate) fn adopt(stored: &StoredHandle, tag: u32) {
    if StateDir::new(&stored.state).task().is_ok_and(|task| needs_filter(&task))
        && let Err(error) = find(stored).and_then(|cgroup| attach(&cgroup.unified_dir()?, tag))
    {
        tracing::warn!(alloc = %stored.alloc_id, task = %stored.task, %error, "undeclared ports of a running task stay open; hint: restart the task");
    }
}

/// Runs `spawn` so that its new processes are filtered. On a hybrid host, nothing else moves them
/// to the cgroup v2, so they inherit it from the caller.
pub(crate) fn inherit<T>(
    state_dir: &StateDir,
    cgroup: &Cgroup,
    spawn: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    if cgroup.version() == Version::V2 || !state_dir.path(TAG_FILE).exists() {
        return spawn();
    }
    let join = |dir: &Path| fs::write(dir.join("cgroup.procs"), "0");
    let mount = cgroup::unified_mount().map_err(failed_to("locate the cgroup"))?;
    let own = fs::read_to_string("/proc/self/cgroup").map_err(failed_to("locate the cgroup"))?;
    let own = mount.join(cgroup::cgroup_path_in(&own, "").unwrap_or_default());
    cgroup.unified_dir().and_then(|dir| join(&dir)).map_err(failed_to("join the cgroup"))?;
    let spawned = spawn();
    // systemd removes the cgroup of an agent that has stopped meanwhile.
    join(&own).or_else(|_| join(mount)).map_err(failed_to("leave the cgroup"))?;
    spawned
}

fn find(stored: &StoredHandle) -> io::Result<Cgroup> {
    Cgroup::find(&stored.cgroup_parent, &stored.alloc_id, &stored.task)
}

/// Returns whether the kernel filters the sockets of a task.
pub fn is_filtered(stored: &StoredHandle) -> bool {
    find(stored).and_then(|cgroup| is_attached(&cgroup.unified_dir()?)).unwrap_or(false)
}

/// Returns whether a process of a filtered task has `CAP_NET_ADMIN` or `CAP_NET_RAW`. It can then
/// change the rules, or receive packets before they reach the filter.
pub fn can_bypass(stored: &StoredHandle) -> bool {
    const NET_ADMIN_OR_RAW: u64 = (1 << 12) | (1 << 13);
    let permitted = |pid| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let set = status.lines().find_map(|line| line.strip_prefix("CapPrm:"))?;
        u64::from_str_radix(set.trim(), 16).ok()
    };
    let pids = find(stored).map(|cgroup| cgroup.pids()).unwrap_or_default();
    is_filtered(stored)
        && pids.into_iter().filter_map(permitted).any(|it| it & NET_ADMIN_OR_RAW != 0)
}

/// Returns the inode numbers of the sockets that a task's processes have open.
pub fn sockets(stored: &StoredHandle) -> BTreeSet<u64> {
    let pids = find(stored).map(|cgroup| cgroup.pids()).unwrap_or_default();
    let dirs = pids.into_iter().filter_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok());
    let inode = |file: fs::DirEntry| -> Option<u64> {
        let target = fs::read_link(file.path()).ok()?;
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    };
    dirs.flatten().flatten().filter_map(inode).collect()
}
