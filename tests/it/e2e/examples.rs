//! Runs the unmodified jobs in `examples/`, with one image built from Debian packages in place of
//! their registry images.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use jiff::Timestamp;
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::{prebuilt, require_root};

use super::traffic::{during, get};
use crate::STEAD;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Returns the path of an OCI layout of `tests/it/prebuilt.sh`, whose image has the tag `all`.
pub(crate) fn layout(name: &str) -> PathBuf {
    prebuilt(name).expect("the packages of tests/packages.sh are installed")
}

/// Returns the reference of an image with only busybox.
pub(super) fn busybox() -> String {
    format!("oci:{}:all", layout("busybox-image").display())
}

/// Returns the `image=…` variable for an image that also has Caddy, nginx and Redis.
pub(super) fn image() -> &'static str {
    static IMAGE: LazyLock<String> =
        LazyLock::new(|| format!("image=oci:{}:all", layout("examples-image").display()));
    &IMAGE
}

pub(super) fn example(name: &str) -> String {
    format!("{ROOT}/examples/{name}")
}

/// Redeploys `app` repeatedly behind a reverse proxy, and kills the agent halfway. No request may
/// fail.
fn replace_behind(front: &str, settings: &[&str], port: u16, times: u32) {
    let mut agent = Agent::start(STEAD);
    let app = |agent: &Agent, version: u32| {
        let version = format!("version={version}");
        agent.ok(&["job", "run", "-var", image(), "-var", &version, &example("app.hcl")]);
    };
    app(&agent, 0);
    let port = port.to_string();
    let (image, port_is) = (image(), format!("port={port}"));
    let mut run = vec!["job", "run", "-var", image, "-var", &port_is];
    run.extend(settings);
    let front = example(front);
    run.push(&front);
    agent.ok(&run);
    let address = format!("127.0.0.1:{port}");
    eventually("the proxy responds", || get(&address));
    let mut late = Vec::new();
    let seen = during(&address, || {
        for version in 1..=times {
            if version == times / 2 {
                agent.kill();
                agent.launch();
            }
            app(&agent, version);
            late.push((body(version), healthy_since(&agent)));
            eventually("the new version responds", || {
                get(&address).filter(|b| *b == body(version))
            });
        }
    });
    let (requests, failed) = (seen.requests, &seen.failed);
    println!("{} of {requests} requests to {front} failed", failed.len());
    let late = late.iter().map(|(body, healthy)| seen.first[body].duration_since(*healthy));
    let mut late: Vec<_> = late.map(|late| late.as_millis()).collect();
    late.sort_unstable();
    println!("ms from a new instance becoming healthy to its first response: {late:?}");
    assert!(failed.is_empty(), "of {requests}: {failed:#?}\n{}", agent.log());
}

fn body(version: u32) -> String {
    format!("version {version}\n")
}

/// Returns the time at which the first instance of the newest `app` version became healthy.
fn healthy_since(agent: &Agent) -> Timestamp {
    let allocs = agent.allocs("app");
    let newest = allocs.iter().map(|alloc| alloc["JobVersion"].as_u64()).max();
    let newest = allocs.iter().filter(|alloc| Some(alloc["JobVersion"].as_u64()) == newest);
    let healthy = newest.map(|alloc| alloc["DeploymentStatus"]["Timestamp"].as_str().unwrap());
    healthy.map(|time| time.parse().unwrap()).min().unwrap()
}

/// Returns the number of updates behind Caddy. Each takes about 6 s.
fn caddy_updates() -> u32 {
    std::env::var("STEAD_TEST_CADDY_UPDATES").map_or(4, |count| count.parse().unwrap())
}

#[test]
fn rollout_behind_caddy_drops_no_requests() {
    if require_root() {
        replace_behind("caddy.hcl", &[], 8081, caddy_updates());
    }
}

