//! Creates, limits, joins, kills and removes a task's cgroup.
//!
//! Supports cgroup v1, v2 and the hybrid layout, which is treated as v1 because the controllers are
//! attached there. The task's cgroup is `<parent>/<alloc id>.<task>` in each hierarchy. Under
//! systemd, it is one level deeper, in a delegated [`scope`].
//! libcontainer only joins the cgroup created here, so containers and raw processes share the code
//! that applies limits.

pub(crate) mod block_io;
pub(crate) mod bpf;
pub(crate) mod devices;
mod kill;
pub(crate) mod limits;
pub(crate) mod oom;
pub(crate) mod scope;
pub(crate) mod stats;
pub(crate) mod usage;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use nix::poll::{PollTimeout, poll};
use nix::sys::statfs::{CGROUP2_SUPER_MAGIC, statfs};
use stead_model::cpuset;

use self::limits::{Limits, Setting, Version};

/// v1 controllers managed here. libcontainer joins the others (blkio, devices, …) itself.
const CONTROLLERS: [&str; 6] = ["cpu", "cpuacct", "cpuset", "freezer", "memory", "pids"];

/// Controllers that limit every task. If the kernel lacks one, tasks run without its limits, as
/// under Docker.
const DEFAULT_CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// Every hierarchy lists the same processes, so the first of these that is mounted is used.
const LISTING_CONTROLLERS: [&str; 4] = ["pids", "freezer", "memory", "cpu"];

/// The v2 mount point on a unified host, and the parent of the v1 mount points otherwise.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// Mount points of the cgroup filesystems.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Controllers and mount point of each hierarchy.
    V1(Vec<(Vec<String>, PathBuf)>),
    V2(PathBuf),
}

impl Layout {
    pub(crate) fn detect() -> io::Result<Self> {
        // Cached, because the layout does not change and mountinfo grows with every container.
        static LAYOUT: OnceLock<Layout> = OnceLock::new();
        if let Some(found) = LAYOUT.get() {
            return Ok(found.clone());
        }
        // The same test as libcontainer's. It avoids reading mountinfo, which every shim would
        // repeat.
        if statfs(CGROUP_ROOT).is_ok_and(|found| found.filesystem_type() == CGROUP2_SUPER_MAGIC) {
            return Ok(LAYOUT.get_or_init(|| Self::V2(CGROUP_ROOT.into())).clone());
        }
        let mountinfo = fs::read_to_string("/proc/self/mountinfo")?;
        let found = Self::parse(&mountinfo).ok_or_else(|| {
            io::Error::other("no cgroup filesystem is mounted under /sys/fs/cgroup")
        })?;
        Ok(LAYOUT.get_or_init(|| found).clone())
    }

    /// Parses proc(5) mountinfo. A host with any v1 controller counts as v1.
    fn parse(mountinfo: &str) -> Option<Self> {
        let mut v1: Vec<(Vec<String>, PathBuf)> = Vec::new();
        let mut v2 = None;
        for line in mountinfo.lines() {
            let Some((before, after)) = line.split_once(" - ") else { continue };
            let Some(point) = before.split(' ').nth(4) else { continue };
            let mut after = after.split(' ');
            let (kind, options) = (after.next(), after.nth(1).unwrap_or_default());
            match kind {
                Some("cgroup2") if v2.is_none() => v2 = Some(PathBuf::from(point)),
                Some("cgroup") => {
                    let controllers: Vec<String> = options
                        .split(',')
                        .filter(|option| CONTROLLERS.contains(option))
                        .map(str::to_owned)
                        .collect();
                    let known = v1.iter().any(|(have, _)| *have == controllers);
                    if !controllers.is_empty() && !known {
                        v1.push((controllers, PathBuf::from(point)));
                    }
                }
                Some(_) | None => {}
            }
        }
        if v1.is_empty() { v2.map(Self::V2) } else { Some(Self::V1(v1)) }
    }

    pub(crate) fn version(&self) -> Version {
        match self {
            Self::V1(_) => Version::V1,
            Self::V2(_) => Version::V2,
        }
    }

    pub(crate) fn mounts(&self) -> Vec<&Path> {
        match self {
            Self::V1(mounts) => mounts.iter().map(|(_, mount)| mount.as_path()).collect(),
            Self::V2(mount) => vec![mount],
        }
    }

    fn mount_of(&self, controller: &str) -> Option<&Path> {
        match self {
            Self::V1(mounts) => mounts
                .iter()
                .find(|(controllers, _)| controllers.iter().any(|name| name == controller))
                .map(|(_, mount)| mount.as_path()),
            Self::V2(mount) => Some(mount),
        }
    }
}

