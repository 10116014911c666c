//! Agents whose clocks are hours wrong. A preloaded library shifts the time that an agent and its
//! children read; the clock of the machine is never set.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::Value;
use stead_sys::clock;
use stead_testkit::lab::{Agent, Lan, client_of, eventually, succeed, task};
use stead_testkit::require_program;

use super::alerts::{URL, await_alert, receiver_on};
use super::resize::{JOINS, leader};
use crate::STEAD;

const SERVER: &str = "server {\nenabled = true\nmin_heartbeat_ttl = \"500ms\"\n}";
/// Shims have no environment, so the library is preloaded through a private view of `/etc`.
const WRAPPER: &str = r#"#!/bin/sh
[ "$1" = agent ] || exec STEAD "$@"
exec unshare --mount sh -c 'mount -t overlay -o lowerdir=DIR/etc:/etc none /etc && exec STEAD "$@"' sh "$@"
"#;

fn lan() -> Option<Lan> {
    Lan::new(STEAD).filter(|_| require_program("cc") && crate::require_dynamic_binary())
}

/// Starts an agent whose clock is `hours` ahead.
fn start(lan: &Lan, role: &str, config: &str, hours: i64) -> Agent {
    let mut agent = lan.agent(role, config);
    let dir = agent.dir().display().to_string();
    let (source, library) =
        (agent.job("shift.c", include_str!("shift.c")), format!("{dir}/shift.so"));
    let file = format!("-DSHIFT_FILE=\"{dir}/shift\"");
    succeed(Command::new("cc").args(["-shared", "-fPIC", &file, "-o", &library, &source]));
    fs::create_dir(agent.dir().join("etc")).unwrap();
    agent.job("etc/ld.so.preload", &library);
    agent.program =
        agent.job("stead", &WRAPPER.replace("DIR", &dir).replace("STEAD", STEAD)).into();
    fs::set_permissions(&agent.program, fs::Permissions::from_mode(0o755)).unwrap();
    set_clock(&agent, hours);
    agent.spawn();
    agent
}

fn set_clock(agent: &Agent, hours: i64) {
    let file = agent.job("shift.new", &(hours * 3600).to_string());
    fs::rename(file, agent.dir().join("shift")).unwrap();
}

fn start_client(lan: &Lan, server: &Agent, hours: i64) -> Agent {
    let client = start(lan, "client", &client_of(&server.ip), hours);
    server.wait_for_leader();
    server.wait_for_nodes("ready", 1);
    client
}

fn submit(server: &Agent, name: &str, top: &str, group: &str, script: &str) {
    let task = task("t", "raw_exec", "", "", script);
    let text = format!(
        "job {name:?} {{\ntype = \"batch\"\n{top}\ngroup \"g\" {{\n{group}\n{task}}}\n}}\n"
    );
    server.ok(&["job", "run", "-detach", &server.job("job.hcl", &text)]);
}

fn count(server: &Agent, path: &str) -> usize {
    server.api(path).as_array().unwrap().len()
}

#[track_caller]
fn await_more(server: &Agent, path: &str, more: usize) {
    let goal = count(server, path) + more;
    eventually(&format!("{path} has {goal} entries"), || {
        (count(server, path) >= goal).then_some(())
    });
}