#[test]
fn rollout_behind_host_mode_caddy_drops_no_requests() {
    if require_root() {
        replace_behind("caddy.hcl", &["-var", "mode=host"], 8083, caddy_updates());
    }
}

#[test]
fn rollout_behind_containerized_nginx_drops_no_requests() {
    if require_root() {
        replace_behind("nginx.hcl", &[], 8082, 5);
    }
}

#[test]
fn job_restart_drops_no_requests() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    agent.ok(&["job", "run", "-var", image(), "-var", "version=0", &example("app.hcl")]);
    agent.ok(&["job", "run", "-var", image(), "-var", "port=8084", &example("nginx.hcl")]);
    let address = "127.0.0.1:8084";
    eventually("the proxy responds", || get(address));
    let seen = during(address, || {
        let stdout = agent.ok(&["job", "restart", "app"]);
        assert_eq!(stdout.matches("Restarting running tasks").count(), 2, "{stdout}");
        let before = agent.allocs("app").len();
        let stdout = agent.ok(&["job", "restart", "-reschedule", "app"]);
        assert_eq!(stdout.matches("Rescheduling allocation").count(), 2, "{stdout}");
        assert_eq!(agent.allocs("app").len(), before + 2);
    });
    assert!(seen.failed.is_empty(), "of {}: {:#?}\n{}", seen.requests, seen.failed, agent.log());
}

/// Returns the upstreams in nginx's rendered configuration.
fn nginx_upstreams(agent: &Agent) -> BTreeSet<String> {
    let alloc = agent.alloc_with("nginx", "running");
    let file = agent.dir().join(format!("data/alloc/{alloc}/nginx/local/nginx.conf"));
    let text = std::fs::read_to_string(&file)
        .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let servers = text.lines().filter_map(|line| line.trim().strip_prefix("server "));
    servers.filter(|rest| *rest != "{").map(str::to_owned).collect()
}

/// Returns the instances in the service catalog.
fn catalog_instances(agent: &Agent) -> BTreeSet<String> {
    let services = agent.api("/v1/service/app");
    let services = services.as_array().unwrap().iter();
    services.map(|s| format!("{}:{};", s["Address"].as_str().unwrap(), s["Port"])).collect()
}

/// Whether a rollout has reached a step, given nginx's upstreams before the rollout and the new
/// version.
type Reached = fn(&Agent, &BTreeSet<String>, u32) -> bool;

#[test]
fn rollout_survives_an_agent_kill_at_every_step() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    let app = |agent: &Agent, version: u32| {
        let version = format!("version={version}");
        let job = example("app.hcl");
        agent.ok(&["job", "run", "-detach", "-var", image(), "-var", &version, &job]);
    };
    // Wait until both instances are healthy, so that nginx always has an upstream.
    agent.ok(&["job", "run", "-var", image(), "-var", "version=0", &example("app.hcl")]);
    let front = example("nginx.hcl");
    agent.ok(&["job", "run", "-detach", "-var", image(), "-var", "port=8085", &front]);
    let address = "127.0.0.1:8085";
    eventually("the proxy responds", || get(address));

    let steps: [(&str, Reached); 6] = [
        ("a new instance runs", |agent, _, version| {
            let is_new = |alloc: &serde_json::Value| alloc["JobVersion"] == version;
            agent.allocs("app").iter().any(|a| is_new(a) && a["ClientStatus"] == "running")
        }),
        ("the new instance is in the catalog", |agent, before, _| {
            !catalog_instances(agent).is_subset(before)
        }),
        ("the new instance is in nginx.conf", |agent, before, _| {
            !nginx_upstreams(agent).is_subset(before)
        }),
        ("the new instance serves requests", |_, _, version| {
            get("127.0.0.1:8085") == Some(body(version))
        }),
        ("an old instance is removed from nginx.conf", |agent, before, _| {
            !nginx_upstreams(agent).is_superset(before)
        }),
        ("an old instance has stopped", |agent, _, version| {
            let is_last = |alloc: &serde_json::Value| alloc["JobVersion"] == version - 1;
            agent.allocs("app").iter().any(|a| is_last(a) && a["ClientStatus"] == "complete")
        }),
    ];
    let seen = during(address, || {
        for ((name, reached), version) in steps.iter().zip(1..) {
            let before = nginx_upstreams(&agent);
            app(&agent, version);
            eventually(name, || reached(&agent, &before, version).then_some(()));
            println!("{} killed when {name}", Timestamp::now());
            agent.kill();
            agent.launch();
            eventually("all instances are replaced", || {
                let allocs = agent.allocs("app");
                let mut run = allocs.iter().filter(|alloc| alloc["ClientStatus"] == "running");
                let all_new = run.clone().count() == 2 && run.all(|a| a["JobVersion"] == version);
                // Compare with the catalog rather than with `before`, because a new instance may
                // reuse an old port.
                (all_new && nginx_upstreams(&agent) == catalog_instances(&agent)).then_some(())
            });
        }
    });
    println!("{} of {} requests failed", seen.failed.len(), seen.requests);
    assert!(seen.failed.is_empty(), "{:#?}", &seen.failed[..seen.failed.len().min(10)]);
}

