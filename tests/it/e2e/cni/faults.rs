//! Failing plugins, crashes and reboots, none of which may leak an address.

use std::fs;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, umount2};
use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually};

use super::{
    Site, await_page, await_text, bridge_network, node_path, on_site, stop, submit, web_job,
};
use crate::e2e::killed::{killed_at, traces};

const MAPPED: &str = r#"mode = "cni/mapped"
    port "http" {
      static       = 8080
      to           = 80
      host_network = "loopback"
    }"#;

fn define_mapped(site: &Site) {
    let portmap = json!({ "type": "portmap", "capabilities": { "portMappings": true } });
    site.define(bridge_network("mapped", &[portmap]));
}

fn await_release(site: &Site, network: &str) {
    eventually(&format!("{network} has no address, rule or link"), || {
        (site.leases(network).is_empty() && site.residue().is_empty()).then_some(())
    });
}

fn run_in(agent: &Agent, network: &str) {
    submit(agent, &web_job(agent, network, "one", &format!("mode = \"cni/{network}\""), ""));
}

#[test]
fn failing_plugins_give_the_cause_and_block_no_other_allocation() {
    let faults = [
        ("crashes", "kill -KILL $$", "signal: 9"),
        ("rejects", r#"echo '{"code":7,"msg":"no such VLAN"}'; exit 1"#, "ADD: no such VLAN"),
        ("floods", "exec yes", "longer than 1 MiB"),
        ("babbles", "echo hello; exit", "invalid result"),
        ("hangs", "touch $site/hung; sleep 600", "did not finish ADD within 5 s"),
    ];
    on_site(move |site| {
        for (number, (name, script, _)) in faults.iter().enumerate() {
            site.plugin(name, &format!("if [ $CNI_COMMAND = ADD ]; then {script}; fi"));
            let mut network = bridge_network(name, &[json!({ "type": name })]);
            network["plugins"][0]["bridge"] = json!(name);
            network["plugins"][0]["ipam"]["subnet"] = json!(format!("10.90.{number}.0/24"));
            site.define(network);
        }
        site.define(bridge_network("plain", &[]));
        let agent = site.agent("cni_timeout = \"5s\"");
        run_in(&agent, "hangs");
        eventually("the plugin hangs", || site.path("hung").exists().then_some(()));
        run_in(&agent, "plain");
        eventually("the other allocation has an address", || site.leases("plain").pop());
        assert!(!agent.api("/v1/job/hangs/allocations").to_string().contains("did not finish"));
        for (name, _, _) in &faults[..4] {
            run_in(&agent, name);
        }
        agent.alloc_with("plain", "running");
        stop(&agent, "plain");
        for (name, _, cause) in faults {
            await_text(&agent, &format!("/v1/job/{name}/allocations"), cause);
        }
        for (name, _, _) in faults {
            await_release(site, name);
        }
    });
}

#[test]
fn failed_del_is_retried_with_the_journaled_configuration() {
    on_site(|site| {
        // The plugin wraps `bridge`, so that the address is released only once DEL succeeds.
        let script = "if [ $CNI_COMMAND = DEL ] && [ -e $site/broken ]; then echo 'it is busy' >&2; exit 1; fi
                      printf %s \"$input\" | /usr/lib/cni/bridge; exit";
        site.plugin("flaky", script);
        let mut network = bridge_network("flaky", &[]);
        network["plugins"][0]["type"] = json!("flaky");
        site.define(network);
        let mut agent = site.agent("");
        run_in(&agent, "flaky");
        agent.alloc_with("flaky", "running");
        fs::remove_file(site.path("config/flaky.conflist")).unwrap();
        site.write("broken", "", 0o644);
        stop(&agent, "flaky");
        agent.alloc_with("flaky", "complete");
        await_text(
            &agent,
            &node_path(&agent),
            "retrying: plugin `flaky` failed in DEL: it is busy",
        );
        agent.ok(&["system", "gc"]);
        agent.kill();
        agent.launch();
        eventually("the next agent has tried too", || {
            (agent.log().matches("retrying: plugin `flaky`").count() > 1).then_some(())
        });
        assert_eq!(site.leases("flaky").len(), 1);
        fs::remove_file(site.path("broken")).unwrap();
        await_release(site, "flaky");
    });
}

#[test]
fn cni_network_survives_an_agent_kill_at_every_step() {
    on_site(|site| {
        define_mapped(site);
        let mut agent = site.agent("");
        let file = web_job(&agent, "web", "one", MAPPED, "");
        // The agent may be killed before it responds.
        let has = |agent: &Agent, status: &str| agent.find_alloc("web", status).is_some();
        let (mut up, mut down, mut allocs) = (true, true, Vec::new());
        while up || down {
            let step = allocs.len() + 1;
            let run = |agent: &Agent| drop(submit(agent, &file));
            up &= killed_at(&mut agent, step, run, |agent| has(agent, "running"));
            agent.launch();
            await_page(&site.host, "127.0.0.1:8080", "one");
            allocs.push(agent.alloc_with("web", "running"));
            let counts = (agent.allocs("web").len(), site.leases("mapped").len());
            assert_eq!(counts, (1, 1), "step {step}");

            let halt = |agent: &Agent| stop(agent, "web");
            down &= killed_at(&mut agent, step, halt, |agent| has(agent, "complete"));
            agent.launch();
            agent.alloc_with("web", "complete");
            await_release(site, "mapped");
            agent.ok(&["job", "stop", "-purge", "-detach", "web"]);
            agent.ok(&["system", "gc"]);
        }
        assert!(allocs.len() > 5, "too few commits were observed for a meaningful test");
        for alloc in allocs {
            eventually(&format!("nothing is left of {alloc}"), || {
                traces(&agent, &alloc).is_empty().then_some(())
            });
        }
    });
}

fn namespace_of(alloc: &str) -> PathBuf {
    let mounts = fs::read_to_string("/proc/mounts").unwrap();
    let mut places = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    places.find(|place| place.ends_with(&format!("/cni/{alloc}"))).unwrap().into()
}

/// Kills the task, changes its recorded boot ID and clears the runtime directory. The reservations
/// of `host-local` are on disk, so they stay.
fn simulate_reboot(agent: &Agent, alloc: &str) {
    let run = agent.dir().join("data/client/tasks").join(alloc).join("main/run.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&run).unwrap()).unwrap();
    for process in ["shim", "task"] {
        let pid = i32::try_from(record[process]["pid"].as_i64().unwrap()).unwrap();
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::SIGKILL).unwrap();
    }
    record["boot_id"] = "another".into();
    fs::write(&run, record.to_string()).unwrap();
    let namespace = namespace_of(alloc);
    umount2(&namespace, MntFlags::MNT_DETACH).unwrap();
    fs::remove_dir_all(namespace.parent().and_then(Path::parent).unwrap()).unwrap();
}

#[test]
fn reboot_and_lost_journal_leak_no_address() {
    on_site(|site| {
        define_mapped(site);
        let mut agent = site.agent("");
        submit(&agent, &web_job(&agent, "web", "one", MAPPED, ""));
        await_page(&site.host, "127.0.0.1:8080", "one");
        let alloc = agent.alloc_with("web", "running");
        assert_eq!(site.leases("mapped"), ["10.89.0.2"]);

        agent.kill();
        simulate_reboot(&agent, &alloc);
        let path = site.path("config/mapped.conflist");
        let edited = fs::read_to_string(&path).unwrap().replace("10.89.0.", "10.89.1.");
        fs::write(path, edited.replace("cni0", "cni1")).unwrap();
        agent.launch();
        await_page(&site.host, "127.0.0.1:8080", "one");
        assert_eq!(site.leases("mapped"), ["10.89.1.2"]);
        await_text(&agent, &format!("/v1/allocation/{alloc}"), "10.89.1.2");

        agent.kill();
        let namespace = namespace_of(&alloc);
        for name in ["client.db", "client.db-wal", "client.db-shm"] {
            fs::remove_file(agent.dir().join("data/client").join(name)).unwrap();
        }
        agent.launch();
        stop(&agent, "web");
        await_release(site, "mapped");
        eventually("the namespace is removed", || (!namespace.exists()).then_some(()));
    });
}
