//! Removes an agent and its tasks at the end of a test.
//!
//! `stead agent -end-tasks` does the work, so that `tests/leftovers.sh` finds anything that the
//! product leaks. Only after a failure does the lab remove processes and mounts itself.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::agent::{Kind, printed};
use super::wait::poll;
use super::{Agent, id};

impl Drop for Agent {
    fn drop(&mut self) {
        let has_failed = std::thread::panicking();
        if has_failed {
            eprintln!("-- log of {} --\n{}", self.name, self.log());
            self.print_allocs();
        }
        self.request_stop(Signal::SIGTERM);
        let has_stopped = self.child.take().is_none_or(|child| reap(child, || ()).is_some());
        let had_tasks = entries(&self.dir().join("data/client/tasks")).next().is_some();
        let ended = self.end_tasks();
        if has_failed || !has_stopped || ended.is_err() {
            self.remove_by_force();
        }
        self.remove_host_records();
        if !has_failed {
            assert!(has_stopped, "{} ignored SIGTERM:\n{}", self.name, self.log());
            // A test may leave an agent without tasks unable to start.
            if let (Err(log), true) = (ended, had_tasks) {
                panic!("failed to stop the tasks of {}:\n{log}", self.name);
            }
        }
    }
}

impl Agent {
    /// Prints the status and checks of this node's unfinished allocations.
    fn print_allocs(&mut self) {
        if !self.is_running() || !self.dir().join("data/alloc").exists() {
            return;
        }
        self.request_stop(Signal::SIGCONT);
        let allocs = self.try_api_as_root("/v1/allocations?namespace=*&stale").unwrap_or_default();
        for alloc in allocs.as_array().into_iter().flatten() {
            let id = id(alloc);
            if alloc["ClientStatus"] != "complete"
                && self.dir().join("data/alloc").join(&id).exists()
            {
                for args in [&["alloc", "status", "-verbose", &id][..], &["alloc", "checks", &id]] {
                    eprintln!("{}", printed(&self.as_root(args)));
                }
            }
        }
    }

    /// Stops the tasks and data-plane processes of the stopped agent. An error has the log.
    fn end_tasks(&self) -> Result<(), String> {
        if !self.dir().join("data/client").exists() {
            return Ok(());
        }
        // CSI plugins need their tasks and the servers until they have unmounted their volumes.
        let has_plugins = entries(&self.dir().join("data/client/csi")).next().is_some();
        if matches!(self.kind, Kind::OnLan { .. }) && !has_plugins {
            // A server could otherwise place an allocation here meanwhile, which would remain.
            drop(self.on(|| Command::new("ip").args(["link", "set", "lan", "down"]).output()));
        }
        let path = self.dir().join("end-tasks.log");
        let log = File::create(&path).map_err(|error| error.to_string())?;
        let mut command = self.command(&[
            "agent",
            "-end-tasks",
            "-config",
            "defaults.hcl",
            "-config",
            "agent.hcl",
        ]);
        let child = self.on(|| command.stderr(log.try_clone()?).stdout(log).spawn());
        // Killing the tasks saves their kill timeouts.
        let hurry = || self.task_processes().filter(|_| !has_plugins).for_each(kill_process);
        match reap(child.map_err(|error| error.to_string())?, hurry) {
            Some(true) => Ok(()),
            _ => Err(fs::read_to_string(path).unwrap_or_default()),
        }
    }

    /// Returns the parent cgroup in each hierarchy.
    fn parent_cgroups(&self) -> impl Iterator<Item = PathBuf> {
        let (root, name) = (Path::new("/sys/fs/cgroup"), self.cgroup_parent());
        let all = entries(root).chain([root.to_owned()]).map(move |mount| mount.join(&name));
        all.filter(|dir| dir.is_dir())
    }

    /// Returns the processes in the cgroups of the tasks, except for shims.
    fn task_processes(&self) -> impl Iterator<Item = i32> {
        let cgroups = self.parent_cgroups().flat_map(|parent| entries(&parent));
        let lists = cgroups.filter_map(|dir| fs::read_to_string(dir.join("cgroup.procs")).ok());
        let pids = lists.flat_map(|list| list.lines().flat_map(str::parse).collect::<Vec<i32>>());
        pids.filter(|pid| !self.is_own_process(*pid))
    }

    /// Returns whether the command line of a process names the agent's directory.
    fn is_own_process(&self, pid: i32) -> bool {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(&format!("{}/data", self.dir().display()))
    }

    fn remove_by_force(&self) {
        poll(|| {
            let all = entries(Path::new("/proc"))
                .filter_map(|dir| dir.file_name()?.to_str()?.parse().ok());
            let own = all.filter(|pid| self.is_own_process(*pid));
            let left: Vec<i32> = own.chain(self.task_processes()).collect();
            left.iter().copied().for_each(kill_process);
            left.is_empty().then_some(())
        });
        let runtime_dir = self.runtime_dir();
        let mounts = fs::read_to_string("/proc/thread-self/mounts").unwrap_or_default();
        for point in mounts.lines().rev().filter_map(|line| line.split(' ').nth(1)).map(Path::new) {
            if point.starts_with(self.dir()) || point.starts_with(&runtime_dir) {
                umount2(point, MntFlags::MNT_DETACH).unwrap_or_default();
            }
        }
        drop(fs::remove_dir_all(runtime_dir));
        for cgroup in self.parent_cgroups().flat_map(|parent| entries(&parent)) {
            drop(fs::remove_dir(cgroup));
        }
    }

    /// Removes what describes a host that ends with the test: the record of the sysctls that stay
    /// changed, and the runtime directory and parent cgroup if they are empty.
    fn remove_host_records(&self) {
        let is_record = |path: &PathBuf| path.to_string_lossy().contains("sysctls.json");
        for record in entries(&self.runtime_dir()).filter(is_record) {
            drop(fs::remove_file(record));
        }
        for dir in self.parent_cgroups().chain([self.runtime_dir()]) {
            drop(fs::remove_dir(dir));
        }
    }
}

/// Waits for a process, and calls `meanwhile` at each poll. Returns whether the process succeeded,
/// or kills it and returns `None` after the deadline.
fn reap(mut child: Child, meanwhile: impl Fn()) -> Option<bool> {
    let status = poll(|| {
        meanwhile();
        child.try_wait().ok().flatten()
    });
    if status.is_none() {
        drop((child.kill(), child.wait()));
    }
    status.map(|status| status.success())
}

fn kill_process(pid: i32) {
    // A cgroup lists a process of another PID namespace as 0, which would mean this process group.
    if pid > 0 {
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap_or_default();
    }
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}
