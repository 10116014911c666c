//! Variables through the CLI, and checks that their values never leak in plaintext.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use stead_testkit::lab::Agent;
use stead_testkit::require_root;

use crate::STEAD;

const SECRET: &str = "plain-text-of-an-item-7f3a";

/// Collects the files under `dir` on the same filesystem. Mounts below it are in memory and are
/// skipped.
fn files(dir: &Path, found: &mut Vec<PathBuf>) {
    let device = |path: &Path| std::fs::symlink_metadata(path).map_or(0, |file| file.dev());
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        // A concurrent process may have removed the entry.
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() && device(&entry.path()) == device(dir) {
            files(&entry.path(), found);
        } else if kind.is_file() {
            found.push(entry.path());
        }
    }
}

/// Returns the agent's files, process command lines and environments that contain `secret`, plain
/// or in base64. The secret must have at least 20 bytes.
pub(super) fn find_secret(agent: &Agent, secret: &str) -> Vec<String> {
    // The base64 encoding depends on the offset modulo three, so search for all three alignments.
    let base64 = |from: usize| STANDARD.encode(&secret[from..from + 18]).into_bytes();
    let needles = [secret.as_bytes().to_vec(), base64(0), base64(1), base64(2)];
    let mut paths = Vec::new();
    files(agent.dir(), &mut paths);
    assert!(paths.iter().any(|path| path.ends_with("raft.db")), "{paths:?}");
    for entry in std::fs::read_dir("/proc").unwrap().flatten() {
        paths.extend(["cmdline", "environ"].map(|name| entry.path().join(name)));
    }
    let has = |path: &PathBuf| {
        let bytes = std::fs::read(path).unwrap_or_default();
        needles.iter().any(|needle| bytes.windows(needle.len()).any(|part| part == needle))
    };
    paths.iter().filter(|path| has(path)).map(|path| path.display().to_string()).collect()
}

/// Runs `stead` with `input` on stdin.
fn run_with_stdin(agent: &Agent, args: &[&str], input: &str) -> String {
    let mut child = Command::new(STEAD)
        .args(args)
        .env("STEAD_ADDR", agent.address())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    std::io::Write::write_all(&mut child.stdin.take().unwrap(), input.as_bytes()).unwrap();
    let out = child.wait_with_output().unwrap();
    assert!(out.status.success(), "{out:?}");
    String::from_utf8(out.stdout).unwrap()
}

#[test]
fn variable_values_never_appear_in_plaintext() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    run_with_stdin(&agent, &["var", "put", "nomad/jobs/db", "password=-"], SECRET);
    let spec = format!("path = \"other\"\nitems {{\n  password = \"{SECRET}\"\n}}\n");
    run_with_stdin(&agent, &["var", "put", "-in", "hcl", "-out", "none", "-"], &spec);
    let read = |agent: &Agent| agent.ok(&["var", "get", "-item", "password", "nomad/jobs/db"]);
    assert_eq!(read(&agent), SECRET);
    let rotated = agent.ok(&["operator", "root", "keyring", "rotate", "-full", "-now"]);
    assert!(rotated.contains("active"), "{rotated}");
    assert_eq!(find_secret(&agent, SECRET), Vec::<String>::new());

    agent.kill();
    agent.launch();
    assert_eq!(read(&agent), SECRET);
    assert_eq!(agent.ok(&["var", "get", "-item", "password", "other"]), SECRET);
    assert_eq!(find_secret(&agent, SECRET), Vec::<String>::new());
    for path in ["nomad/jobs/db", "other"] {
        agent.ok(&["var", "purge", path]);
    }
}

#[test]
fn var_lock_is_mutually_exclusive() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let stead = STEAD;
    let locked = format!("{stead} var lock -early-return locks/a true; echo $?; exit 7");
    let out = agent.cli(&["var", "lock", "-ttl", "10s", "locks/a", &locked]);
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert_eq!((out.status.code(), out.stdout.as_slice()), (Some(7), &b"1\n"[..]), "{stderr}");
    assert!(stderr.contains("held by another"), "{stderr}");
    let waits = format!("{stead} var lock locks/a echo second & echo first");
    assert_eq!(agent.ok(&["var", "lock", "locks/a", &waits]), "first\nsecond\n");
}

#[test]
fn job_init_reads_templates_from_variables() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    agent.ok(&["var", "put", "nomad/job-templates/web", "template=job \"web\" {}"]);
    assert_eq!(agent.ok(&["job", "init", "-list-templates"]), "web\n");
    agent.ok(&["job", "init", "-template", "web", "web.hcl"]);
    let written = std::fs::read_to_string(agent.dir().join("web.hcl")).unwrap();
    assert_eq!(written, "job \"web\" {}");
    let refused = agent.cli(&["job", "init", "-template", "db", "db.hcl"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("job template `db`"));
    assert!(!refused.status.success() && !agent.dir().join("db.hcl").exists());
}
