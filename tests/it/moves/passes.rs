//! The passes of standby copies: their consistency, their cost and their pause.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::Signal;
use serde_json::Value;
use stead_testkit::lab::{Nodes, WAIT_TIMEOUT, eventually};

use super::faults::kill_workers;
use super::{NO_MESH, WRITER, assert_no_lost_row, job, node_of, only_copy, run_on};
use crate::STEAD;

const LEADER: usize = 0;
const SOURCE: usize = 1;
const STANDBY: usize = 2;
const COMMITTED: &str = "standby copy was committed";
/// At every instant, `a/rows` is as long as `b/rows`, or one byte longer.
const LOCKSTEP: &str = "trap 'exit 0' TERM; [ -e /a/rows ] && exec /bin/busybox sleep 1000; \
    while :; do echo >>/a/rows; echo >>/b/rows; /bin/busybox usleep 3000; done";
/// Stores each byte of its input through a shared mapping, and never syncs it.
const MAPPER: &str = "import mmap, os, sys
m = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
while byte := os.read(0, 1): m[1 << 20] = byte[0]";

struct Cluster {
    lab: Nodes,
    /// The source's volume `a`.
    dir: PathBuf,
}

fn rows(dir: &Path) -> u64 {
    dir.join("rows").metadata().map_or(0, |meta| meta.len())
}

/// Waits for a state that lasts only milliseconds.
fn catch(condition: &str, check: impl Fn() -> bool) {
    let started = Instant::now();
    while !check() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting until {condition}");
        std::thread::park_timeout(Duration::from_micros(500));
    }
}