/// A task's cgroup, which may not exist yet.
#[derive(Debug, Clone)]
pub(crate) struct Cgroup {
    layout: Layout,
    /// Path relative to each mount point.
    path: PathBuf,
}

impl Cgroup {
    pub(crate) fn new(parent: &str, alloc_id: &str, task: &str) -> io::Result<Self> {
        Ok(Self { layout: Layout::detect()?, path: path_of(parent, alloc_id, task) })
    }

    /// Returns the cgroup of a started task, which may be in the systemd scope under `parent`.
    pub(crate) fn find(parent: &str, alloc_id: &str, task: &str) -> io::Result<Self> {
        let scoped = Self::new(&in_scope(parent), alloc_id, task)?;
        let exists = scoped.dirs().first().is_some_and(|dir| dir.is_dir());
        if exists { Ok(scoped) } else { Self::new(parent, alloc_id, task) }
    }

    /// Returns the absolute path that the OCI spec's `cgroupsPath` requires.
    pub(crate) fn absolute(&self) -> PathBuf {
        Path::new("/").join(&self.path)
    }

    pub(crate) fn version(&self) -> Version {
        self.layout.version()
    }

    /// Returns the relative path of the v2 cgroup below this one into which `pid` has moved, as in
    /// Docker-in-Docker. A cgroup that passes controllers to its children accepts no process.
    pub(crate) fn descendant_with(&self, pid: i32) -> Option<String> {
        let lines = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        let below =
            Path::new(cgroup_path_in(&lines, "")?).strip_prefix(&self.path).ok()?.to_str()?;
        (self.version() == Version::V2 && !below.is_empty()).then(|| below.to_owned())
    }

    /// Returns the directory for `controller`, whether or not it exists.
    fn dir(&self, controller: &str) -> Option<PathBuf> {
        self.layout.mount_of(controller).map(|mount| mount.join(&self.path))
    }

    /// Returns the directory in the v2 hierarchy, whether or not it exists.
    pub(crate) fn unified_dir(&self) -> io::Result<PathBuf> {
        Ok(unified_mount()?.join(&self.path))
    }

    fn dirs(&self) -> Vec<PathBuf> {
        self.layout.mounts().into_iter().map(|mount| mount.join(&self.path)).collect()
    }

