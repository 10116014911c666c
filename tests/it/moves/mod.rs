//! Moves of volumes and jobs between nodes in network namespaces.

mod failover;
mod faults;
mod images;
mod leases;
mod networks;
mod passes;
mod postgres;
mod project;
mod rollback;
mod snapshots;
mod standby;
mod volumes;

use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use stead_testkit::lab::{CLIENT, Nodes, eventually};

use crate::image::registry::Registry;

/// Moves do not use the mesh.
const NO_MESH: &str = "mesh {\nenabled = false\n}\n";

/// Appends the next number to `/data/rows`, and then prints it. A row that was lost, or a second
/// writer, makes a number appear twice in the logs.
const WRITER: &str = "touch /data/rows; n=$(/bin/busybox wc -l </data/rows); \
    trap 'exit 0' TERM; \
    while :; do n=$((n+1)); echo $n >>/data/rows; echo $n; /bin/busybox usleep 50000; done";

/// Returns a job whose allocations are healthy at once. `config` is added to that of its task.
fn job(name: &str, group: &str, config: &str, task: &str, script: &str) -> String {
    format!(
        r#"job {name:?} {{
  group "g" {{
    update {{ min_healthy_time = "10ms" }}
    migrate {{ min_healthy_time = "10ms" }}
    {group}
    task "main" {{
      driver = "docker"
      config {{
        image         = "web:1"
        network_mode  = "none"
        command       = "/bin/busybox"
        args          = ["sh", "-c", {script:?}]
        volume_driver = "local"
        {config}
      }}
      {task}
      resources {{
        cpu    = 10
        memory = 32
      }}
    }}
  }}
}}"#
    )
}

/// Starts two nodes and a registry that both can use.
fn start_with_registry(lab: &mut Nodes) -> Option<Registry> {
    start_nodes_with_registry(lab, 2, NO_MESH)
}

fn start_nodes_with_registry(lab: &mut Nodes, count: usize, extra: &str) -> Option<Registry> {
    let registry = lab.add(extra).on(|| Registry::start_on("10.88.0.1", None))?;
    for _ in 1..count {
        lab.add(extra);
    }
    let client =
        format!("client {{\ninsecure_registries = [\"http://{}\"]\n}}\n{CLIENT}", registry.host);
    for agent in &mut lab.nodes {
        let file = agent.dir().join("agent.hcl");
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(CLIENT, &client)).unwrap();
        agent.spawn();
    }
    lab.await_nodes();
    Some(registry)
}

/// Registers a job while only `node` is eligible, and waits for its deployment.
fn run_on(lab: &Nodes, node: usize, text: &str) {
    let set_others = |flag| {
        for (_, other) in lab.nodes.iter().enumerate().filter(|(index, _)| *index != node) {
            other.ok(&["node", "eligibility", flag, "-self"]);
        }
    };
    set_others("-disable");
    fs::write(lab.server().dir().join("job.hcl"), text).unwrap();
    lab.server().ok(&["job", "run", "job.hcl"]);
    set_others("-enable");
}

/// Waits until exactly one allocation of `job` has not ended, and runs. Returns its node.
fn node_of(lab: &Nodes, job: &str) -> usize {
    eventually(&format!("one allocation of {job} runs"), || {
        let allocs = lab.server().api(&format!("/v1/job/{job}/allocations"));
        let is_live =
            |it: &&Value| it["ClientStatus"] == "running" || it["ClientStatus"] == "pending";
        let live: Vec<&Value> = allocs.as_array()?.iter().filter(is_live).collect();
        let [only] = live[..] else { return None };
        let is_up = only["ClientStatus"] == "running" && only["DesiredStatus"] == "run";
        (0..lab.nodes.len()).find(|node| is_up && only["NodeName"] == lab.name(*node))
    })
}

/// Waits until the volume `name` is ready, and returns its record.
fn volume(lab: &Nodes, name: &str) -> Value {
    eventually(&format!("volume {name} is ready"), || {
        let all = lab.server().api("/v1/volumes?type=host");
        let named: Vec<&Value> = all.as_array()?.iter().filter(|it| it["Name"] == name).collect();
        let [only] = named[..] else { return None };
        let id = only["ID"].as_str().filter(|_| only["State"] == "ready")?;
        Some(lab.server().api(&format!("/v1/volume/host/{id}")))
    })
}

/// Returns the nodes that have a directory for the volume `name`, each with its path.
fn copies(lab: &Nodes, name: &str) -> Vec<(usize, PathBuf)> {
    let relative = format!("data/host_volumes/{}", volume(lab, name)["ID"].as_str().unwrap());
    let paths = lab.nodes.iter().map(|node| node.dir().join(&relative)).enumerate();
    paths.filter(|(_, path)| path.exists()).collect()
}

/// Returns the directory of the volume `name`, which must be on `node` and nowhere else.
fn only_copy(lab: &Nodes, name: &str, node: usize) -> PathBuf {
    let found = copies(lab, name);
    let path = PathBuf::from(volume(lab, name)["HostPath"].as_str().unwrap());
    assert_eq!(found, [(node, path.clone())]);
    path
}

/// Returns the numbers that all allocations of [`WRITER`] have printed, sorted.
fn acknowledged(lab: &Nodes) -> Vec<usize> {
    let allocs =
        lab.nodes.iter().flat_map(|node| fs::read_dir(node.dir().join("data/alloc"))).flatten();
    let logs = allocs
        .flat_map(|dir| fs::read_to_string(dir.unwrap().path().join("alloc/logs/main.stdout.0")));
    let parse = |log: String| -> Vec<usize> {
        log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.parse().ok()).collect()
    };
    let mut numbers: Vec<usize> = logs.flat_map(parse).collect();
    numbers.sort_unstable();
    numbers
}

/// Asserts that [`WRITER`] is writing to `dir`, which has every row that was ever acknowledged.
fn assert_no_lost_row(lab: &Nodes, dir: &std::path::Path) {
    let before = acknowledged(lab).len();
    let printed =
        eventually("the job writes", || Some(acknowledged(lab)).filter(|it| it.len() > before));
    assert!(
        printed.windows(2).all(|pair| pair[0] < pair[1]),
        "a row was written twice: {printed:?}"
    );
    let stored = fs::read_to_string(dir.join("rows")).unwrap();
    let stored: Vec<usize> = stored.lines().map(|line| line.parse().unwrap()).collect();
    assert!(stored.iter().copied().eq(1..=stored.len()), "{stored:?}");
    assert!(stored.len() >= *printed.last().unwrap());
}

/// Runs a command that must exit with `code`, and returns its error output.
fn fails(lab: &Nodes, code: i32, args: &[&str]) -> String {
    let output = lab.server().cli(args);
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
    text
}

/// Waits until no move has work left, and returns the latest.
fn settled(lab: &Nodes) -> Value {
    eventually("the moves have ended", || {
        let moves = lab.server().api("/v1/moves");
        let has_ended = |it: &Value| it["Status"] != "running" && it["Phase"] == "";
        moves.as_array().filter(|all| all.iter().all(has_ended))?.last().cloned()
    })
}
