//! Checks that time and memory grow no faster than the number of containers, projects, routes,
//! backups and log lines.
//!
//! Run as root: `cargo bench --bench scale [-- <directory> [<kind>]]`.
//!
//! Each kind is measured at a usual number and at ten times that, with a new agent each time: the
//! time to create all objects, the time of the command that prints them, and the PSS that they add
//! to stead's processes. Work that is exactly linear has a ratio of 10, and noise moves it to either
//! side of the budget. Quadratic work has a ratio of 100.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "common/agent.rs"]
mod agent;
#[path = "common/host.rs"]
mod host;
#[path = "common/http_client.rs"]
mod http_client;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "common/image.rs"]
mod image;
#[path = "common/jobs.rs"]
mod jobs;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "common/memory.rs"]
mod memory;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "common/proc.rs"]
mod proc;
#[path = "common/table.rs"]
mod table;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "common/times.rs"]
mod times;

use std::path::Path;
use std::time::Duration;

use agent::{Agent, eventually, pause};
use jobs::{Workload, job, submit, wait_until};
use memory::Memory;
use serde_json::{Value, json};
use stead_sys::clock::monotonic;
use stead_sys::command::command;
use table::{check_budget, row, show};
use times::{millis, quantile};

const SETTLE_TIME: Duration = Duration::from_secs(2);
const ROUTES_PER_SERVICE: usize = 10;

struct Kind {
    name: &'static str,
    usual: usize,
    /// Creates that many objects from an image, and waits until they work.
    create: fn(&Agent, &str, usize),
    /// Prints at least one line for each object.
    print: &'static str,
}

const KINDS: [Kind; 5] = [
    Kind { name: "containers", usual: 20, create: containers, print: "job allocs app" },
    Kind { name: "projects", usual: 10, create: projects, print: "project list" },
    Kind { name: "routes", usual: 20, create: routes, print: "ingress status" },
    Kind { name: "backups", usual: 5, create: backups, print: "backup list" },
    Kind { name: "log-lines", usual: 100_000, create: log_lines, print: "alloc logs -job app" },
];

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = Path::new(arguments.next().as_deref().unwrap_or(".")).canonicalize().unwrap();
    let (only, names) = (arguments.next(), KINDS.map(|kind| kind.name));
    let is_wanted = |name: &str| only.as_ref().is_none_or(|only| only == name);
    assert!(names.into_iter().any(is_wanted), "invalid kind: expected one of {names:?}");
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let image = image::build(dir.path());
    table::load("before");
    table::head(&["", "usual number", "ten times that", "ratio", "budget"]);
    for kind in KINDS.iter().filter(|kind| is_wanted(kind.name)) {
        let [few, many] = [1, 10].map(|it| measure(kind, &parent, &image.layout, kind.usual * it));
        for (at, figure) in ["create, ms", "print, ms", "added MB"].into_iter().enumerate() {
            let name = format!("{} {}: {figure}", kind.usual, kind.name);
            let ratio = (few[at] > 0.0).then(|| many[at] / few[at]);
            let budget = check_budget('≤', 10.0, ratio);
            row(&[name, show(Some(few[at])), show(Some(many[at])), show(ratio), budget]);
        }
    }
    table::load("after");
}

fn measure(kind: &Kind, parent: &Path, image: &str, count: usize) -> [f64; 3] {
    let agent = host::start(parent);
    let memory = || {
        pause(SETTLE_TIME);
        Memory::of_stead(agent.child.id()).total()
    };
    let (idle, started) = (memory(), monotonic());
    (kind.create)(&agent, image, count);
    let create = millis(started.elapsed());
    let prints = [(); 3].map(|()| {
        let started = monotonic();
        let (text, time) = (stead(&agent, kind.print), started.elapsed());
        assert!(text.lines().count() >= count, "`{}` omits some of {count}", kind.print);
        millis(time)
    });
    [create, quantile(&prints, 0.5).unwrap(), memory() - idle]
}

fn containers(agent: &Agent, image: &str, count: usize) {
    submit(&mut agent.wire(), &job("app", Workload::Container { image }, count));
    wait_until(&mut agent.wire(), "app", "running", count);
}

fn projects(agent: &Agent, image: &str, count: usize) {
    let file = json!({ "services": { "web": { "image": image } } });
    std::fs::write(agent.dir.path().join("compose.yaml"), file.to_string()).unwrap();
    for number in 0..count {
        stead(agent, &format!("project apply -detach app{number} compose.yaml"));
    }
    for number in 0..count {
        wait_until(&mut agent.wire(), &format!("app{number}"), "running", 1);
    }
}

/// Each route has a certificate from the local CA.
fn routes(agent: &Agent, image: &str, count: usize) {
    let names: Vec<_> = (0..count).map(|number| format!("app{number}.internal")).collect();
    let services = names.chunks(ROUTES_PER_SERVICE).enumerate().map(|(number, names)| {
        let tags: Vec<_> = names.iter().map(|name| format!("ingress={name}")).collect();
        json!({ "Name": format!("app{number}"), "PortLabel": "http", "Tags": tags })
    });
    let mut body = single(Workload::Container { image });
    body["Job"]["TaskGroups"][0]["Services"] = services.collect();
    submit(&mut agent.wire(), &body.to_string());
    for url in names.iter().map(|name| format!("https://{name}/")) {
        eventually(&url, || host::serves(&mut command("curl"), &url).then_some(()));
    }
}

fn backups(agent: &Agent, image: &str, count: usize) {
    let web = json!({ "image": image, "volumes": ["data:/srv"] });
    let file = json!({ "services": { "web": web }, "volumes": { "data": {} } });
    std::fs::write(agent.dir.path().join("compose.yaml"), file.to_string()).unwrap();
    stead(agent, "project apply app compose.yaml");
    let repository = agent.dir.path().join("repository");
    stead(agent, &format!("backup init -no-backup -keep-last {count} {}", repository.display()));
    for _ in 0..count {
        stead(agent, "backup run");
    }
}

fn log_lines(agent: &Agent, _: &str, count: usize) {
    let mut body = single(Workload::Command { driver: "raw_exec" });
    body["Job"]["Type"] = "batch".into();
    let group = &mut body["Job"]["TaskGroups"][0];
    group["EphemeralDisk"]["SizeMB"] = 300.into();
    group["Tasks"][0]["LogConfig"] = json!({ "MaxFiles": 10, "MaxFileSizeMB": 10 });
    group["Tasks"][0]["Config"]["args"][1] = format!("seq 10000001 {}", 10_000_000 + count).into();
    submit(&mut agent.wire(), &body.to_string());
    wait_until(&mut agent.wire(), "app", "complete", 1);
}

fn single(work: Workload<'_>) -> Value {
    serde_json::from_str(&job("app", work, 1)).unwrap()
}

fn stead(agent: &Agent, arguments: &str) -> String {
    let binary = std::path::absolute(agent::binary()).unwrap();
    host::run(agent, command(binary).args(arguments.split(' ')))
}