    /// Creates the cgroup, or reuses an existing one, and applies the limits.
    pub(crate) fn create(&self, limits: &Limits) -> io::Result<()> {
        if let Layout::V2(mount) = &self.layout {
            delegate(mount, &self.path)?;
        }
        for dir in self.dirs() {
            fs::create_dir_all(&dir)?;
        }
        if let (Version::V1, Some(dir)) = (self.version(), self.dir("cpuset")) {
            inherit_cpuset(&dir)?;
        }
        for setting in limits::settings(self.version(), limits) {
            let Some(dir) = self.dir(setting.controller) else { continue };
            let written = write_value(&dir.join(setting.file), &setting.value);
            match written {
                Err(source)
                    if setting.required && !missing_controllers().contains(&setting.controller) =>
                {
                    return Err(setting_error(&dir, &setting, &source));
                }
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Restricts device access to `rules`. Does nothing on v1, where libcontainer applies
    /// equivalent rules. Fails on a v2 kernel without `CGROUP_BPF`.
    pub(crate) fn restrict_devices(&self, rules: &[devices::Rule]) -> io::Result<()> {
        match &self.layout {
            Layout::V1(_) => Ok(()),
            Layout::V2(mount) => {
                let dir = File::open(mount.join(&self.path))?;
                bpf::attach(dir.as_fd(), &devices::program(rules))
            }
        }
    }

    /// Opens the membership file of each hierarchy. A single-threaded process joins by writing `0`
    /// to each.
    pub(crate) fn open_join_files(&self) -> io::Result<Vec<File>> {
        let file = match self.version() {
            // Moving only the calling thread avoids the RCU grace period that moving a whole
            // process waits for.
            Version::V1 => "tasks",
            Version::V2 => "cgroup.procs",
        };
        let open = |dir: PathBuf| OpenOptions::new().write(true).open(dir.join(file));
        self.dirs().into_iter().map(open).collect()
    }

    /// Returns the PIDs in this cgroup and its descendants.
    pub(crate) fn pids(&self) -> Vec<i32> {
        let dir = LISTING_CONTROLLERS.iter().find_map(|name| self.dir(name));
        let mut pids = Vec::new();
        if let Some(dir) = dir {
            collect_pids(&dir, &mut pids);
        }
        pids
    }

    /// Kills all processes, including any forked meanwhile, and waits until they are gone.
    pub(crate) fn kill(&self) -> io::Result<()> {
        kill::kill(self)
    }

    /// Like [`Self::kill`], but makes one attempt and does not wait.
    pub(crate) fn send_kill(&self) -> io::Result<()> {
        kill::kill_once(self)
    }

    /// Returns the file that freezes and thaws the processes.
    pub(crate) fn freezer(&self) -> Option<PathBuf> {
        let file = match self.version() {
            Version::V1 => "freezer.state",
            Version::V2 => "cgroup.freeze",
        };
        self.dir("freezer").map(|dir| dir.join(file))
    }

    /// Returns the number of OOM kills in this cgroup.
    pub(crate) fn oom_kills(&self) -> u64 {
        let Some(dir) = self.dir("memory") else { return 0 };
        let file = match self.version() {
            Version::V1 => "memory.oom_control",
            Version::V2 => "memory.events",
        };
        fs::read_to_string(dir.join(file))
            .ok()
            .and_then(|text| stats::field(&text, "oom_kill"))
            .unwrap_or(0)
    }

    /// Removes the cgroup from every hierarchy, including those that libcontainer joined. A missing
    /// cgroup is not an error.
    pub(crate) fn remove(&self) -> io::Result<()> {
        let mut dirs = self.dirs();
        if let Layout::V1(_) = self.layout {
            // Try every mounted hierarchy. Missing directories are skipped.
            for entry in fs::read_dir(CGROUP_ROOT)?.flatten() {
                dirs.push(entry.path().join(&self.path));
            }
        }
        for dir in dirs {
            remove_tree(&dir)?;
        }
        Ok(())
    }
}

/// Returns the mount point of the v2 hierarchy, also on a hybrid host.
pub(crate) fn unified_mount() -> io::Result<&'static Path> {
    let mut mounts = [CGROUP_ROOT, "/sys/fs/cgroup/unified"].into_iter().map(Path::new);
    mounts
        .find(|path| statfs(*path).is_ok_and(|it| it.filesystem_type() == CGROUP2_SUPER_MAGIC))
        .ok_or_else(|| io::Error::other("no cgroup v2 hierarchy is mounted under /sys/fs/cgroup"))
}

/// Returns the [`DEFAULT_CONTROLLERS`] that the kernel does not provide.
pub(crate) fn missing_controllers() -> Vec<&'static str> {
    let Ok(layout) = Layout::detect() else { return Vec::new() };
    let is_missing = |name: &&str| match &layout {
        Layout::V1(_) => layout.mount_of(name).is_none(),
        Layout::V2(mount) => fs::read_to_string(mount.join("cgroup.controllers"))
            .is_ok_and(|available| available.split_whitespace().all(|one| one != *name)),
    };
    DEFAULT_CONTROLLERS.into_iter().filter(is_missing).collect()
}

/// Returns the path of the systemd scope under `parent`. An upgraded node has tasks in both.
pub(crate) fn in_scope(parent: &str) -> String {
    format!("{}/{}", parent.trim_end_matches('/'), scope::UNIT)
}

/// Speeds up the cgroup migrations that follow.
///
/// The first migration after an idle period waits 6 to 20 ms for an RCU grace period, and those
/// shortly after it do not (`cgroup_threadgroup_rwsem`, kernel/rcu/sync.c). This function absorbs
/// that wait by moving the caller into the cgroup it is already in.
pub(crate) fn warm_up_migration() {
    let Ok(layout) = Layout::detect() else { return };
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let cgroup_dir = match &layout {
        Layout::V2(mount) => cgroup_path_in(&own, "").map(|path| mount.join(path)),
        Layout::V1(mounts) => mounts.iter().find_map(|(controllers, mount)| {
            Some(mount.join(cgroup_path_in(&own, controllers.first()?)?))
        }),
    };
    if let Some(cgroup_dir) = cgroup_dir {
        // The write fails if the cgroup has children with controllers, but only after the wait.
        drop(write_value(&cgroup_dir.join("cgroup.procs"), "0"));
    }
}

/// Finds the cgroup path for `controller` in the contents of `/proc/<pid>/cgroup`. Pass an empty
/// controller for v2.
pub(crate) fn cgroup_path_in<'a>(lines: &'a str, controller: &str) -> Option<&'a str> {
    lines.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then(|| path.trim_start_matches('/'))
    })
}

