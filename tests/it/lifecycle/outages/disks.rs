//! A node whose disk fails loses the site to its standby, without a command.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use stead_testkit::lab::succeed;
use stead_testkit::{require, require_program};

use super::cluster::NAMES;
use super::site::{Setup, Site, with_site};
use crate::alerts::receiver::alerts_in;
use crate::lifecycle::host::Disk;
use crate::lifecycle::world::until;

const BOTH: &[Disk] = &[Disk::Volumes, Disk::Data];

/// A frozen file system. A process thaws it at the end of its input, so also if the test is killed.
struct Frozen(Child);

impl Frozen {
    fn new(mount_point: &Path) -> Self {
        let script = "trap '' PIPE; fsfreeze -f $0 || exit; echo; read _; fsfreeze -u $0";
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(mount_point).process_group(0);
        let mut frozen = Self(shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        frozen.0.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        frozen
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        drop(self.0.wait());
    }
}

fn with_disks(test: impl FnOnce(&Site<'_>) + Send) {
    let has_loops = require(Path::new("/dev/loop-control").exists(), "needs loop devices");
    if has_loops && require_program("mkfs.ext4") && require_program("fsfreeze") {
        with_site(Setup { is_split: true, ext4: BOTH, ..Setup::PLAIN }, test);
    }
}

/// Fails the volumes of the site's host, which remains a voter, and then both disks of its next
/// host. Each is the leader at that time. Returns the results of `fail`.
fn survive_two_failures<T>(site: &Site<'_>, fail: fn(&Path) -> T) -> Vec<T> {
    let (cluster, receiver) = (site.cluster, site.cluster.add_webhook());
    let (mut healthy, mut failed) = (vec![0, 1, 2], Vec::new());
    for disks in [&[Disk::Volumes][..], BOTH] {
        let expected = site.stored(healthy[0]);
        let old = site.await_service(&healthy);
        let copy = site.await_copy(healthy[0], |it| it.taken > old.at);
        assert!(healthy.contains(&copy.node), "a failed disk has a current copy");
        cluster.make_leader(copy.source);
        healthy.retain(|it| *it != copy.source);
        let start = Instant::now();
        println!("{disks:?} of {} fail", NAMES[copy.source]);
        failed.extend(disks.iter().map(|it| fail(&cluster.host(copy.source).device(*it))));
        for host in &healthy {
            site.await_write(*host, |it| it.at > start && it.database != old.database);
        }
        println!("the site is back after {:.1?}", start.elapsed());
        assert!(cluster.runs_database(copy.node));
        assert_eq!(&expected - &site.stored(copy.node), BTreeSet::new(), "copied writes are lost");
        // A server without its data directory can report nothing.
        let problem = if disks.len() == 1 { "cannot write to its disk" } else { "is unreachable" };
        let title = format!("Node {} {problem}", NAMES[copy.source]);
        receiver.wait_until(&title, |requests| {
            alerts_in(requests).into_iter().find(|it| it["Title"] == title)
        });
        let operations = cluster.cli(copy.node, "operation list").unwrap();
        assert!(!operations.contains("stuck"), "{operations}");
    }
    failed
}

#[test]
fn the_site_leaves_an_aborted_disk() {
    with_disks(|site| {
        survive_two_failures(site, |disk| {
            succeed(Command::new("mount").args(["-o", "remount,abort"]).arg(disk))
        });
    });
}

#[test]
fn the_site_leaves_a_hung_disk() {
    with_disks(|site| {
        let frozen = survive_two_failures(site, Frozen::new);
        let database = site.writes().pop().unwrap().database;
        drop(frozen);
        assert_eq!(site.settle().1, database, "the disks' return restarted the database");
    });
}

#[test]
fn a_disk_that_recovers_before_the_promotion_loses_no_write() {
    with_disks(|site| {
        let (cluster, copy) = (site.cluster, site.settle().0);
        let frozen = Frozen::new(&cluster.host(copy.source).device(Disk::Volumes));
        let await_status = |status: &str| {
            until(|| {
                let all = cluster.get(copy.node, "failovers")?;
                (all[0]["Status"] == status).then_some(()).ok_or_else(|| all.to_string())
            });
        };
        await_status("running");
        drop(frozen);
        await_status("failed");
        assert_eq!(site.settle().0.source, copy.source);
        site.assert_no_loss(copy.source);
    });
}
