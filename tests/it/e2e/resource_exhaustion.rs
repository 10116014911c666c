//! Exhaustion of disk space, file descriptors and PIDs. Cleanup operations keep working, and the
//! agent recovers without a restart.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use stead_testkit::lab::{Agent, WAIT_TIMEOUT, eventually};
use stead_testkit::require_root;
use tempfile::TempDir;

use crate::STEAD;

/// A 64 MiB tmpfs.
pub(crate) struct Disk(TempDir);

impl Disk {
    pub(crate) fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("stead-disk-").tempdir().unwrap();
        mount(Some("tmpfs"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some("size=64m"))
            .unwrap();
        Self(dir)
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Fills the disk, leaving 512 KiB free.
    pub(crate) fn fill(&self) {
        let stat = nix::sys::statvfs::statvfs(self.0.path()).unwrap();
        let free = stat.blocks_available() * stat.fragment_size();
        let bytes = vec![0; usize::try_from(free).unwrap() - (512 << 10)];
        std::fs::write(self.filler(), bytes).unwrap();
    }

    pub(crate) fn filler(&self) -> PathBuf {
        self.0.path().join("filler")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        umount2(self.0.path(), MntFlags::MNT_DETACH).unwrap();
    }
}

const JOB: &str = r#"
job "web" {
  group "g" {
    ephemeral_disk {
      size = 10
    }
    task "t" {
      driver = "raw_exec"
      logs {
        max_files     = 2
        max_file_size = 2
      }
      config {
        command = "/bin/sleep"
        args    = ["1h"]
      }
    }
  }
}
"#;

#[test]
fn cleanup_operations_work_on_a_full_disk() {
    if !require_root() {
        return;
    }
    let disk = Disk::new();
    let mut agent = Agent::start(STEAD);
    agent.terminate();
    let data = agent.dir().join("data");
    std::fs::remove_dir_all(&data).unwrap();
    std::os::unix::fs::symlink(disk.0.path(), &data).unwrap();
    agent.launch();
    let job = agent.job("web.hcl", JOB);
    agent.ok(&["job", "run", "-detach", &job]);
    agent.alloc_with("web", "running");
    agent.ok(&["var", "put", "a", "k=v"]);

    disk.fill();
    let refused = agent.cli(&["var", "put", "b", "k=v"]);
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(stderr.contains("the server's data disk is full"), "{stderr}");
    let health = agent.cli(&["operator", "api", "/v1/agent/health"]);
    assert!(String::from_utf8_lossy(&health.stderr).contains("is full"), "{health:?}");
    agent.ok(&["var", "purge", "a"]);
    agent.ok(&["job", "stop", "-detach", "web"]);
    agent.alloc_with("web", "complete");
    // The agent must also be able to start on a full disk.
    agent.kill();
    agent.launch();
    agent.ok(&["system", "gc"]);

    std::fs::remove_file(disk.filler()).unwrap();
    agent.ok(&["var", "put", "b", "k=v"]);
    agent.ok(&["job", "run", "-detach", &job]);
    eventually("the job runs after space is freed", || {
        agent.allocs("web").iter().any(|a| a["ClientStatus"] == "running").then_some(())
    });
    assert!(Path::new(&data).exists());
}

/// A loop-mounted ext4 filesystem that can be made to fail.
struct FaultyDisk(TempDir);

impl FaultyDisk {
    /// Returns `None` if loop mounts are unavailable.
    fn new() -> Option<Self> {
        let dir = tempfile::Builder::new().prefix("stead-disk-").tempdir().unwrap();
        let file = dir.path().join("image");
        std::fs::File::create(&file).unwrap().set_len(64 << 20).unwrap();
        let made = Command::new("mkfs.ext4").arg("-q").arg(&file).status().unwrap();
        assert!(made.success());
        let disk = Self(dir);
        std::fs::create_dir(disk.path()).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-o", "loop,errors=remount-ro"]).args([&file, &disk.path()]);
        mount.status().unwrap().success().then_some(disk)
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("disk")
    }

    /// Triggers a filesystem error, which remounts the filesystem read-only.
    fn fail(&self) {
        let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
        let path = self.path();
        let device = mounts.lines().find_map(|line| {
            let (device, rest) = line.split_once(' ')?;
            (rest.split(' ').next()? == path.to_str()?).then(|| device.rsplit('/').next())?
        });
        let trigger = format!("/sys/fs/ext4/{}/trigger_fs_error", device.unwrap());
        std::fs::write(trigger, "tried by a test").unwrap();
    }
}

impl Drop for FaultyDisk {
    fn drop(&mut self) {
        // The mount may have failed.
        umount2(&self.path(), MntFlags::MNT_DETACH).unwrap_or_default();
    }
}

#[test]
fn a_snapshot_can_be_saved_from_a_full_disk() {
    if !require_root() {
        return;
    }
    let disk = Disk::new();
    let mut agent = Agent::start(STEAD);
    agent.terminate();
    let server = agent.dir().join("data/server");
    std::fs::remove_dir_all(&server).unwrap();
    std::os::unix::fs::symlink(disk.path(), &server).unwrap();
    agent.launch();
    agent.ok(&["var", "put", "a", "k=v"]);
    let mut filler = std::fs::File::create(disk.filler()).unwrap();
    assert!(std::io::copy(&mut std::io::repeat(0), &mut filler).is_err());
    agent.ok(&["operator", "snapshot", "save", "full.snap"]);

    filler.set_len(0).unwrap();
    eventually("writes resume", || {
        agent.cli(&["var", "purge", "a"]).status.success().then_some(())
    });
    agent.ok(&["operator", "snapshot", "restore", "full.snap"]);
    assert_eq!(agent.ok(&["var", "get", "-item", "k", "a"]), "v");
}

#[test]
fn a_failed_disk_is_reported_and_reads_still_work() {
    if !require_root() {
        return;
    }
    let Some(disk) = FaultyDisk::new() else {
        stead_testkit::skip("needs loop mounts");
        return;
    };
    let mut agent = Agent::start(STEAD);
    agent.terminate();
    let data = agent.dir().join("data");
    std::fs::remove_dir_all(&data).unwrap();
    std::os::unix::fs::symlink(disk.path(), &data).unwrap();
    agent.launch();
    agent.ok(&["var", "put", "a", "k=v"]);

    disk.fail();
    let started = std::time::Instant::now();
    let refused = agent.cli(&["var", "put", "a", "k=w"]);
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && stderr.contains("rejects writes"), "{stderr}");
    assert!(started.elapsed().as_secs() < 10, "the write waited for Raft's timeout");
    let status = agent.cli(&["node", "status"]);
    let stderr = String::from_utf8_lossy(&status.stderr).into_owned();
    assert!(status.status.success() && stderr.contains("rejects writes"), "{status:?}");
    assert!(agent.ok(&["var", "get", "-out=json", "a"]).contains("\"v\""));
}