fn setting_error(dir: &Path, setting: &Setting, source: &io::Error) -> io::Error {
    let Setting { controller, file, value, .. } = setting;
    let message = if source.kind() == io::ErrorKind::NotFound {
        format!("the {controller} controller is not available in {}", dir.display())
    } else {
        format!("failed to set {file} to {value}: {source}")
    };
    io::Error::new(source.kind(), message)
}

/// Returns `<parent>/<alloc id>.<task>`. Bytes that are unsafe in a path are escaped as `%xx`.
fn path_of(parent: &str, alloc_id: &str, task: &str) -> PathBuf {
    let mut leaf = String::new();
    for byte in format!("{alloc_id}.{task}").bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'-' | b'_' => leaf.push(byte.into()),
            _ => leaf.extend(format!("%{byte:02x}").chars()),
        }
    }
    PathBuf::from(parent.trim_matches('/')).join(leaf)
}

/// Kills and removes all cgroups of an allocation under `parent`.
pub(crate) fn kill_alloc(parent: &str, alloc_id: &str) -> io::Result<()> {
    of_alloc(parent, alloc_id)?.iter().try_for_each(|it| it.kill().and_then(|()| it.remove()))
}

/// Returns the existing cgroups of an allocation's tasks.
pub(crate) fn of_alloc(parent: &str, alloc_id: &str) -> io::Result<Vec<Cgroup>> {
    let layout = Layout::detect()?;
    let parent = Path::new(parent.trim_matches('/'));
    let start = format!("{alloc_id}.");
    let mount = LISTING_CONTROLLERS.iter().find_map(|name| layout.mount_of(name));
    let Some(mount) = mount else { return Ok(Vec::new()) };
    let entries = match fs::read_dir(mount.join(parent)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.flatten().map(|entry| entry.file_name());
    let own = names.filter(|name| name.to_string_lossy().starts_with(&start));
    Ok(own.map(|name| Cgroup { layout: layout.clone(), path: parent.join(name) }).collect())
}

/// Sets the cpuset of `tasks` (allocation ID and task name) to all cores except `reserved`, or to
/// all cores if none would remain.
pub(crate) fn exclude_cores(
    parent: &str,
    reserved: &[u16],
    tasks: &[(String, String)],
) -> io::Result<()> {
    let layout = Layout::detect()?;
    let Some(mount) = layout.mount_of("cpuset") else { return Ok(()) };
    let all = match layout.version() {
        Version::V1 => "cpuset.cpus",
        Version::V2 => "cpuset.cpus.effective",
    };
    let all = mount.join(parent.trim_matches('/')).join(all);
    let all = match fs::read_to_string(all) {
        Ok(text) => cpuset::read(&text),
        // No task has run yet, or the kernel has no cpuset controller.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    let remaining: Vec<u16> = all.iter().copied().filter(|core| !reserved.contains(core)).collect();
    let remaining = cpuset::list(if remaining.is_empty() { &all } else { &remaining });
    let mut result = Ok(());
    for (alloc_id, task) in tasks {
        let file = mount.join(path_of(parent, alloc_id, task)).join("cpuset.cpus");
        let set = || {
            let now = fs::read_to_string(&file)?;
            // On v2, an empty file means all of the parent's cores.
            let is_free = now.trim().is_empty() && reserved.is_empty();
            if now.trim() == remaining || is_free { Ok(()) } else { write_value(&file, &remaining) }
        };
        match set() {
            // The task has not started yet or has just exited.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV)) => {}
            // Continue with the remaining tasks.
            Err(error) => result = Err(error),
            Ok(()) => {}
        }
    }
    result
}

/// Removes the parent cgroup of all tasks if no task is running. Called at agent shutdown.
///
/// A shim records the exit status before it removes the task's cgroup. An empty child cgroup is
/// therefore about to disappear, and this waits up to one second for it.
pub(crate) fn remove_parent(parent: &str) {
    let parent = parent.trim_matches('/');
    if parent.is_empty() {
        return;
    }
    let root = Path::new("/sys/fs/cgroup");
    let mounts = || fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    for _ in 0..100 {
        let candidates = mounts().chain([root.to_path_buf()]).map(|mount| mount.join(parent));
        let remaining: Vec<PathBuf> = candidates
            .filter(|cgroup_dir| fs::remove_dir(cgroup_dir).is_err() && cgroup_dir.is_dir())
            .collect();
        let mut pids = Vec::new();
        for cgroup_dir in &remaining {
            collect_pids(cgroup_dir, &mut pids);
        }
        if remaining.is_empty() || !pids.is_empty() {
            return;
        }
        sleep_ms(10);
    }
}

fn write_value(path: &Path, value: &str) -> io::Result<()> {
    OpenOptions::new().write(true).open(path)?.write_all(value.as_bytes())
}

/// Enables the controllers in every ancestor, which v2 requires before a cgroup can use them.
fn delegate(mount: &Path, path: &Path) -> io::Result<()> {
    let mut dir = mount.to_path_buf();
    let below: Vec<_> = path.components().collect();
    for (depth, part) in below.iter().enumerate() {
        let available = fs::read_to_string(dir.join("cgroup.controllers"))?;
        let control = dir.join("cgroup.subtree_control");
        // Skip redundant writes, because each one takes the global cgroup lock.
        let enabled = fs::read_to_string(&control)?;
        for controller in available.split_whitespace() {
            let is_wanted = ["cpu", "cpuset", "memory", "pids", "io"].contains(&controller);
            if is_wanted && enabled.split_whitespace().all(|one| one != controller) {
                // Enable one at a time, so that one failing controller does not block the others.
                drop(write_value(&control, &format!("+{controller}")));
            }
        }
        dir.push(part);
        if depth + 1 < below.len() {
            fs::create_dir_all(&dir)?;
        }
    }
    Ok(())
}

/// Copies the parent's cores and memory nodes. On v1, a new cpuset is empty and cannot be joined.
fn inherit_cpuset(dir: &Path) -> io::Result<()> {
    for file in ["cpuset.cpus", "cpuset.mems"] {
        if !fs::read_to_string(dir.join(file))?.trim().is_empty() {
            continue;
        }
        let Some(parent) = dir.parent() else { continue };
        if fs::read_to_string(parent.join(file))?.trim().is_empty() {
            inherit_cpuset(parent)?;
        }
        write_value(&dir.join(file), fs::read_to_string(parent.join(file))?.trim())?;
    }
    Ok(())
}

fn collect_pids(dir: &Path, pids: &mut Vec<i32>) {
    let text = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    pids.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()));
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            collect_pids(&entry.path(), pids);
        }
    }
}

