//! Runs the scenarios in `tests/jobs`, and compares what tasks see on real Nomad and on stead.

use std::collections::BTreeSet;
use std::process::Command;

use stead_model::glob;
use stead_testkit::{conda_program, require_program, require_root};

use crate::scripts::scenario;

/// The remaining differences: the name of a row on the compatibility page, the drivers, and the lines
/// that only one side prints.
const DIFFERENCES: [(&str, &str, &[&str]); 10] = [
    (
        "Capabilities",
        "exec java",
        &[
            "* process CapAmb *",
            "* process CapEff *",
            "* process NoNewPrivs *",
            "* process Seccomp *",
            "* process user 65534:*",
        ],
    ),
    ("Log directory", "docker exec java", &["* /alloc/logs yes", "stead * mount /alloc/logs ro *"]),
    (
        "Host directories",
        "exec java",
        &["stead * mount /usr ro *", "stead * mount /etc ro *", "stead * mount /etc/*"],
    ),
    ("Owner of files", "exec java", &["* owner *"]),
    (
        "Owner of directories",
        "docker raw_exec",
        &["nomad * owner * 65534:65534", "stead * owner * 0:0"],
    ),
    (
        "Kernel file systems",
        "docker exec java",
        &["stead * mount /proc/*", "* mount /sys/*", "nomad * mount /private *"],
    ),
    ("Host name", "docker", &["* env HOSTNAME *", "* process hostname *"]),
    (
        "Further variables",
        "docker exec java",
        &["stead * env HOSTNAME *", "stead * env NOMAD_ALLOC_*_http *"],
    ),
    (
        "Cgroup variables",
        "docker exec java raw_exec",
        &["* env NOMAD_PARENT_CGROUP *", "nomad * env NOMAD_CPU_CORES *"],
    ),
    (
        "Order of a restart",
        "docker exec java raw_exec",
        &[
            "nomad restart events *",
            "stead restart events order main:* main:exit worker:USR1 worker:exit shipper:INT shipper:exit setup:ran",
        ],
    ),
];

fn seen_on(engine: &str) -> BTreeSet<String> {
    let arguments = ["tests/differential/run.sh", engine, "tests/jobs/inside/scenario.sh"];
    let output = Command::new("bash")
        .args(arguments)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    let [seen, log] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{engine}: {:?}\n{log}", seen.lines().last());
    assert_eq!(seen.matches("probe complete").count(), 16, "{engine}");
    seen.lines().map(str::to_owned).collect()
}

#[test]
fn tasks_see_the_same_as_on_nomad() {
    let page = include_str!("../../docs/reference/nomad-compatibility.md");
    if !require_root()
        || !["dockerd", "javac"].into_iter().all(require_program)
        || conda_program("nomad").is_none()
    {
        return;
    }
    let (nomad, stead) = (seen_on("nomad"), seen_on(crate::STEAD));
    let (mut explained, mut others) = (BTreeSet::new(), Vec::new());
    for line in nomad.symmetric_difference(&stead) {
        let (driver, rest) = line.split_once(' ').unwrap();
        let text = format!("{} {rest}", if nomad.contains(line) { "nomad" } else { "stead" });
        let known = DIFFERENCES.iter().find(|(_, drivers, patterns)| {
            drivers.split(' ').any(|it| it == driver)
                && patterns.iter().any(|it| glob::matches(it, &text))
        });
        match known {
            Some((name, ..)) => drop(explained.insert(*name)),
            None => others.push(format!("{driver}: only on {text}")),
        }
    }
    assert!(others.is_empty(), "{others:#?}");
    for (name, ..) in DIFFERENCES {
        assert!(explained.contains(name), "`{name}` is no longer a difference");
        assert!(page.contains(&format!("\n| {name} ")), "the page lacks `{name}`");
    }
}

#[test]
fn an_exec_task_runs_in_its_task_directory() {
    scenario("jobs/task_root");
}

#[test]
fn the_volume_of_an_image_is_data_only_once_it_has_changed() {
    scenario("jobs/image_volumes");
}

#[test]
fn failed_jobs_are_retried_or_say_that_they_are_not() {
    scenario("jobs/healing");
}

#[test]
fn closed_ports_are_reported_with_the_line_that_opens_them() {
    scenario("jobs/closed_ports");
}

#[test]
fn a_restart_has_the_order_of_a_stop() {
    scenario("jobs/restarts");
}

#[test]
fn warnings_ask_for_an_action() {
    scenario("jobs/warnings");
}

#[test]
fn a_proxy_omits_an_instance_that_has_never_been_healthy() {
    scenario("jobs/unproven");
}
