//! Replays the recorded Nomad API and CLI scenarios against a real agent and compares each step.
//!
//! `compare.py` from the recordings finds the differences, and `allow_list.rs` checks them against
//! the known ones.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde::Deserialize;
use serde_json::Value;
use stead_testkit::lab::Agent;
use stead_testkit::require_root;

use super::allow_list::{AllowList, Difference};
use crate::STEAD;

/// API sections that are compared. The others cover unimplemented resources or operations on
/// several servers.
const SECTIONS: &[&str] = &[
    "agent",
    "transport",
    "parse",
    "service_job",
    "job_lists",
    "other_jobs",
    "deployments",
    "evaluations",
    "allocations",
    "files",
    "namespaces",
    "nodes",
    "node_pools",
    "services",
    "volumes",
    "search",
    "events",
    "variables",
    "acl_off",
    "node_drain",
];

/// Sections of which only the steps with this prefix are compared.
const PARTS: &[(&str, &str)] =
    &[("operator", "keyring-"), ("operator", "autopilot-"), ("operator", "raft-")];

/// Known differences from Nomad, each with its reason.
const ALLOWED: &str = include_str!("conformance.allow.json");

/// Returns the scenario directory, or reports a skip if it is missing.
fn scenario() -> Option<PathBuf> {
    stead_testkit::conformance_path("api")
}

fn text(out: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr))
}

/// Returns the recorded steps in `dir` that are compared.
fn steps(dir: &Path, sections: &[&str], parts: &[(&str, &str)]) -> Vec<PathBuf> {
    let is_compared = |path: &PathBuf| {
        let step: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
        let (section, name) = (step["section"].as_str(), step["step"].as_str());
        let (section, name) = (section.unwrap_or_default(), name.unwrap_or_default());
        let is_part = |(of, begin): &(&str, &str)| *of == section && name.starts_with(begin);
        sections.contains(&section) || parts.iter().any(is_part)
    };
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).filter(is_compared).collect()
}

/// Copies the steps to a new directory.
fn copy(steps: &[PathBuf], dir: &Path) {
    fs::create_dir(dir).unwrap();
    for path in steps {
        fs::copy(path, dir.join(path.file_name().unwrap())).unwrap();
    }
}

/// The output of `compare.py --json`.
#[derive(Deserialize)]
struct Comparison {
    totals: Value,
    differences: Vec<Difference>,
}

/// Asserts that the recordings in `old` and `new` differ exactly as `allowed` says. The
/// recordings' own `allow.json` covers the parts that describe the recording host.
fn compare(api: &Path, agent: &Agent, allowed: &str, label: &str) {
    let allowed = AllowList::parse(allowed).unwrap();
    let output = Command::new("python3")
        .arg(api.join("compare.py"))
        .args(["--json", "--errors-only", "--allow"])
        .args([api.join("allow.json"), agent.dir().join("old"), agent.dir().join("new")])
        .output()
        .unwrap();
    // compare.py exits with 1 whenever there is a difference, so only its output shows a failure.
    let Comparison { totals, differences } = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("compare.py failed: {error}\n{}", text(&output)));
    println!("{label}: {} steps, {} differences", totals["steps"], differences.len());
    let violations = allowed.violations(&differences);
    assert!(violations.is_empty(), "{label}:\n{}", violations.join("\n"));
}

#[test]
fn allow_lists_are_valid() {
    for list in [ALLOWED, ACL_ALLOWED, CLI.allowed, ACL_CLI.allowed] {
        AllowList::parse(list).unwrap();
    }
}

/// Client configuration under which Nomad was recorded.
const AS_RECORDED: &str = r#"
client {
  network_interface = "lo"
  cgroup_parent     = "stead.slice"

  # The first depends on the host, and the recording does not have the second.
  options { "driver.denylist" = "java,containerd-driver" }
}
"#;

#[test]
fn api_matches_nomad() {
    if !require_root() {
        return;
    }
    let Some(api) = scenario() else { return };
    let agent = Agent::with(STEAD, AS_RECORDED);
    copy(&steps(&api.join("recorded/plain"), SECTIONS, PARTS), &agent.dir().join("old"));
    let mut drive = Command::new("python3");
    drive.arg(api.join("scenario.py")).args(["--addr", agent.address(), "--out"]);
    drive.arg(agent.dir().join("all"));
    for section in SECTIONS.iter().chain(PARTS.iter().map(|(section, _)| section)) {
        drive.args(["--section", section]);
    }
    let driven = drive.output().unwrap();
    assert!(driven.status.success(), "{}\n-- agent --\n{}", text(&driven), agent.log());
    copy(&steps(&agent.dir().join("all"), SECTIONS, PARTS), &agent.dir().join("new"));
    compare(&api, &agent, ALLOWED, "API");
}

/// Sections of the ACL scenario, in dependency order.
const ACL_SECTIONS: &[&str] = &[
    "before",
    "bootstrap",
    "policies",
    "roles",
    "tokens",
    "matrix",
    "workload_identity",
    "sign_in",
    "event_rights",
];

const ACL_ALLOWED: &str = include_str!("conformance.acl.allow.json");