fn acquire(server: &Agent) -> bool {
    let body =
        server.job("lock.json", r#"{"Items":{"a":"b"},"Lock":{"TTL":"15s","LockDelay":"1s"}}"#);
    let mut command = server.command(&["operator", "api", "-X", "PUT", "/v1/var/l?lock-acquire"]);
    command.stdin(fs::File::open(body).unwrap());
    let output = server.on(|| command.output().unwrap());
    let reply: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    reply["Lock"]["ID"].as_str().is_some_and(|id| !id.is_empty())
}

#[test]
fn periodic_jobs_and_backups_continue_after_each_jump() {
    let Some(lan) = lan() else { return };
    let server = start(&lan, "server", SERVER, 5);
    let _client = start_client(&lan, &server, 0);
    submit(&server, "tick", "periodic {\ncrons = [\"*/3 * * * * * *\"]\n}", "", "true");
    let repository = server.dir().join("repository").display().to_string();
    server.ok(&["backup", "init", "-schedule", "* * * * *", &repository]);
    for hours in [0, 5, -5] {
        set_clock(&server, hours);
        await_more(&server, "/v1/jobs?prefix=tick/", 3);
    }
    let list =
        || serde_json::from_str::<Vec<Value>>(&server.ok(&["backup", "list", "-json"])).unwrap();
    let id = eventually("a backup has run by the new time", || {
        let run = server.api("/v1/backup/operation");
        let is_new = run["Started"].as_i64()? < clock::unix_nanos() / 1_000_000_000 - 4 * 3600;
        (is_new && run["Kind"] == "backup" && run["Finished"] != 0).then(|| run["ID"].clone())
    });
    assert_eq!(list()[0]["ID"], id, "the latest backup is the one that ran last");
}

#[test]
fn a_reschedule_delay_keeps_its_length_with_any_clocks() {
    let Some(lan) = lan() else { return };
    let server = start(&lan, "server", SERVER, 0);
    let client = start_client(&lan, &server, 5);
    let policy = "restart {\nattempts = 0\n}\nreschedule {\nunlimited = true\nattempts = 0\n\
                  delay = \"8s\"\ndelay_function = \"constant\"\n}";
    submit(&server, "fails", "", policy, "false");
    for (round, (agent, hours)) in
        [(&client, -5), (&server, -9), (&server, 9)].into_iter().enumerate()
    {
        eventually("the replacement is scheduled", || {
            let allocs = server.allocs("fails");
            let waits =
                |it: &&Value| it["FollowupEvalID"].as_str().is_some_and(|id| !id.is_empty());
            (allocs.iter().filter(waits).count() > round).then_some(())
        });
        let failed = clock::monotonic();
        set_clock(agent, hours);
        await_more(&server, "/v1/job/fails/allocations", 1);
        assert!(failed.elapsed().as_secs() >= 4, "round {round} was early");
    }
}

#[test]
fn drains_and_locks_keep_their_deadlines() {
    let Some(lan) = lan() else { return };
    let server = start(&lan, "server", SERVER, 0);
    let _client = start_client(&lan, &server, 0);
    submit(&server, "long", "", "", "exec /bin/busybox sleep 300");
    let node = server.await_alloc("long", "running")["NodeID"].as_str().unwrap().to_owned();
    let began = clock::monotonic();
    server.ok(&["node", "drain", "-enable", "-yes", "-detach", "-deadline", "15s", &node]);
    assert!(acquire(&server));
    set_clock(&server, 5);
    assert!(!acquire(&server), "the lock is still held");
    set_clock(&server, -5);
    server.await_alloc("long", "complete");
    assert!(began.elapsed().as_secs() >= 15);
    eventually("the lock expires", || acquire(&server).then_some(()));
}

#[test]
fn a_lock_outlasts_a_leader_whose_clock_was_behind() {
    let Some(lan) = lan() else { return };
    let mut server = start(&lan, "server", SERVER, -5);
    server.wait_for_leader();
    assert!(acquire(&server));
    server.kill();
    set_clock(&server, 0);
    server.spawn();
    server.wait_for_leader();
    assert!(!acquire(&server), "the lock is still held");
    eventually("the lock expires", || acquire(&server).then_some(()));
}

#[test]
fn a_disconnected_allocation_is_lost_on_time() {
    let Some(lan) = lan() else { return };
    let server = start(&lan, "server", SERVER, 5);
    let client = start_client(&lan, &server, 0);
    let policy = "disconnect {\nlost_after = \"8s\"\n}";
    submit(&server, "long", "", policy, "exec /bin/busybox sleep 300");
    server.await_alloc("long", "running");
    lan.unplug(&client);
    server.await_alloc("long", "unknown");
    set_clock(&server, 0);
    server.await_alloc("long", "lost");
}

#[test]
fn a_wrong_server_is_named_and_breaks_no_lock_when_it_leads() {
    let Some(lan) = lan() else { return };
    let servers = [SERVER, JOINS, JOINS].map(|config| start(&lan, "server", config, 0));
    let receivers: Vec<_> = servers.iter().map(receiver_on).collect();
    let [first, wrong, _] = &servers;
    first.wait_for_leader();
    first.ok(&["operator", "grow", "-to", "3"]);
    let client = start_client(&lan, first, -3);
    first.ok(&["alert", "add", "webhook", URL]);
    set_clock(wrong, 5);
    await_alert(&receivers, "clock of node server-2", "firing");
    await_alert(&receivers, "clock of node client-4", "firing");
    set_clock(&client, 0);

    assert!(acquire(first));
    let address = format!("{}:4647", wrong.ip);
    eventually("the wrong server leads", || {
        drop(first.cli(&["operator", "raft", "transfer-leadership", "-peer-address", &address]));
        leader(wrong).filter(|leader| *leader == wrong.ip)
    });
    assert!(!acquire(wrong), "the lock is still held");
    // Without a route, the DNS check fails at once.
    first.namespace.sh("ip route del default");
    eventually("doctor names the leader", || {
        let findings = first.try_api("/v1/agent/doctor")?.to_string();
        findings.contains("The clock of server-2 is 5 h 0 min ahead").then_some(())
    });
    set_clock(wrong, 0);
    await_alert(&receivers, "clock of node server-2", "resolved");
    await_alert(&receivers, "clock of node server-2", "notice");
}
