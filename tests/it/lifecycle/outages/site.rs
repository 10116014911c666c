//! The site, its visitors, and the check that only one host runs its database.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use stead_testkit::{prebuilt, require_root};

use super::cluster::{Cluster, NAMES, address};
use crate::lifecycle::host::Disk;
use crate::lifecycle::world::{items, until};

const DOMAIN: &str = "site.test";
const WRITE_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The variant of the site and its hosts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    /// Whether the database is a project of its own, on a network that it shares with the site.
    pub(super) is_split: bool,
    pub(super) copy_interval: &'static str,
    pub(super) failover_wait: Option<Duration>,
    pub(super) ext4: &'static [Disk],
}

impl Setup {
    pub(super) const PLAIN: Self =
        Self { is_split: false, copy_interval: "3s", failover_wait: None, ext4: &[] };

    /// Writes `compose.yaml`, and `db/compose.yaml` for a split site.
    fn write(self, dir: &Path) {
        let (db, web) = (include_str!("db.yaml"), include_str!("web.yaml"));
        let wait = self.failover_wait.map(|it| format!("x-stead-failover-wait: {it:?}\n"));
        let head = format!(
            "x-stead-standby: true\nx-stead-standby-interval: {}\nx-stead-failover: auto\n{}services:\n",
            self.copy_interval,
            wait.unwrap_or_default()
        );
        let volumes = "volumes: {data: {}}\n";
        let rest = if self.is_split {
            let network = "    networks: [backend]\nnetworks: {backend: {external: true}}\n";
            fs::create_dir(dir.join("db")).unwrap();
            fs::write(dir.join("db/compose.yaml"), format!("{head}{db}{network}{volumes}"))
                .unwrap();
            network.to_owned()
        } else {
            format!("    depends_on: [db]\n{db}{volumes}")
        };
        fs::write(dir.join("compose.yaml"), format!("name: site\n{head}{web}{rest}")).unwrap();
    }
}

/// An acknowledged write.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) id: usize,
    /// The host whose ingress served it.
    pub(super) through: usize,
    pub(super) at: Instant,
    /// Identifies one run of the database.
    pub(super) database: String,
}

/// A current standby copy, as the API reports it.
pub(super) struct Standby {
    pub(super) source: usize,
    pub(super) node: usize,
    /// The copy must have every earlier write.
    pub(super) taken: Instant,
}

pub(super) struct Site<'a> {
    pub(super) cluster: &'a Cluster,
    deployed: Instant,
    writes: Mutex<Vec<Write>>,
    is_done: AtomicBool,
}

