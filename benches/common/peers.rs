//! Runs Docker and Podman for comparison. Each gets its own network namespace and directory, so the
//! host is left unchanged.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stead_sys::command::command;

use crate::agent::eventually;
use crate::image::{Image, NAME};
use crate::proc;

/// The container runtime.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Docker,
    Podman,
}

/// A running Docker or Podman.
pub(crate) struct Peer {
    pub(crate) kind: Kind,
    dir: PathBuf,
    /// The process that keeps the namespaces alive: dockerd, or an idle process for Podman, which
    /// has no daemon.
    holder: Child,
    /// Parent cgroup of the containers.
    pub(crate) cgroup: String,
    /// Next host port. All ports are free in the private network namespace.
    next_port: AtomicU16,
}

impl Peer {
    /// Starts the runtime. If a required program is missing, prints its name and returns `None`.
    pub(crate) fn start_empty(kind: Kind, parent: &Path) -> Option<Self> {
        let name = kind.name();
        let needs: &[&str] = match kind {
            Kind::Docker => &["dockerd", "docker", "containerd"],
            Kind::Podman => &["podman", "conmon"],
        };
        if let Some(missing) = needs.iter().find(|program| !is_installed(program)) {
            println!("skipped: {name} ({missing} is not installed: tests/packages.sh bench)");
            return None;
        }
        let dir = parent.join(name);
        std::fs::create_dir_all(&dir).unwrap();
        let log = std::fs::File::create(dir.join("log")).unwrap();
        let mut holder = command("unshare");
        holder.args(["--net", "--mount", "sh", "-ec", kind.script()]).env("DIR", &dir);
        holder.stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log);
        let holder = holder.spawn().unwrap();
        let cgroup = format!("/stead-bench-{}", holder.id());
        let mut peer = Self { kind, dir, holder, cgroup, next_port: AtomicU16::new(10_000) };
        eventually(&format!("{name} is up"), || {
            let exit_status = peer.holder.try_wait().unwrap();
            assert!(exit_status.is_none(), "{name} exited:\n{}", peer.log());
            peer.command(&["version"]).output().is_ok_and(|out| out.status.success()).then_some(())
        });
        Some(peer)
    }

    /// Like [`Self::start_empty`], and loads `image`.
    pub(crate) fn start(kind: Kind, parent: &Path, image: &Image) -> Option<Self> {
        let peer = Self::start_empty(kind, parent)?;
        peer.ok(&["load", "--quiet", "--input", &image.archive.to_string_lossy()]);
        Some(peer)
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    /// Builds a CLI command that runs against this peer.
    fn command(&self, args: &[&str]) -> Command {
        let at = |name: &str| self.dir.join(name).to_string_lossy().into_owned();
        let mut cli = match self.kind {
            Kind::Docker => {
                let mut cli = command("docker");
                cli.env("DOCKER_HOST", format!("unix://{}", self.socket().display()));
                cli
            }
            Kind::Podman => {
                let mut cli = command("nsenter");
                cli.arg("--net").arg("--mount").args(["--target", &self.holder.id().to_string()]);
                cli.args(["podman", "--cgroup-manager=cgroupfs", "--events-backend=none"]);
                cli.args(["--root", &at("root"), "--runroot", &at("run"), "--tmpdir", &at("tmp")]);
                cli
            }
        };
        cli.env("HOME", &self.dir).args(args);
        cli
    }

    /// Returns the path of the API socket.
    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.join("socket")
    }

    /// Runs a CLI command that must succeed, and returns its output.
    pub(crate) fn ok(&self, args: &[&str]) -> String {
        let out = self.command(args).output().unwrap();
        let err = String::from_utf8_lossy(&out.stderr);
        assert!(out.status.success(), "{} {args:?}: {err}\n{}", self.kind.name(), self.log());
        String::from_utf8(out.stdout).unwrap().trim().to_owned()
    }

    /// Starts a container with `run -d -p` on a new port. Returns the container ID.
    pub(crate) fn run(&self) -> String {
        // Choose the port here: Podman sometimes gives the same one to two concurrent containers.
        let port = format!("{}:80", self.next_port.fetch_add(1, Ordering::Relaxed));
        let mut args = vec!["run", "-d", "-p", &port, "--cgroup-parent", &self.cgroup];
        if self.kind == Kind::Podman {
            // Podman's default limits may exceed the host's.
            args.extend(["--ulimit", "nofile=1024:1024", "--ulimit", "nproc=1024:1024"]);
        }
        args.push(NAME);
        self.ok(&args)
    }

    pub(crate) fn remove_all(&self) {
        let all = self.ok(&["ps", "--all", "--quiet"]);
        if !all.is_empty() {
            let args = ["rm", "--force"].into_iter().chain(all.split_whitespace());
            self.ok(&args.collect::<Vec<_>>());
        }
    }

    /// Returns the runtime's own processes: those in its network namespace, which excludes the
    /// containers.
    pub(crate) fn processes(&self) -> Vec<u32> {
        let mut found = proc::sharing_network(self.holder.id());
        if self.kind == Kind::Podman {
            found.retain(|pid| *pid != self.holder.id());
        }
        found
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let removed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.remove_all()));
        let helpers: Vec<u32> =
            self.processes().into_iter().filter(|pid| *pid != self.holder.id()).collect();
        let signal = |pid: u32, signal| {
            let _ = kill(Pid::from_raw(i32::try_from(pid).unwrap_or(i32::MAX)), signal);
        };
        // Podman's holder exits when its stdin closes, and dockerd on SIGTERM.
        drop(self.holder.stdin.take());
        signal(self.holder.id(), Signal::SIGTERM);
        drop(self.holder.wait());
        // All of these processes are in the namespace that the holder created.
        for pid in helpers {
            signal(pid, Signal::SIGKILL);
        }
        if removed.is_err() {
            println!("{} may have left containers", self.kind.name());
        }
        proc::remove_cgroups(self.cgroup.trim_start_matches('/'));
    }
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }

    /// Returns the holder's script. The tmpfs mounts keep caches and leases off the host. crun
    /// rejects hybrid cgroup hosts, so the v2 hierarchy is unmounted.
    fn script(self) -> &'static str {
        match self {
            Self::Docker => {
                "ip link set lo up
                 exec dockerd --data-root \"$DIR/data\" --exec-root \"$DIR/exec\" \
                   --pidfile \"$DIR/pid\" --host \"unix://$DIR/socket\""
            }
            Self::Podman => {
                "ip link set lo up
                 mount -t tmpfs tmpfs /var/lib
                 mount -t tmpfs tmpfs /run
                 umount /sys/fs/cgroup/unified || true
                 exec cat"
            }
        }
    }
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(program).exists())
}