impl Cluster {
    fn start(script: &str) -> Option<Self> {
        let lab = Nodes::start(STEAD, 3, NO_MESH)?;
        let node = lab.name(STANDBY);
        let meta = format!(
            "meta {{\nstead_standby = {node:?}\nstead_standby_interval = \"1s\"\n}}\ngroup"
        );
        let text = job("app", "", r#"volumes = ["a:/a", "b:/b"]"#, "", script);
        run_on(&lab, SOURCE, &text.replacen("group", &meta, 1));
        Some(Self { dir: only_copy(&lab, "a", SOURCE), lab })
    }

    fn write_blob(&self, name: &str, bytes: usize) -> Vec<u8> {
        let mut blob = vec![0; bytes];
        File::open("/dev/urandom").unwrap().read_exact(&mut blob).unwrap();
        fs::write(self.dir.join(name), &blob).unwrap();
        blob
    }

    fn manifest(&self) -> Option<Value> {
        let entries =
            fs::read_dir(self.lab.nodes[STANDBY].dir().join("data/client/standby")).ok()?;
        let mut paths = entries.flatten().map(|entry| entry.path());
        let path = paths.find(|path| path.extension().is_some_and(|it| it == "json"))?;
        serde_json::from_slice(&fs::read(path).ok()?).ok()
    }

    /// Reads the copies of `a` and `b` between two transactions, until `read` returns a value.
    fn await_copy<T>(&self, condition: &str, read: impl Fn(&Path, &Path) -> Option<T>) -> T {
        eventually(condition, || {
            let manifest = self.manifest().filter(|it| it["is_applying"] == false)?;
            let dir = |name: &str| {
                let items = manifest["committed"]["copy"]["items"].as_array()?;
                let index = items.iter().position(|item| item["name"] == name)?;
                Some(Path::new(manifest["committed"]["dirs"][index].as_str()?).join("data"))
            };
            let value = read(&dir("a")?, &dir("b")?)?;
            (self.manifest()? == manifest).then_some(value)
        })
    }

    fn assert_next_copy_is_consistent(&self) {
        let now = rows(&self.dir);
        let read = |a: &Path, b: &Path| Some((rows(a), rows(b))).filter(|it| it.0 > now);
        let (a, b) = self.await_copy("the copy has later rows", read);
        assert!(a == b || a == b + 1, "{a} and {b} rows");
    }

    /// Returns the log line of each pass.
    fn passes(&self) -> Vec<String> {
        let log = self.lab.server().log();
        log.lines().filter(|line| line.contains(COMMITTED)).map(str::to_owned).collect()
    }

    /// Waits for a pass that sends nothing and pauses nothing. Returns the bytes of all passes.
    fn await_idle(&self) -> u64 {
        let before = self.passes().len();
        let is_idle = |line: &String| line.contains("sent_bytes=0 ") && line.contains("pause=0ns");
        let all = eventually("a pass is idle", || {
            Some(self.passes()).filter(|all| all.iter().skip(before + 1).any(is_idle))
        });
        let sent = |line: &String| -> Option<u64> {
            line.split_once("sent_bytes=")?.1.split(' ').next()?.parse().ok()
        };
        all.iter().filter_map(sent).sum()
    }

    fn is_frozen(&self) -> bool {
        let record = self.lab.nodes[SOURCE].dir().join("data/client/volume-copies/frozen.json");
        let files: Vec<PathBuf> =
            serde_json::from_slice(&fs::read(record).unwrap_or_default()).unwrap_or_default();
        files.iter().flat_map(fs::read_to_string).any(|it| matches!(it.trim(), "1" | "FROZEN"))
    }

    fn await_writes(&self) {
        let before = rows(&self.dir);
        eventually("the task writes", || (rows(&self.dir) > before + 2).then_some(()));
    }

    /// Stops the agent of `node` at a moment at which `check` holds.
    fn stop_when(&self, node: usize, condition: &str, check: impl Fn() -> bool) {
        catch(condition, || {
            if !check() {
                return false;
            }
            self.lab.nodes[node].signal(Signal::SIGSTOP);
            let is_caught = check();
            if !is_caught {
                self.lab.nodes[node].signal(Signal::SIGCONT);
            }
            is_caught
        });
    }

    fn restart(&mut self, node: usize) {
        self.lab.nodes[node].kill();
        self.lab.nodes[node].spawn();
        self.lab.nodes[node].wait_for_leader();
    }
}

#[test]
fn a_copy_of_two_volumes_is_of_one_instant_after_any_kill() {
    let Some(mut cluster) = Cluster::start(LOCKSTEP) else { return };
    cluster.assert_next_copy_is_consistent();
    let is_applying = |it: &Cluster| it.manifest().is_some_and(|it| it["is_applying"] == true);
    let mut blob = Vec::new();
    for victim in [Some(LEADER), Some(SOURCE), Some(STANDBY), None] {
        blob = cluster.write_blob("blob", 9 << 20);
        catch("the standby receives", || {
            !cluster.lab.nodes[STANDBY].children("__standby").is_empty() && !is_applying(&cluster)
        });
        match victim {
            Some(node) => cluster.restart(node),
            None => kill_workers(&cluster.lab, "__standby"),
        }
        cluster.assert_next_copy_is_consistent();
        cluster.await_copy("the copy has the blob", |a, _| {
            (fs::read(a.join("blob")).ok()? == blob).then_some(())
        });
    }
    cluster.stop_when(STANDBY, "the standby applies a commit", || is_applying(&cluster));
    kill_workers(&cluster.lab, "__standby");
    // No further pass succeeds, so the failover gets the interrupted one.
    fs::rename(&cluster.dir, cluster.dir.with_extension("lost")).unwrap();
    cluster.restart(STANDBY);
    let failover = |flag| cluster.lab.server().cli(&["job", "failover", "-from-copy", flag, "app"]);
    eventually("the standby responds", || failover("-dry-run").status.success().then_some(()));
    let output = failover("-yes");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node_of(&cluster.lab, "app"), STANDBY);
    let [a, b] = ["a", "b"]
        .map(|name| PathBuf::from(super::volume(&cluster.lab, name)["HostPath"].as_str().unwrap()));
    assert!(rows(&b) > 0 && (rows(&b)..=rows(&b) + 1).contains(&rows(&a)));
    assert!(fs::read(a.join("blob")).unwrap() == blob, "the blob differs");
}

