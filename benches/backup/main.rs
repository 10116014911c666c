//! Compares `stead backup run` and `stead backup restore` with restic: a first backup, a backup after
//! a change of 1 %, a restore into a new directory, and a restore in place after another such change.
//! The job is stopped before that one, and restic has `--overwrite if-changed --delete`.
//!
//! Run as root: `cargo bench --bench backup [-- <directory on ext4>]`.
//!
//! | Variable | Value |
//! |---|---|
//! | `STEAD_BINARY` | The binary to measure |
//! | `STEAD_BENCH_DATA` | Any of `tiny`, `300mb` and `3gb`, with commas; `300mb,3gb` by default |
//! | `STEAD_BENCH_ROUNDS` | The number of rounds; 3 by default |
//!
//! A time covers one command from start to exit. A task writes to the volume throughout, so stead's
//! backup includes a pause and the staging of changes, besides the cluster state. Both programs read
//! the same files from the page cache, and write to a new repository on the same disk, with their
//! default settings. The order alternates between rounds, and a ratio is the median of the rounds'
//! ratios. The worker lowers its own priority, so the host must be idle.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "../common/agent.rs"]
mod agent;
mod data;
#[path = "../common/http_client.rs"]
mod http_client;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "../common/jobs.rs"]
mod jobs;
#[path = "../common/table.rs"]
mod table;
#[path = "../common/times.rs"]
mod times;
mod usage;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use agent::Agent;
use data::DataSet;
use nix::sys::statfs::{EXT4_SUPER_MAGIC, statfs};
use serde_json::{Value, json};
use stead_sys::command::command;
use table::{check_budget, head, row, show};
use times::{quantile, ratio};
use usage::{Sample, measure, megabytes};

/// The steps, with their time targets relative to restic.
const STEPS: [(&str, f64); 4] = [
    ("first backup", 1.0),
    ("backup after 1 %", 0.6),
    ("restore", 1.0),
    ("restore after 1 %", 1.0),
];
const WRITER: &str = "trap 'exit 0' TERM; while echo line >> /data/log; do sleep 0.1; done";

struct Round {
    /// For each step, stead's sample and restic's.
    samples: [[Sample; 2]; 4],
    changed_bytes: u64,
}

fn main() {
    let parent = std::env::args().skip(1).find(|argument| argument != "--bench");
    let parent = Path::new(parent.as_deref().unwrap_or(".")).canonicalize().unwrap();
    let is_ext4 = statfs(&parent).unwrap().filesystem_type() == EXT4_SUPER_MAGIC;
    assert!(is_ext4, "{} is not on ext4; pass a directory that is", parent.display());
    let variable = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let rounds: usize = variable("STEAD_BENCH_ROUNDS", "3").parse().expect("a number of rounds");
    let sets: Vec<_> =
        variable("STEAD_BENCH_DATA", "300mb,3gb").split(',').map(DataSet::named).collect();
    let restic = stead_testkit::conda_program("restic").unwrap();
    table::load("before");
    for mut set in sets {
        let dir = tempfile::tempdir_in(&parent).unwrap();
        let data = dir.path().join("data");
        let size = megabytes(set.generate(&data));
        println!("\n{size:.0} MB in {} files", set.files());
        let round = |number| Programs::start(&parent, &data, &restic).round(&mut set, number);
        report(&(0..rounds).map(round).collect::<Vec<_>>());
    }
    table::load("after");
}

fn report(rounds: &[Round]) {
    let figures = |step: usize, figure: fn(&Sample) -> f64| -> [Vec<f64>; 2] {
        [0, 1].map(|program| rounds.iter().map(|it| figure(&it.samples[step][program])).collect())
    };
    let compare = |name: String, [own, peer]: [Vec<f64>; 2], limit: f64| {
        let (ratio, median) = (ratio(&own, &peer), |values| show(quantile(values, 0.5)));
        row(&[name, median(&own), median(&peer), show(ratio), check_budget('≤', limit, ratio)]);
    };
    head(&["", "stead", "restic", "ratio", "target"]);
    for (step, (name, limit)) in STEPS.into_iter().enumerate() {
        compare(format!("{name}, ms"), figures(step, |it| it.millis), limit);
    }
    // stead's restore is durable when the command exits, and restic's is not.
    compare("restore and sync, ms".to_owned(), figures(2, |it| it.synced_millis), 1.0);
    for (step, (name, _)) in STEPS.into_iter().enumerate() {
        compare(format!("{name}, peak MB of memory"), figures(step, |it| it.memory_mb), 1.0);
    }
    let changed = megabytes(rounds.iter().map(|it| it.changed_bytes).min().unwrap_or(0));
    for (step, (name, _)) in STEPS.into_iter().enumerate().filter(|it| it.0 != 2) {
        let [own, peer] = figures(step, |it| it.disk_mb).map(|values| quantile(&values, 1.0));
        let name = format!("{name}, peak MB of extra disk");
        // Each staged file also takes whole blocks, and a directory in two trees.
        let limit = if step == 3 { changed * 1.5 } else { changed };
        row(&[name, show(own), show(peer), show(None), check_budget('≤', limit, own)]);
    }
}

/// An agent whose task writes to `data`, and an empty repository for each program.
struct Programs<'a> {
    agent: Agent,
    data: &'a Path,
    restic: &'a Path,
}

