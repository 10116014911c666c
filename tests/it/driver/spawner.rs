//! The position-independent binary, and the process from which shims are forked.

use std::fs;
use std::path::PathBuf;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use stead_driver::TaskHandle;

use super::raw_exec::shim_pid;
use super::support::{Fixture, is_running, may_run, until, within};
use crate::STEAD;

fn read(pid: i32, file: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

fn field(text: &str, name: &str) -> u32 {
    text.split_once(name).unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
}

/// Starts a task that prints one line, and returns it with the PID of its shim.
async fn start(fixture: &Fixture, name: &str) -> (TaskHandle, i32) {
    let mut context = fixture.context();
    name.clone_into(&mut context.task);
    context.dirs.state = fixture.path("state").join(name);
    let config = json!({"command": "/bin/sh", "args": ["-c", "echo up; exec sleep 1000"]});
    let task = fixture.start("raw_exec", config, context).await;
    let shim = shim_pid(&task.stored());
    (task, shim)
}

/// Finds the spawner by its auxiliary vector, whose random addresses only its forks share.
fn spawner_of(shim: i32) -> i32 {
    let auxv = |pid: i32| fs::read(format!("/proc/{pid}/auxv")).ok();
    let entries = fs::read_dir("/proc").unwrap().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let found: Vec<i32> = pids
        .filter(|pid| read(*pid, "comm") == "stead-spawner\n" && auxv(*pid) == auxv(shim))
        .collect();
    assert_eq!(found.len(), 1, "{found:?}");
    found[0]
}

fn descriptors(pid: i32) -> Vec<PathBuf> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    entries.filter_map(|entry| fs::read_link(entry.path()).ok()).collect()
}

#[test]
fn the_binary_has_full_relro() {
    let headers = crate::elf_headers();
    assert!(headers.contains("GNU_RELRO") && headers.contains("BIND_NOW"), "{headers}");
}

#[test]
fn the_binary_is_position_independent() {
    let mut header = [0; 18];
    std::io::Read::read_exact(&mut fs::File::open(STEAD).unwrap(), &mut header).unwrap();
    assert_eq!(u16::from_ne_bytes([header[16], header[17]]), libc::ET_DYN);
}

#[tokio::test]
async fn shims_share_relocated_pages_and_no_descriptors() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("forked");
    let ((first, first_shim), (task, shim)) =
        tokio::join!(start(&fixture, "first-task"), start(&fixture, "web"));
    let spawner = spawner_of(shim);
    assert_eq!(spawner_of(first_shim), spawner);

    // Only relocation gives a read-only mapping anonymous pages.
    let smaps = read(shim, "smaps");
    let relocated = smaps.split(" r--p ").skip(1).max_by_key(|map| field(map, "Anonymous:"));
    let relocated = relocated.unwrap();
    assert!(field(relocated, "Anonymous:") > 512, "{relocated}");
    assert_eq!(field(relocated, "Private_Dirty:"), 0, "{relocated}");

    let expected = format!("stead-shim\0__shim\0run\0{}", task.stored().state.display());
    assert_eq!(read(shim, "cmdline").trim_end_matches('\0'), expected);
    assert_eq!(read(shim, "comm"), "stead-shim\n");
    let status = read(shim, "status");
    assert_eq!(field(&status, "PPid:"), std::process::id());
    assert_eq!(field(&status, "NSsid:"), field(&status, "NSpid:"));
    let open = format!("{:?}", descriptors(shim));
    assert!(!open.contains("socket:") && !open.contains("first-task"), "{open}");
    until("the spawner to close its copies", || descriptors(spawner).len() == 3).await;

    for task in [first, task] {
        within(task.destroy()).await.unwrap();
    }
    fixture.assert_nothing_is_left();
    drop(fixture);
    until("the spawner to exit", || !is_running(spawner)).await;
}

#[tokio::test]
async fn a_killed_spawner_loses_no_task_and_no_request() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("respawn");
    let (first, first_shim) = start(&fixture, "first").await;
    let spawner = spawner_of(first_shim);
    kill(Pid::from_raw(spawner), Signal::SIGKILL).unwrap();
    until("the spawner to exit", || !is_running(spawner)).await;
    let (second, second_shim) = start(&fixture, "second").await;
    assert_eq!(read(spawner, "stat"), "", "the spawner was not reaped");

    let spawner = spawner_of(second_shim);
    kill(Pid::from_raw(spawner), Signal::SIGSTOP).unwrap();
    until("the spawner to stop", || read(spawner, "stat").contains(") T ")).await;
    let ((third, _), ()) = tokio::join!(start(&fixture, "web"), async {
        until("a queued request", || field(&read(spawner, "fdinfo/0"), "scm_fds:") > 0).await;
        kill(Pid::from_raw(spawner), Signal::SIGKILL).unwrap();
    });
    until("output", || !fixture.log("stdout").is_empty()).await;

    assert!(is_running(first_shim) && is_running(second_shim));
    for task in [first, second, third] {
        task.signal(libc::SIGTERM).unwrap();
        assert_eq!(within(task.wait()).await.signal, libc::SIGTERM);
        within(task.destroy()).await.unwrap();
    }
    assert_eq!(fixture.log("stdout"), "up\n");
    fixture.assert_nothing_is_left();
}
