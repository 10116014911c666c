//! Starts a test container with the node's driver settings and the defaults of a task.
//!
//! The container signals itself. It has an empty image, with this binary and the host's libraries
//! mounted read-only. It uses no registry, agent, bridge or port.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use stead_config::Config;
use stead_driver::{
    Drivers, EtcFiles, ImageRoot, LogPolicy, Mount, Resources, Settings, TaskConfig, TaskContext,
    TaskDirs,
};
use stead_sys::{ids, remove_tree, user_namespace};

use super::checks::{Finding, bad, good};
use super::probe::data_disk;
use crate::setup::plan::DATA;

pub(super) const CHECK: &str = "container";
const TIMEOUT: Duration = Duration::from_secs(20);
/// Start of the temporary directory's name, which ends with the process ID.
const DIR_PREFIX: &str = ".stead-doctor-container-";
const PROGRAM: &str = "/stead";
const LIBRARIES: [&str; 5] = ["/lib", "/lib64", "/usr", "/nix/store", "/etc/ld.so.cache"];

/// Needs root. Without a valid configuration, tests the default one.
pub(super) fn finding(config: Option<&Config>) -> Finding {
    let client = config.and_then(|config| config.client.as_ref());
    if config.is_some() && client.is_none() {
        return good(CHECK, "not tested: this agent runs no tasks".to_owned());
    }
    let settings = client.map(|client| client.drivers.clone()).unwrap_or_default();
    let parent = client.map_or("/", |client| client.node.cgroup_parent.as_str());
    let disk = data_disk(config.map_or_else(|| Path::new(DATA), |it| it.data_dir.as_path()));
    let Err(error) = uninterrupted(|| test(settings, &disk, parent)) else {
        return good(CHECK, "a test container ran".to_owned());
    };
    let hint = if user_namespace::is_active() {
        "an LXC container needs `nesting=1`, cgroup v2 and a disk that supports overlayfs; see \
         docs/guides/proxmox.md"
    } else {
        "tasks need namespaces, writable cgroups, and a `data_dir` with free space on a file \
         system that supports overlayfs, such as ext4, XFS or btrfs"
    };
    bad(CHECK, format!("failed to run a test container: {error:#}"), hint)
}

/// Defers termination signals until `work` has cleaned up.
fn uninterrupted(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]);
    let before = signals.thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let result = work();
    before.thread_set_mask()?;
    result
}

fn test(settings: Settings, disk: &Path, cgroup_parent: &str) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let netns = network_namespace().context("failed to create a network namespace")?;
    remove_abandoned(disk);
    let dir = std::path::absolute(disk)?.join(format!("{DIR_PREFIX}{}", std::process::id()));
    let created = fs::DirBuilder::new().mode(0o700).create(&dir);
    created.with_context(|| format!("failed to create {}", dir.display()))?;
    let result = task_context(&dir, &netns, cgroup_parent)
        .and_then(|context| runtime.block_on(Box::pin(run(settings, context))));
    let removed = remove_tree::remove(&dir);
    result?;
    removed.with_context(|| format!("failed to remove {}", dir.display()))
}

async fn run(settings: Settings, context: TaskContext) -> anyhow::Result<()> {
    // The scope belongs to the agent.
    let driver = Drivers::new(Settings { systemd_scope: false, ..settings }).any("container")?;
    let fingerprint = driver.fingerprint();
    ensure!(fingerprint.healthy, "{}", fingerprint.description);
    let config = [("image".to_owned(), "doctor".into())].into_iter().collect();
    let plan = driver.plan(&TaskConfig { config })?;
    let (stored, log) = (driver.handle_of(&context), context.dirs.logs.join("doctor.stderr.0"));
    let exit = async { anyhow::Ok(driver.start(plan, context).await?.wait().await) };
    let exit = tokio::time::timeout(TIMEOUT, exit).await;
    let destroyed = driver.recover(stored).await.destroy().await;
    let exit = exit.map_err(|_| anyhow!("no result in {} s", TIMEOUT.as_secs()))??;
    ensure!(
        exit.exit_code == 0 && exit.err.is_none(),
        "exit code {}: {}",
        exit.exit_code,
        exit.err.or_else(|| fs::read_to_string(log).ok()).unwrap_or_default().trim()
    );
    Ok(destroyed?)
}

fn task_context(dir: &Path, netns: &File, cgroup_parent: &str) -> anyhow::Result<TaskContext> {
    let create = |name: &str| fs::create_dir_all(dir.join(name)).map(|()| dir.join(name));
    let mount = |source: PathBuf, target: &str| Mount {
        source,
        target: target.into(),
        read_only: true,
        follows_host: false,
    };
    let libraries = LIBRARIES.into_iter().filter(|path| Path::new(path).exists());
    let mut mounts: Vec<_> = libraries.map(|path| mount(path.into(), path)).collect();
    // An upgrade may have replaced the binary of a running agent.
    let program = std::env::current_exe()?;
    mounts.push(mount(program.to_string_lossy().trim_end_matches(" (deleted)").into(), PROGRAM));
    Ok(TaskContext {
        alloc_id: ids::uuid(),
        task: "doctor".to_owned(),
        env: BTreeMap::new(),
        user: None,
        dirs: TaskDirs {
            task: create("task")?,
            shared: create("alloc")?,
            local: create("task/local")?,
            secrets: create("task/secrets")?,
            logs: create("alloc/logs")?,
            private: dir.join("private"),
            state: dir.join("state"),
        },
        logs: LogPolicy::default(),
        resources: Resources { cpu_shares: 100, memory_mb: 300, ..Resources::default() },
        netns: Some(format!("/proc/{}/fd/{}", std::process::id(), netns.as_raw_fd()).into()),
        hostname: None,
        etc: EtcFiles::default(),
        mounts,
        devices: Vec::new(),
        image: Some(ImageRoot {
            layers: vec![create("layer")?],
            cmd: vec![PROGRAM.to_owned(), "__shim".to_owned(), "self-test".to_owned()],
            ..ImageRoot::default()
        }),
        cgroup_parent: existing_cgroup(cgroup_parent),
    })
}

/// Returns a new namespace, which exists while the file is open.
fn network_namespace() -> anyhow::Result<File> {
    let thread = std::thread::Builder::new().spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET)?;
        File::open("/proc/thread-self/ns/net")
    })?;
    Ok(thread.join().map_err(|_| anyhow!("the thread panicked"))??)
}

/// Returns `parent` or its nearest existing ancestor. A parent that this check created could not be
/// removed without racing with an agent that starts a task.
fn existing_cgroup(parent: &str) -> String {
    let exists = |path: &&str| {
        ["", "/pids"].iter().any(|v1| Path::new(&format!("/sys/fs/cgroup{v1}{path}")).is_dir())
    };
    Path::new(parent).ancestors().filter_map(Path::to_str).find(exists).unwrap_or("/").to_owned()
}

/// Removes the directories of checks that were killed. Their shims have removed the cgroups.
fn remove_abandoned(disk: &Path) {
    for entry in fs::read_dir(disk).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let pid = name.to_str().and_then(|name| name.strip_prefix(DIR_PREFIX)?.parse::<u32>().ok());
        let is_gone =
            |pid| pid == std::process::id() || !Path::new(&format!("/proc/{pid}")).exists();
        if pid.is_some_and(is_gone) && entry.metadata().is_ok_and(|it| it.uid() == 0) {
            remove_tree::remove(&entry.path()).unwrap_or_default();
        }
    }
}