/// Ends the threads, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `test` while a visitor writes through each host.
pub(super) fn with_site(setup: Setup, test: impl FnOnce(&Site<'_>) + Send) {
    let Some(archive) = require_root().then(|| prebuilt("postgres.tar")).flatten() else { return };
    Cluster::with(&archive, setup.ext4, |cluster| {
        setup.write(&cluster.dir);
        let (writes, is_done) = (Mutex::default(), AtomicBool::new(false));
        let site = &Site { cluster, deployed: Instant::now(), writes, is_done };
        std::thread::scope(|scope| {
            let _stop = Stop(&site.is_done);
            scope.spawn(|| site.check_writers());
            for host in 0..3 {
                scope.spawn(move || site.visit(host));
            }
            if setup.is_split {
                cluster.cli(0, "compose network create backend").unwrap();
                cluster.cli(0, "compose -f db/compose.yaml up -d").unwrap();
            }
            let up = format!("compose up -d -domain web:8080={DOMAIN}");
            let up = scope.spawn(move || cluster.cli(0, &up).unwrap());
            fs::write(cluster.dir.join("ca.pem"), until(|| cluster.cli(0, "ingress ca"))).unwrap();
            up.join().unwrap();
            test(site);
        });
    });
}

impl Site<'_> {
    fn request(&self, host: usize, path: &str) -> Result<String, String> {
        let mut curl = Command::new("curl");
        curl.args(["-fsS", "--noproxy", "*", "--max-time", "2", "--cacert"]);
        curl.arg(self.cluster.dir.join("ca.pem"));
        curl.arg("--resolve").arg(format!("{DOMAIN}:443:{}", address(host)));
        let output = curl.arg(format!("https://{DOMAIN}/cgi-bin/{path}")).output().unwrap();
        if output.status.success() && !output.stdout.is_empty() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }

    fn visit(&self, through: usize) {
        for id in (through..).step_by(3).take_while(|_| !self.is_done.load(Ordering::Relaxed)) {
            if let Ok(database) = self.request(through, &format!("write?{id}")) {
                let write = Write { id, through, at: Instant::now(), database };
                self.writes.lock().unwrap().push(write);
            }
            std::thread::park_timeout(WRITE_INTERVAL);
        }
    }

    fn check_writers(&self) {
        while !self.is_done.load(Ordering::Relaxed) {
            let mut hosts: Vec<_> = (0..3).filter(|it| self.cluster.runs_database(*it)).collect();
            // The first host may have stopped before the last one was read.
            hosts.retain(|it| self.cluster.runs_database(*it));
            assert!(hosts.len() <= 1, "the hosts {hosts:?} run the database at once");
            std::thread::park_timeout(CHECK_INTERVAL);
        }
    }

    pub(super) fn writes(&self) -> Vec<Write> {
        self.writes.lock().unwrap().clone()
    }

    /// Returns the first write through `host` that matches.
    #[track_caller]
    pub(super) fn await_write(&self, host: usize, matches: impl Fn(&Write) -> bool) -> Write {
        until(|| {
            let found = self.writes().into_iter().find(|it| it.through == host && matches(it));
            found.ok_or_else(|| format!("{} does not serve the expected write", NAMES[host]))
        })
    }

    /// Returns the time from the deployment to the first write.
    pub(super) fn start_time(&self) -> Duration {
        self.writes()[0].at.duration_since(self.deployed)
    }

    pub(super) fn stored(&self, host: usize) -> BTreeSet<usize> {
        until(|| self.request(host, "read")).lines().map(|id| id.parse().unwrap()).collect()
    }

    /// Asserts that the database has every write that was acknowledged so far.
    #[track_caller]
    pub(super) fn assert_no_loss(&self, host: usize) {
        let acknowledged: BTreeSet<usize> = self.writes().iter().map(|it| it.id).collect();
        assert_eq!(&acknowledged - &self.stored(host), BTreeSet::new(), "writes are lost");
    }

    /// Waits for a new write through each of `hosts`, and returns that of the last.
    #[track_caller]
    pub(super) fn await_service(&self, hosts: &[usize]) -> Write {
        let (start, mut last) = (Instant::now(), None);
        for host in hosts {
            last = Some(self.await_write(*host, |it| it.at > start));
        }
        last.unwrap()
    }

    /// Waits until `host` reports a current copy that matches.
    #[track_caller]
    pub(super) fn await_copy(&self, host: usize, matches: impl Fn(&Standby) -> bool) -> Standby {
        until(|| {
            let (asked, sets) = (Instant::now(), self.cluster.get(host, "standby")?);
            let read = || {
                let set = items(&sets).find(|it| it["Status"] == "current")?;
                let host = |key: &str| NAMES.iter().position(|name| set[key] == *name);
                let taken = asked.checked_sub(Duration::from_millis(set["AgeMillis"].as_u64()?))?;
                Some(Standby { source: host("Source")?, node: host("Node")?, taken })
            };
            read().filter(&matches).ok_or_else(|| format!("no recent copy: {sets}"))
        })
    }

    /// Waits until every host serves the site, and the copy has those writes. Returns the copy and
    /// the run of the database.
    pub(super) fn settle(&self) -> (Standby, String) {
        self.cluster.await_nodes();
        let last = self.await_service(&[0, 1, 2]);
        let standby = self.await_copy(0, |it| it.taken > last.at);
        assert!(self.cluster.runs_database(standby.source));
        (standby, last.database)
    }
}
