//! A host that can lose power, or a disk. Each boot has new mount and PID namespaces and a new boot
//! ID. The disks are tmpfs mounts of the test's thread, so the test can read them at any time.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::sys::statvfs::statvfs;
use nix::unistd::Pid;
use stead_testkit::lab::{Namespace, Switch, eventually, succeed};

use super::records::entries;
use super::world::until;

/// The path of the binary on a host.
pub(super) const STEAD: &str = "/run/stead-binary";
const DISK_BYTES: u64 = 64 << 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Disk {
    /// Holds the data directory.
    Data,
    /// Holds the named volumes.
    Volumes,
    /// Is mounted inside a bind mount.
    Archive,
    /// Holds the library of the lived-in server.
    Media,
}

impl Disk {
    /// The disks of a host, unless its test chooses others.
    pub(super) const DEFAULT: [Self; 3] = [Self::Data, Self::Volumes, Self::Archive];

    pub(super) fn mount_point(self) -> &'static str {
        match self {
            Self::Data => "/var/lib/stead",
            Self::Volumes => "/srv/volumes",
            Self::Archive => "/srv/photos/albums/archive",
            Self::Media => "/mnt/media",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DiskFault {
    Missing,
    Full,
    ReadOnly,
}

pub(super) struct Host {
    name: &'static str,
    pub(super) faults: BTreeMap<Disk, DiskFault>,
    pub(super) cgroup: String,
    dir: PathBuf,
    binary: PathBuf,
    disks: &'static [Disk],
    /// The network namespace of the next boot.
    pub(super) network: Namespace,
    /// The `unshare` process of this boot.
    boot: Option<Child>,
}

/// Runs `test` on a thread with its own mounts, in the namespace of a switch for `<prefix>.0/24`.
/// All hosts see the directory that it gets at the same path.
pub(super) fn with_switch<T: Send>(
    prefix: &'static str,
    test: impl FnOnce(&Path, &Switch) -> T + Send,
) -> T {
    let scratch = tempfile::TempDir::with_prefix("stead-test-").unwrap();
    let (dir, switch) = (scratch.path(), Switch::with_address(prefix));
    switch.namespace.run(|| {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let none = None::<&str>;
        mount(none, "/", none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none).unwrap();
        format_disk(dir);
        test(dir, &switch)
    })
}

/// Mounts an empty disk on the new directory `path`.
fn format_disk(path: &Path) {
    fs::create_dir_all(path).unwrap();
    set_size(path, MsFlags::empty(), DISK_BYTES);
}

fn set_size(path: &Path, flags: MsFlags, bytes: u64) {
    let options = format!("size={bytes},mode=755");
    mount(Some("disk"), path, Some("tmpfs"), flags, Some(options.as_str())).unwrap();
}

/// Waits until an agent's directory in `/proc` is gone.
pub(super) fn await_exit(agent: &Path) {
    eventually("the agent has exited", || (!agent.exists()).then_some(()));
}

impl Host {
    /// Boots an empty host, whose files are in `parent`.
    pub(super) fn new(
        name: &'static str,
        parent: &Path,
        binary: &Path,
        network: Namespace,
        disks: &'static [Disk],
    ) -> Self {
        let cgroup = format!("{}-{name}.slice", parent.file_name().unwrap().display());
        let (dir, binary, faults) = (parent.join(name), binary.to_owned(), BTreeMap::new());
        let mut host = Self { name, faults, cgroup, dir, binary, disks, network, boot: None };
        host.replace();
        host
    }

    /// Replaces the host with an empty one that has the same name, address and mount points.
    pub(super) fn replace(&mut self) {
        self.power_off();
        self.faults.clear();
        format_disk(&self.dir);
        let points = self.disks.iter().map(|it| it.mount_point());
        for dir in ["/etc", "/mnt", "/srv", "/var/lib"].into_iter().chain(points) {
            fs::create_dir_all(self.dir.join(&dir[1..])).unwrap();
        }
        for &disk in self.disks {
            format_disk(&self.device(disk));
        }
        self.power_on();
        self.mount_all();
    }

    /// Replaces disks of an empty host with ext4 on loop devices, which can be aborted and frozen.
    pub(super) fn format_ext4(&mut self, disks: &[Disk]) {
        let script = "truncate -s 8G $0.img; mkfs.ext4 -q -N 50000 -J size=16 $0.img
                      mount -o loop,errors=remount-ro $0.img $0; rmdir $0/lost+found";
        for disk in disks {
            succeed(Command::new("sh").args(["-ec", script]).arg(self.device(*disk)));
        }
        self.reboot_without_disks();
        self.mount_all();
    }

    pub(super) fn reboot(&mut self) {
        self.reboot_without_disks();
        self.mount_all();
        self.start_agent();
    }

    /// Does not start the agent.
    pub(super) fn reboot_without_disks(&mut self) {
        self.power_off();
        self.power_on();
    }

    /// Signals the agent as systemd does at a shutdown. Returns its directory in `/proc`.
    pub(super) fn begin_shutdown(&self) -> PathBuf {
        fs::write(self.inside("/run/stopping"), "").unwrap();
        self.begin_stop()
    }

    /// Signals the agent as `systemctl stop` does. Returns its directory in `/proc`.
    pub(super) fn begin_stop(&self) -> PathBuf {
        let script = "read pid </run/agent.pid; kill $pid; echo $pid";
        self.inside(&format!("/proc/{}", succeed(&mut self.shell(script)).trim()))
    }

    fn power_on(&mut self) {
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "--uts", "--pid", "--kill-child", "--mount-proc", "bash", "-c"]);
        unshare.args([include_str!("host.sh"), "host.sh", self.name]);
        unshare.args([&self.dir, &self.binary]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let boot = self.boot.insert(self.network.run(|| unshare.spawn().unwrap()));
        let mut line = String::new();
        BufReader::new(boot.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "ready\n");
    }

    /// Replaces PID 1 with `command`.
    pub(super) fn exec_init(&mut self, command: &str) {
        writeln!(self.boot.as_mut().unwrap().stdin.as_mut().unwrap(), "{command}").unwrap();
    }

    pub(super) fn is_on(&self) -> bool {
        self.boot.as_ref().and_then(first_child).is_some()
    }

    pub(super) fn mount_all(&self) {
        for &disk in self.disks {
            self.mount(disk);
        }
    }

    /// Kills every process, and removes the cgroups, as a power cut does.
    fn power_off(&mut self) {
        let Some(mut boot) = self.boot.take() else { return };
        if let Some(init) = first_child(&boot) {
            // It may have exited meanwhile.
            let _ = kill(init, Signal::SIGKILL);
        }
        let root = Path::new("/sys/fs/cgroup");
        eventually("the host is off", || {
            // With cgroup v1, a frozen process cannot be killed.
            thaw(&root.join("freezer").join(&self.cgroup));
            boot.try_wait().unwrap()
        });
        for hierarchy in entries(root).chain([root.to_owned()]) {
            remove_cgroup(&hierarchy.join(&self.cgroup));
        }
    }

    pub(super) fn start_agent(&self) {
        succeed(&mut self.shell("/run/bin/systemctl start stead"));
    }

    /// Kills the agent, and starts it again as a service manager does.
    pub(super) fn kill_agent(&self) {
        let pid = succeed(&mut self.shell("read pid </run/agent.pid; kill -9 $pid; echo $pid"));
        await_exit(&self.inside(&format!("/proc/{}", pid.trim())));
        self.start_agent();
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Waits until the log has `text` after the offset `start`.
    pub(super) fn await_log(&self, start: usize, text: &str) {
        until(|| {
            let log = self.log().split_off(start);
            if log.contains(text) { Ok(()) } else { Err(format!("no `{text}` in: {log}")) }
        });
    }

    /// Returns the files of the root disk that the other disks hide.
    pub(super) fn below_mount_points(&self) -> Vec<PathBuf> {
        self.disks.iter().flat_map(|it| entries(&self.dir.join(&it.mount_point()[1..]))).collect()
    }

    fn log_path(&self) -> PathBuf {
        self.dir.with_extension("log")
    }

    /// Returns a command that runs `script` on the host.
    pub(super) fn shell(&self, script: &str) -> Command {
        let (mut command, pid) = (Command::new("nsenter"), self.boot.as_ref().unwrap().id());
        command
            .arg(format!("--target={pid}"))
            .arg(format!("--pid=/proc/{pid}/ns/pid_for_children"));
        command.args(["--mount", "--uts", "--net", "sh", "-ec", script]).stdin(Stdio::null());
        command.env("STEAD_ADDR", "unix:///var/lib/stead/api.sock").env("NO_PROXY", "*");
        command.env("SSL_CERT_FILE", "/etc/stead/ca.pem");
        command
    }

    /// Returns the path at which the test sees what the running host sees at `path`.
    pub(super) fn inside(&self, path: &str) -> PathBuf {
        format!("/proc/{}/root{path}", self.boot.as_ref().unwrap().id()).into()
    }

    /// Returns the place of `path` on its disk, whether or not the host has mounted that.
    pub(super) fn on_disk(&self, path: &str) -> PathBuf {
        let on = |disk: Disk| {
            Some(self.device(disk).join(Path::new(path).strip_prefix(disk.mount_point()).ok()?))
        };
        self.disks.iter().copied().find_map(on).unwrap_or_else(|| self.dir.join(&path[1..]))
    }

    pub(super) fn device(&self, disk: Disk) -> PathBuf {
        self.dir.join(format!("{disk:?}"))
    }

    /// Mounts `disk`, unless it is missing.
    pub(super) fn mount(&self, disk: Disk) {
        if self.faults.get(&disk) == Some(&DiskFault::Missing) {
            return;
        }
        let (device, point) = (self.device(disk), disk.mount_point());
        succeed(&mut self.shell(&format!("mount --bind {} {point}", device.display())));
    }

    /// Breaks a working disk. Running containers keep their mounts of a missing one.
    pub(super) fn break_disk(&mut self, disk: Disk, fault: DiskFault) {
        if self.faults.contains_key(&disk) {
            return;
        }
        self.faults.insert(disk, fault);
        if fault == DiskFault::Missing {
            succeed(&mut self.shell(&format!("umount -l {}", disk.mount_point())));
            return;
        }
        let (device, none) = (self.device(disk), None::<&str>);
        if fault == DiskFault::ReadOnly {
            // The remount fails while a file is open for writing.
            let flags = MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
            eventually("the disk is read-only", || mount(none, &device, none, flags, none).ok());
            return;
        }
        // The remount fails if more was written meanwhile.
        eventually("the disk is full", || {
            let space = statvfs(&device).unwrap();
            let size = format!("nr_blocks={}", (space.blocks() - space.blocks_free()).max(1));
            mount(none, &device, none, MsFlags::MS_REMOUNT, Some(size.as_str())).ok()
        });
    }

    pub(super) fn repair(&mut self) {
        for (disk, fault) in std::mem::take(&mut self.faults) {
            match fault {
                DiskFault::Missing => self.mount(disk),
                DiskFault::Full | DiskFault::ReadOnly => {
                    set_size(&self.device(disk), MsFlags::MS_REMOUNT, DISK_BYTES);
                }
            }
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.power_off();
    }
}

fn first_child(parent: &Child) -> Option<Pid> {
    let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", parent.id())).ok()?;
    children.split_whitespace().next()?.parse().ok().map(Pid::from_raw)
}

fn thaw(cgroup: &Path) {
    drop(fs::write(cgroup.join("freezer.state"), "THAWED"));
    entries(cgroup).filter(|it| it.is_dir()).for_each(|it| thaw(&it));
}

fn remove_cgroup(dir: &Path) {
    for child in entries(dir).filter(|it| it.is_dir()) {
        remove_cgroup(&child);
    }
    drop(fs::remove_dir(dir));
}
