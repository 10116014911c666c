//! Canaries of groups that write data, on a new and on an upgraded installation.

use std::fs;

use serde_json::json;
use stead_testkit::lab::{Agent, busybox_archive, job, task};
use stead_testkit::require_root;

use crate::STEAD;

const FORBIDS: &str = "meta {\nstead_update_overlap = false\n}";
const ALLOWS: &str = "meta {\nstead_update_overlap = true\n}";

/// Writes the file of a job with a named volume.
fn file(agent: &Agent, id: &str, meta: &str, canary: u8, version: u8) -> String {
    let mount = format!("mount {{\ntype = \"volume\"\nsource = {id:?}\ntarget = \"/data\"\n}}");
    let task = task("t", "docker", &mount, "", &format!("exec /bin/busybox sleep 99{version}"));
    let update = format!(
        "update {{\ncanary = {canary}\nauto_promote = {}\nmin_healthy_time = \"1ms\"\n}}",
        canary > 0
    );
    agent.job("job.hcl", &job(id, "service", &format!("{meta}\n{update}\n{task}")))
}

/// Waits until a canary is blocked by the allocation of `version`, which still runs alone.
fn await_blocked(agent: &Agent, version: u8) {
    let reason = format!("a canary cannot write volume `db` beside version {version}");
    agent.watch("/v1/job/db/evaluations", &reason, |it| {
        it.to_string().contains(&reason).then_some(())
    });
    let wanted = agent.allocs("db").into_iter().filter(|it| it["DesiredStatus"] == "run");
    assert_eq!(wanted.map(|mut it| it["JobVersion"].take()).collect::<Vec<_>>(), [version]);
}

#[test]
fn a_canary_writes_the_old_versions_volume_only_with_consent() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    agent.load_image(&busybox_archive(&json!({})));
    agent.fails(&["job", "run", &file(&agent, "db", FORBIDS, 1, 0)], "set `canary = 0`");
    agent.fails(&["job", "run", &file(&agent, "web", "", 1, 0)], "stead_update_overlap");
    for version in [0, 1] {
        agent.ok(&["job", "run", &file(&agent, "web", ALLOWS, 1, version)]);
    }

    agent.kill();
    let marker = agent.dir().join("data/safe-defaults");
    let text = fs::read_to_string(&marker).unwrap();
    fs::write(marker, text.split_inclusive('\n').take(2).collect::<String>()).unwrap();
    agent.launch();
    let warned = agent.cli(&["job", "run", &file(&agent, "web", "", 1, 2)]);
    let text = String::from_utf8([warned.stdout, warned.stderr].concat()).unwrap();
    assert!(warned.status.success() && text.contains("can corrupt the data"), "{text}");

    agent.ok(&["job", "run", &file(&agent, "db", FORBIDS, 1, 0)]);
    agent.ok(&["job", "run", "-detach", &file(&agent, "db", FORBIDS, 1, 1)]);
    await_blocked(&agent, 0);
    agent.ok(&["job", "run", &file(&agent, "db", FORBIDS, 0, 2)]);
    agent.ok(&["job", "revert", "-detach", "db", "0"]);
    await_blocked(&agent, 2);
}