/// Sets the soft open file limit of a process.
fn set_file_limit(pid: u32, limit: usize) {
    let mut prlimit = Command::new("prlimit");
    let done = prlimit.args([format!("--pid={pid}"), format!("--nofile={limit}:20000")]).status();
    assert!(done.unwrap().success());
}

#[test]
fn nearing_the_file_limit_emits_a_node_event() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, "server {\n  min_heartbeat_ttl = \"500ms\"\n}");
    let open = std::fs::read_dir(format!("/proc/{}/fd", agent.pid())).unwrap().count();
    set_file_limit(agent.pid(), open + open / 16);
    let wait_for_node_event = |expected: &str| {
        eventually(expected, || {
            let out = agent.cli(&["node", "status", "-self"]);
            String::from_utf8_lossy(&out.stdout).contains(expected).then_some(())
        });
    };
    wait_for_node_event("files open, so tasks and connections fail");
    set_file_limit(agent.pid(), 20_000);
    wait_for_node_event("The agent can open files again");
}

#[test]
fn requests_are_rejected_with_a_reason_at_the_file_limit() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let open = std::fs::read_dir(format!("/proc/{}/fd", agent.pid())).unwrap().count();
    set_file_limit(agent.pid(), open + 8);
    let mut connections = Vec::new();
    let stderr = eventually("a write is rejected", || {
        connections.push(keep_alive_connection(agent.address()));
        let out = agent.cli(&["var", "put", "-force", "a", "k=v"]);
        (!out.status.success()).then(|| String::from_utf8_lossy(&out.stderr).into_owned())
    });
    assert!(
        stderr.contains("out of file descriptors") && stderr.contains("LimitNOFILE"),
        "{stderr}"
    );
    drop(connections);
    eventually("a write is accepted", || {
        agent.cli(&["var", "put", "b", "k=v"]).status.success().then_some(())
    });
}

/// Opens a keep-alive connection and completes one request on it.
fn keep_alive_connection(address: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(b"GET /v1/regions HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    stream.read_exact(&mut [0]).expect("the agent responds");
    stream
}

/// A pids cgroup that limits an agent's processes and threads.
struct Pids(PathBuf);

impl Pids {
    fn new(agent: &Agent) -> Self {
        let v1 = Path::new("/sys/fs/cgroup/pids");
        let root = if v1.exists() { v1 } else { Path::new("/sys/fs/cgroup") };
        let pids = Self(root.join(format!("stead-test-pids-{}", agent.pid())));
        std::fs::create_dir(&pids.0).unwrap();
        std::fs::write(pids.0.join("cgroup.procs"), agent.pid().to_string()).unwrap();
        pids
    }

    fn allow(&self, limit: &str) {
        std::fs::write(self.0.join("pids.max"), limit).unwrap();
    }
}

impl Drop for Pids {
    fn drop(&mut self) {
        eventually("the cgroup is removed", || {
            for pid in std::fs::read_to_string(self.0.join("cgroup.procs")).ok()?.lines() {
                // The process may have exited.
                drop(std::fs::write(self.0.with_file_name("cgroup.procs"), pid));
            }
            std::fs::remove_dir(&self.0).ok()
        });
    }
}

#[test]
fn tasks_start_once_the_pid_limit_is_lifted() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let pids = Pids::new(&agent);
    pids.allow("1");
    // This has to wait for time to pass, because a retained idle thread is not observable.
    let limited = std::time::Instant::now();
    eventually("tokio's idle thread timeout has passed", || {
        (limited.elapsed().as_secs() > 10).then_some(())
    });
    let eager = "reschedule {\n delay = \"5s\"\n}\nrestart {\n delay = \"1s\"\n}\nephemeral_disk {";
    let job = agent.job("web.hcl", &JOB.replace("ephemeral_disk {", eager));
    agent.ok(&["job", "run", "-detach", &job]);
    eventually("the node reports the process limit", || {
        assert!(!agent.log().contains("panicked"));
        agent.ok(&["node", "status", "-self"]).contains("out of processes").then_some(())
    });
    pids.allow("max");
    agent.alloc_with("web", "running");
}