#[test]
fn acl_api_matches_nomad() {
    if !require_root() {
        return;
    }
    let Some(api) = scenario() else { return };
    let acl = "acl {\n  enabled = true\n}\nclient {\n  network_interface = \"lo\"\n}\n";
    let agent = Agent::with(STEAD, acl);
    let (old, new) = (agent.dir().join("old"), agent.dir().join("new"));
    copy(&steps(&api.join("recorded/acl"), ACL_SECTIONS, &[]), &old);
    let mut drive = Command::new("python3");
    drive.arg(api.join("scenario.py")).args(["--acl", "--addr", agent.address(), "--out"]);
    drive.arg(new);
    for section in ACL_SECTIONS {
        drive.args(["--section", section]);
    }
    let driven = drive.output().unwrap();
    assert!(driven.status.success(), "{}\n-- agent --\n{}", text(&driven), agent.log());
    compare(&api, &agent, ACL_ALLOWED, "API with ACLs");
}

/// CLI sections that are compared. The others cover unimplemented features.
const CLI_SECTIONS: &[&str] = &[
    "basics",
    "jobs",
    "monitored",
    "other_jobs",
    "allocs",
    "deployments",
    "services",
    "variables",
    "namespaces",
    "operator",
    "volumes",
    "nodes",
];

/// Prefixes of unimplemented and Nomad Enterprise commands. `acl` has its own recording.
const UNIMPLEMENTED: &[&str] = &[
    "acl",
    "alloc pause",
    "license",
    "node identity",
    "operator api -dryrun",
    "operator utilization",
    "quota",
    "recommendation",
    "sentinel",
];

/// A recording of Nomad's CLI.
struct CliRecording {
    /// Directory below the scenario.
    dir: &'static str,
    /// Prefixes of the commands that are not compared.
    unimplemented: &'static [&'static str],
    /// Number of commands that are compared.
    commands: usize,
    allowed: &'static str,
}

const CLI: CliRecording = CliRecording {
    dir: "cli/plain",
    unimplemented: UNIMPLEMENTED,
    commands: 347,
    allowed: include_str!("conformance.cli.allow.json"),
};

const ACL_CLI: CliRecording = CliRecording {
    dir: "cli/acl",
    unimplemented: &["node intro"],
    commands: 56,
    allowed: include_str!("conformance.cli.acl.allow.json"),
};

/// Removes the unimplemented commands from a recording, and returns the names of the rest.
fn remove_unimplemented(dir: &Path, prefixes: &[&str]) -> BTreeSet<String> {
    let mut kept = BTreeSet::new();
    let files: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|f| f.unwrap().path()).collect();
    for args in files.iter().filter(|path| path.extension().is_some_and(|e| e == "args")) {
        let text = fs::read_to_string(args).unwrap();
        let command = text.split_once("nomad ").map_or("", |(_, rest)| rest.trim_end());
        let is = |words: &&&str| {
            command
                .strip_prefix(**words)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        };
        if prefixes.iter().find(is).is_some() {
            for end in ["args", "stdout", "stderr", "rc"] {
                fs::remove_file(args.with_extension(end)).unwrap();
            }
        } else {
            let name = args.file_stem().unwrap().to_str().unwrap();
            kept.insert(name.split_once('-').unwrap().1.to_owned());
        }
    }
    kept
}

#[test]
fn cli_matches_nomad() {
    if !require_root() {
        return;
    }
    let Some(api) = scenario() else { return };
    let agent = Agent::with(STEAD, AS_RECORDED);
    let new = agent.dir().join("new");
    let mut drive = Command::new("python3");
    drive.arg(api.join("cli.py")).args(["--bin", STEAD]);
    drive.args(["--addr", agent.address(), "--out"]).arg(&new);
    for section in CLI_SECTIONS {
        drive.args(["--section", section]);
    }
    let driven = drive.output().unwrap();
    assert!(driven.status.success(), "{}\n-- agent --\n{}", text(&driven), agent.log());
    compare_commands(&api, &agent, &CLI, &text(&driven));
}

#[test]
fn acl_cli_matches_nomad() {
    if !require_root() {
        return;
    }
    let Some(api) = scenario() else { return };
    let agent = Agent::with(STEAD, "acl {\n  enabled = true\n}\n");
    let mut drive = Command::new("python3");
    drive.arg(api.join("cli.py")).args(["--acl", "--bin", STEAD]);
    drive.args(["--addr", agent.address(), "--out"]).arg(agent.dir().join("new"));
    let driven = drive.output().unwrap();
    assert!(driven.status.success(), "{}\n-- agent --\n{}", text(&driven), agent.log());
    compare_commands(&api, &agent, &ACL_CLI, &text(&driven));
}

/// Compares the output of each implemented command with Nomad's.
fn compare_commands(api: &Path, agent: &Agent, recording: &CliRecording, driven: &str) {
    let (old, new) = (agent.dir().join("old"), agent.dir().join("new"));
    let kept = remove_unimplemented(&new, recording.unimplemented);
    assert_eq!(kept.len(), recording.commands, "{driven}");

    fs::create_dir(&old).unwrap();
    for entry in fs::read_dir(api.join(recording.dir)).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap().split_once('-').unwrap().1;
        if kept.contains(name) {
            // Adjust for the program name.
            let text = fs::read_to_string(&path).unwrap().replace("nomad ", "stead ");
            fs::write(old.join(path.file_name().unwrap()), text).unwrap();
        }
    }
    compare(api, agent, recording.allowed, recording.dir);
}
