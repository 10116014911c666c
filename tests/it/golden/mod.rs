//! Golden tests of job parsing, planning and CLI output. They need neither root nor any data from
//! outside the repository.
//!
//! Each file in `transcripts/` is a shell session in the directory `jobs/`:
//!
//! - `$ stead …` runs a command. Arguments are split at spaces, without quoting. A trailing
//!   `> /dev/null` discards the output, and the command must then succeed.
//! - `# …` directly above a command is a comment.
//! - All other lines are the expected stdout, then stderr with `! ` before each line, then
//!   `[exit N]` unless the status is 0. IDs, times and Raft indexes are masked.
//!
//! To add a case, append its command and run `STEAD_UPDATE_GOLDEN=1 cargo test --test it golden`.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use regex::Regex;
use stead_testkit::lab::Agent;

use crate::STEAD;

/// Fixed node resources, so that plans do not depend on the host.
const NODE: &str = r#"
client {
  cpu_total_compute = 2000
  memory_total_mb   = 1024
  disk_free_mb      = 10000
  meta {
    rack = "r1"
  }
}
"#;

/// Values that differ between runs, and their replacements.
const MASKS: &[(&str, &str)] = &[
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<uuid>"),
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)", "<time>"),
    (r"(Modify Index: |-check-index |Check Index += )[1-9]\d*", "${1}<index>"),
];

fn golden_dir() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/it/golden")
}

fn stead(address: &str, arguments: &str) -> Output {
    Command::new(STEAD)
        .args(arguments.split_whitespace())
        .env_clear()
        .env("STEAD_ADDR", address)
        .env("TZ", "UTC")
        .current_dir(golden_dir().join("jobs"))
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

/// Runs one command of a transcript and returns the lines that follow it.
fn run(address: &str, command: &str) -> String {
    if let Some(arguments) = command.strip_suffix(" > /dev/null") {
        let output = stead(address, arguments);
        assert!(output.status.success(), "stead {arguments}: {output:?}");
        return String::new();
    }
    let output = stead(address, command);
    let mut text = String::new();
    for (prefix, stream) in [("", &output.stdout), ("! ", &output.stderr)] {
        for line in String::from_utf8_lossy(stream).lines() {
            writeln!(text, "{}", format!("{prefix}{line}").trim_end()).unwrap();
        }
    }
    if !output.status.success() {
        writeln!(text, "[exit {}]", output.status.code().unwrap()).unwrap();
    }
    MASKS.iter().fold(text, |text, (pattern, mask)| {
        Regex::new(pattern).unwrap().replace_all(&text, *mask).into_owned()
    })
}

/// Replays a transcript against the agent at `address` and compares the result with the file.
fn check(name: &str, address: &str) {
    let path = golden_dir().join("transcripts").join(name);
    let (mut actual, mut comments) = (String::new(), String::new());
    for line in std::fs::read_to_string(&path).unwrap().lines() {
        if let Some(command) = line.strip_prefix("$ stead ") {
            let comments = std::mem::take(&mut comments);
            write!(actual, "{comments}{line}\n{}", run(address, command)).unwrap();
        } else if line.starts_with("# ") {
            writeln!(comments, "{line}").unwrap();
        } else {
            comments.clear();
        }
    }
    assert!(!actual.is_empty(), "{name} has no commands");
    stead_testkit::assert_golden(&path, &actual);
}

/// Replays a transcript with an agent address at which nothing listens.
fn check_without_agent(name: &str) {
    let dir = tempfile::tempdir().unwrap();
    check(name, &format!("unix://{}", dir.path().join("absent.sock").display()));
}

fn check_with_agent(name: &str) {
    let agent = Agent::with(STEAD, NODE);
    check(name, agent.address());
}

#[test]
fn job_files_parse_to_the_expected_json() {
    check_without_agent("parse.txt");
}

#[test]
fn expressions_evaluate_to_the_expected_values() {
    check_without_agent("expressions.txt");
}

#[test]
fn invalid_job_files_give_the_expected_diagnostics() {
    check_without_agent("diagnostics.txt");
}

#[test]
fn job_plan_prints_the_expected_diffs() {
    check_with_agent("plan.txt");
}

#[test]
fn job_commands_print_the_expected_output() {
    check_with_agent("jobs.txt");
}

#[test]
fn administration_commands_print_the_expected_output() {
    check_with_agent("admin.txt");
}