/// Removes a cgroup and its descendants. Retries while exiting processes keep it busy.
fn remove_tree(dir: &Path) -> io::Result<()> {
    for attempt in 0..200 {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                remove_tree(&entry.path())?;
            }
        }
        match fs::remove_dir(dir) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(()),
            Err(error) if error.raw_os_error() != Some(libc::EBUSY) || attempt == 199 => {
                return Err(error);
            }
            Err(_) => sleep_ms(10),
        }
    }
    Ok(())
}

/// Sleeps. v1 has no event for a cgroup becoming empty, so callers poll.
fn sleep_ms(millis: u16) {
    let _ = poll(&mut [], PollTimeout::from(millis));
}

#[cfg(test)]
mod tests {
    use super::*;

    const HYBRID: &str = "\
30 24 0:26 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755
31 30 0:27 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct
32 30 0:28 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
33 30 0:29 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,name=systemd
34 30 0:30 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw
";

    #[test]
    fn a_hybrid_machine_counts_as_v1() {
        let Some(Layout::V1(mounts)) = Layout::parse(HYBRID) else { panic!("not v1") };
        assert_eq!(mounts.len(), 2);
        assert_eq!(mounts[0].0, ["cpu", "cpuacct"]);
        assert_eq!(mounts[1].1, Path::new("/sys/fs/cgroup/memory"));
    }

    #[test]
    fn a_unified_machine_is_v2() {
        let text = "30 24 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(Layout::parse(text), Some(Layout::V2("/sys/fs/cgroup".into())));
        assert_eq!(Layout::parse("1 1 8:1 / / rw - ext4 /dev/sda1 rw\n"), None);
    }

    #[test]
    fn own_cgroup_path_is_parsed() {
        let lines = "5:cpu,cpuacct:/a\n4:name=systemd:/b\n0::/system.slice/stead.service\n";
        assert_eq!(cgroup_path_in(lines, "cpuacct"), Some("a"));
        assert_eq!(cgroup_path_in(lines, ""), Some("system.slice/stead.service"));
        assert_eq!(cgroup_path_in(lines, "memory"), None);
    }

    #[test]
    fn task_name_cannot_escape_the_parent_cgroup() {
        assert_eq!(
            path_of("/stead.slice", "1f", "../../x y"),
            Path::new("stead.slice/1f...%2f..%2fx%20y")
        );
    }
}