impl<'a> Programs<'a> {
    fn start(parent: &Path, data: &'a Path, restic: &'a Path) -> Self {
        fs::set_permissions(data, fs::Permissions::from_mode(0o777)).unwrap();
        let client = json!({ "enabled": true, "host_volume": { "data": { "path": data } } });
        let agent = Agent::start_with(&agent::binary(), parent, &[("client", client)]);
        let job = jobs::job("app", jobs::Workload::Command { driver: "exec" }, 1);
        let mut job: Value = serde_json::from_str(&job).unwrap();
        let group = &mut job["Job"]["TaskGroups"][0];
        group["Volumes"] = json!({ "data": { "Name": "data", "Type": "host", "Source": "data" } });
        group["Tasks"][0]["VolumeMounts"] = json!([{ "Volume": "data", "Destination": "/data" }]);
        group["Tasks"][0]["Config"]["args"][1] = WRITER.into();
        jobs::submit(&mut agent.wire(), &job.to_string());
        jobs::wait_until(&mut agent.wire(), "app", "running", 1);
        let this = Self { agent, data, restic };
        let repository = this.path("repository").display().to_string();
        this.stead(&["init", "-no-backup", "-schedule", "off", &repository]);
        let settings = json!({ "CheckSchedule": "off", "PruneSchedule": "off" }).to_string();
        this.agent.wire().send("PUT", "/v1/backup/config", &settings).json();
        this.restic(&["init"]);
        this
    }

    fn path(&self, name: &str) -> PathBuf {
        self.agent.dir.path().join(name)
    }

    fn stead(&self, arguments: &[&str]) -> Sample {
        let mut stead = command(agent::binary());
        stead.env("NOMAD_ADDR", format!("http://{}", self.agent.address));
        let scratch = ["data/client/volume-copies", "data/backup"].map(|name| self.path(name));
        // The download of a new volume is no extra space, and measuring it would slow it down.
        let scratch = if arguments.contains(&"-beside") { &[] } else { scratch.as_slice() };
        measure(stead.arg("backup").args(arguments), Some(self.agent.child.id()), scratch)
    }

    fn restic(&self, arguments: &[&str]) -> Sample {
        let (mut restic, cache) = (command(self.restic), self.path("restic-cache"));
        restic.env("RESTIC_PASSWORD", "bench").env("RESTIC_REPOSITORY", self.path("restic"));
        restic.env("RESTIC_CACHE_DIR", &cache).current_dir(self.path(""));
        measure(restic.args(arguments), None, &[cache])
    }

    fn round(&self, set: &mut DataSet, number: usize) -> Round {
        let both = |own: &[&str], peer: &[&str]| {
            let early = (number % 2 == 1).then(|| self.restic(peer));
            [self.stead(own), early.unwrap_or_else(|| self.restic(peer))]
        };
        let data = self.data.to_str().unwrap();
        let first = both(&["run"], &["backup", data]);
        let changed_bytes = set.change(self.data);
        let second = both(&["run"], &["backup", data]);
        let restore = both(
            &["restore", "-volume", "data", "-beside", "-yes"],
            &["restore", &format!("latest:{data}"), "--target", "restored"],
        );
        self.verify();
        Round {
            samples: [first, second, restore, self.restore_in_place(set, number)],
            changed_bytes,
        }
    }

    fn restore_in_place(&self, set: &mut DataSet, number: usize) -> [Sample; 2] {
        self.agent.wire().send("DELETE", "/v1/job/app", "").json();
        jobs::wait_until(&mut self.agent.wire(), "app", "complete", 1);
        let (copy, snapshot) = (self.path("restored"), format!("latest:{}", self.data.display()));
        set.change(self.data);
        set.change(&copy);
        let peer = || {
            self.restic(&[
                "restore",
                &snapshot,
                "--target",
                "restored",
                "--overwrite",
                "if-changed",
                "--delete",
            ])
        };
        let early = (number % 2 == 1).then(peer);
        let samples =
            [self.stead(&["restore", "-volume", "data", "-yes"]), early.unwrap_or_else(peer)];
        self.assert_equals_data(&copy);
        samples
    }

    fn assert_equals_data(&self, restored: &Path) {
        let mut diff = command("diff");
        assert!(
            diff.args(["-rq", "-x", "log"])
                .arg(self.data)
                .arg(restored)
                .status()
                .unwrap()
                .success()
        );
    }

    /// Checks that the backup paused the task, and that both programs restored the changed data.
    fn verify(&self) {
        let get = |path: &str| self.agent.wire().get(path).json();
        let items = get("/v1/backup/list")[0]["Items"].take();
        let item = items.as_array().unwrap().iter().find(|item| item["Name"] == "data").unwrap();
        assert!(item.to_string().contains("paused"), "{item}");
        println!("backup after 1 %: {}", item["Method"]);
        let id = agent::eventually("the new volume is registered", || {
            get("/v1/volumes?type=host")[0]["ID"].as_str().map(str::to_owned)
        });
        let own = get(&format!("/v1/volume/host/{id}"))["HostPath"].as_str().unwrap().into();
        for restored in [own, self.path("restored")] {
            self.assert_equals_data(&restored);
        }
    }
}