#[test]
fn a_pause_ends_whichever_agent_hangs_or_dies() {
    let Some(mut cluster) = Cluster::start(LOCKSTEP) else { return };
    for node in [STANDBY, LEADER, SOURCE] {
        cluster.stop_when(node, "the task is frozen", || cluster.is_frozen());
        let stopped = Instant::now();
        cluster.await_writes();
        // Only the source's guard waits for the limit of a pause.
        assert!(node == SOURCE || stopped.elapsed() < Duration::from_secs(8));
        cluster.lab.nodes[node].signal(Signal::SIGCONT);
        cluster.assert_next_copy_is_consistent();
    }
    cluster.stop_when(SOURCE, "the task is frozen", || cluster.is_frozen());
    cluster.lab.nodes[SOURCE].kill();
    cluster.await_writes();
    cluster.restart(SOURCE);
    cluster.assert_next_copy_is_consistent();
}

#[test]
fn a_pass_sends_only_the_change_and_never_an_emptied_source() {
    let script = "trap 'exit 0' TERM; /bin/busybox sleep 1000 & wait";
    let Some(mut cluster) = Cluster::start(script) else { return };
    let mut blob = cluster.write_blob("table", 8 << 20);
    let first = cluster.await_idle();
    let mut python = Command::new("python3");
    python.args(["-c", MAPPER]).arg(cluster.dir.join("table")).stdin(Stdio::piped());
    let mut mapper = python.spawn().unwrap();
    let await_table = |cluster: &Cluster, blob: &[u8]| {
        let read = |a: &Path, _: &Path| (fs::read(a.join("table")).ok()? == blob).then_some(());
        cluster.await_copy("the copy has the table", read);
    };
    for restarted in [None, None, Some(STANDBY), Some(SOURCE)] {
        if let Some(node) = restarted {
            cluster.restart(node);
        }
        blob[1 << 20] = blob[1 << 20].wrapping_add(1);
        mapper.stdin.as_ref().unwrap().write_all(&[blob[1 << 20]]).unwrap();
        await_table(&cluster, &blob);
        let sent = cluster.await_idle() - first;
        assert!(sent < 200_000, "{sent} bytes");
    }
    assert!(mapper.wait().unwrap().success());
    fs::remove_file(cluster.dir.join("table")).unwrap();
    eventually("the status has the refusal", || {
        cluster.lab.server().api("/v1/standby")[0]["Error"]
            .as_str()?
            .contains("empty")
            .then_some(())
    });
    await_table(&cluster, &blob);
}

#[test]
fn the_copy_of_a_replaced_directory_goes_to_the_trash() {
    let script = "trap 'exit 0' TERM; /bin/busybox sleep 1000 & wait";
    let Some(cluster) = Cluster::start(script) else { return };
    let has = |dir: &Path, text: &str| {
        (fs::read_to_string(dir.join("table")).ok()? == text).then_some(())
    };
    fs::write(cluster.dir.join("table"), "all rows").unwrap();
    cluster.await_copy("the copy has the rows", |a, _| has(a, "all rows"));
    fs::rename(&cluster.dir, cluster.dir.with_extension("lost")).unwrap();
    fs::create_dir_all(&cluster.dir).unwrap();
    fs::write(cluster.dir.join("table"), "no rows").unwrap();
    cluster.await_copy("the copy has the new table", |a, _| has(a, "no rows"));
    eventually("the trash has the rows", || {
        let trash = cluster.lab.server().api("/v1/trash");
        let mut entries = trash["Entries"].as_array()?.iter();
        entries.find_map(|it| has(Path::new(it["Location"].as_str()?), "all rows"))
    });
}

/// Adds a node for each disk, runs `app` on the first, and waits for its copy.
fn run_on_disks(lab: &mut Nodes, disks: [&Path; 2]) {
    for disk in disks {
        let volume = format!("host_volume \"rows\" {{\npath = \"{}\"\n}}", disk.display());
        lab.add(&format!("{NO_MESH}client {{\n{volume}\n}}\n")).spawn();
    }
    lab.await_nodes();
    let group = "volume \"rows\" {\ntype = \"host\"\nsource = \"rows\"\n}";
    let mount = "volume_mount {\nvolume = \"rows\"\ndestination = \"/data\"\n}";
    let meta = "meta {\nstead_standby = \"true\"\nstead_standby_interval = \"1s\"\n}\ngroup";
    run_on(lab, 0, &job("app", group, "", mount, WRITER).replacen("group", meta, 1));
    eventually("a copy exists", || lab.server().api("/v1/standby")[0]["AgeMillis"].as_u64());
}