const PASSWORD: &str = "never-seen-again-51f3";

#[test]
fn redis_waits_for_its_password_and_does_not_leak_it() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    agent.ok(&["job", "run", "-detach", "-var", image(), &example("redis.hcl")]);
    eventually("the status names the missing variable", || {
        let status =
            agent.ok(&["alloc", "status", "-verbose", &agent.alloc_with("redis", "pending")]);
        status.contains("nomad/jobs/redis").then_some(())
    });
    agent.ok(&["var", "put", "nomad/jobs/redis", &format!("password={PASSWORD}")]);
    let alloc = agent.alloc_with("redis", "running");
    let ping = |password: &str| {
        let asked = Command::new("redis-cli")
            .args(["-p", "6380", "ping"])
            .env("REDISCLI_AUTH", password)
            .output()
            .unwrap();
        String::from_utf8(asked.stdout).unwrap()
    };
    eventually("redis responds", || (ping(PASSWORD) == "PONG\n").then_some(()));
    assert!(ping("wrong").contains("NOAUTH"));

    let seen = [
        agent.log(),
        agent.ok(&["alloc", "status", "-json", &alloc]),
        agent.ok(&["job", "inspect", "redis"]),
        agent.ok(&["operator", "api", "/v1/vars"]),
        agent.ok(&["alloc", "logs", &alloc]),
        String::from_utf8_lossy(&Command::new("ps").arg("axeww").output().unwrap().stdout).into(),
    ];
    assert!(seen.iter().all(|text| !text.contains(PASSWORD)));
    // The password is not on disk either: the secrets directory is a separate tmpfs.
    let found = Command::new("grep")
        .args(["-r", "-l", "-a", "--devices=skip", PASSWORD])
        .args(on_disk(&agent.dir().join("data")))
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
}

/// Returns the files under `dir`, without crossing into other filesystems.
fn on_disk(dir: &Path) -> Vec<PathBuf> {
    let found = Command::new("find").arg(dir).args(["-xdev", "-type", "f"]).output().unwrap();
    let files: Vec<PathBuf> =
        String::from_utf8(found.stdout).unwrap().lines().map(PathBuf::from).collect();
    assert!(files.iter().any(|file| file.ends_with("state.db")), "{files:?}");
    files
}

#[test]
fn the_last_line_of_a_leader_is_shipped() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    agent.ok(&["job", "run", "-var", &format!("image={}", busybox()), &example("log-shipper.hcl")]);
    let alloc = agent.alloc_with("log-shipper", "complete");
    let shipped = agent.ok(&["alloc", "fs", &alloc, "alloc/data/shipped"]);
    assert_eq!(shipped, "line 1\nline 2\nline 3\nthe last line\n");
}