struct Mounted<'a>(&'a Path);

impl Drop for Mounted<'_> {
    fn drop(&mut self) {
        umount2(self.0, MntFlags::MNT_DETACH).unwrap_or_default();
    }
}

#[test]
fn a_failover_onto_a_mount_point_needs_the_space_for_the_copy() {
    let Some(mut lab) = Nodes::new(STEAD) else { return };
    let disks = [0, 1].map(|_| tempfile::tempdir().unwrap());
    let (from, to) = (disks[0].path(), Mounted(disks[1].path()));
    let resize = |flags: MsFlags, size: &str| {
        mount(Some("tmpfs"), to.0, Some("tmpfs"), flags, Some(size)).unwrap();
    };
    resize(MsFlags::empty(), "size=64m");
    fs::write(from.join("blob"), vec![1_u8; 4 << 20]).unwrap();
    run_on_disks(&mut lab, [from, to.0]);
    let alloc = lab.server().alloc_with("app", "running");
    resize(MsFlags::MS_REMOUNT, "size=2m");
    let error = super::fails(&lab, 1, &["job", "failover", "-from-copy", "-yes", "app"]);
    assert!(error.contains("of disk space"), "{error}");
    assert_eq!(lab.server().alloc_with("app", "running"), alloc);
    resize(MsFlags::MS_REMOUNT, "size=64m");
    lab.server().ok(&["job", "failover", "-yes", "app"]);
    assert_no_lost_row(&lab, to.0);
}

#[test]
fn a_place_that_no_rename_can_replace_is_filled_with_a_copy() {
    let Some(mut lab) = Nodes::new(STEAD) else { return };
    let disks = [0, 1].map(|_| tempfile::tempdir().unwrap());
    for disk in &disks {
        // The root of a new file system is not empty for `rename(2)`.
        fs::create_dir(disk.path().join("lost+found")).unwrap();
    }
    run_on_disks(&mut lab, [disks[0].path(), disks[1].path()]);
    let inode = || disks[1].path().metadata().unwrap().ino();
    let before = inode();
    lab.server().ok(&["job", "failover", "-yes", "app"]);
    assert_no_lost_row(&lab, disks[1].path());
    assert_eq!(inode(), before);
    let private = fs::read_dir(lab.nodes[1].dir().join("data/client/standby")).unwrap();
    assert!(private.flatten().all(|entry| !entry.path().is_dir()));
}

#[test]
fn a_damaged_redo_log_refuses_a_failover_until_a_pass_has_rebuilt_the_copy() {
    let Some(mut cluster) = Cluster::start(LOCKSTEP) else { return };
    let log = cluster.await_copy("a copy exists", |a, _| Some(a.with_file_name("redo")));
    cluster.stop_when(STANDBY, "the standby applies a commit", || {
        cluster.manifest().is_some_and(|it| it["is_applying"] == true)
    });
    kill_workers(&cluster.lab, "__standby");
    cluster.lab.nodes[STANDBY].kill();
    let away = cluster.dir.with_extension("away");
    fs::rename(&cluster.dir, &away).unwrap();
    fs::write(log, "damage").unwrap();
    cluster.restart(STANDBY);
    let failover = |flag| cluster.lab.server().cli(&["job", "failover", "-from-copy", flag, "app"]);
    eventually("the failover is refused", || {
        String::from_utf8_lossy(&failover("-yes").stderr).contains("copy is damaged").then_some(())
    });
    assert_eq!(node_of(&cluster.lab, "app"), SOURCE);
    fs::rename(away, &cluster.dir).unwrap();
    cluster.assert_next_copy_is_consistent();
    eventually("a failover is possible", || failover("-dry-run").status.success().then_some(()));
}
