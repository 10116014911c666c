//! Sleeping apps on their nodes: order, data, crashes of the agent, and direct use.

use std::fs;

use serde_json::{Value, json};
use stead_testkit::lab::{Switch, busybox_archive, eventually, job, task};
use stead_testkit::{require_program, require_root};

use super::cluster::start_cluster;
use super::harness::{Client, app, local_dir};

fn scenario(name: &str) {
    if require_root() && ["busybox", "curl", "jq"].into_iter().all(require_program) {
        let script = format!("tests/it/ingress/sleep/{name}.sh");
        let arguments = ["tests/differential/run.sh", crate::STEAD, &script];
        crate::scripts::run("bash", &arguments);
    }
}

#[test]
fn a_project_keeps_its_order_and_data_through_crashes() {
    scenario("project");
}

#[test]
fn a_job_uses_no_restart_attempt_unless_its_wake_fails() {
    scenario("job");
}

#[test]
fn a_service_with_other_clients_stays_awake() {
    scenario("shared");
}

#[test]
fn a_slow_shutdown_completes_and_a_kill_is_reported() {
    scenario("stop");
}

#[test]
fn a_wake_has_its_retries_and_a_failed_one_is_repeated() {
    scenario("retries");
}

#[test]
fn a_lookup_of_any_name_wakes_an_app() {
    scenario("lookups");
}

fn on(node: &str) -> String {
    format!("constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = {node:?}\n}}\n")
}

/// Returns a job with a web group on node `c`, and on node `b` a slow backend with a secret.
fn spread_job() -> String {
    let secret = "secret \"s\" {\nprovider = \"nomad\"\npath = \"nomad/jobs/app\"\n}\n\
                  env {\nWORD = \"${secret.s.word}\"\n}";
    let script = "cd $NOMAD_TASK_DIR; [ -e starts ] && sleep 1; echo $WORD >>starts; \
                  exec /bin/busybox httpd -f -p 5432";
    let web = on("c") + &app("v1", &["ingress=app.internal"], "");
    let db = on("b") + &task("t", "docker", "", secret, script);
    format!(
        "job \"app\" {{\nmeta {{\nstead_sleep_after = \"3s\"\n}}\n\
         update {{\nmin_healthy_time = \"1s\"\n}}\n\
         group \"web\" {{\n{web}\n}}\ngroup \"db\" {{\n{db}\n}}\n}}\n"
    )
}

#[test]
fn a_job_on_two_nodes_wakes_as_a_whole_without_a_leader() {
    if !require_root() {
        return;
    }
    let (internet, private) = (Switch::with_address("203.0.113"), Switch::with_address("10.0.0"));
    let [mut a, b, c] = start_cluster(&internet, &private, "");
    for host in [&b, &c] {
        host.agent.load_image(&busybox_archive(&json!({})));
    }
    a.cli(&["var", "put", "nomad/jobs/app", "word=x"]);
    fs::write(a.path("app.hcl"), spread_job()).unwrap();
    let output = a.cli(&["job", "run", "-detach", "app.hcl"]);
    assert!(output.contains("Evaluation ID"), "{output}");
    let client = Client { from: internet.namespace, address: "203.0.113.4" };
    client.await_page("https://app.internal", "v1");
    let db = eventually("both groups sleep", || {
        let allocs = a.agent.try_api_as_root("/v1/job/app/allocations")?;
        let sleeps = |alloc: &Value| alloc["TaskStates"]["t"]["Paused"] == "sleeping";
        let allocs = allocs.as_array().filter(|all| all.iter().all(sleeps))?;
        Some(allocs.iter().find(|it| it["TaskGroup"] == "db")?["ID"].as_str()?.to_owned())
    });
    let starts = || fs::read_to_string(local_dir(&b.path("data"), &db).join("starts")).unwrap();
    let before = starts();

    a.agent.terminate();
    assert_eq!(client.curl("https://app.internal"), "v1");
    assert_eq!(starts(), before + "x\n", "the response waits for the backend");
}

#[test]
fn a_lookup_wakes_an_app_on_other_nodes() {
    if !require_root() {
        return;
    }
    let (internet, private) = (Switch::with_address("203.0.113"), Switch::with_address("10.0.0"));
    let [a, b, c] = start_cluster(&internet, &private, "");
    for host in [&a, &b, &c] {
        host.agent.load_image(&busybox_archive(&json!({})));
    }
    a.cli(&["var", "put", "nomad/jobs/app", "word=x"]);
    // The caller is on the node without a server.
    fs::write(a.path("app.hcl"), spread_job().replace("value = \"c\"", "value = \"a\"")).unwrap();
    a.cli(&["job", "run", "-detach", "app.hcl"]);
    let url = eventually("the app sleeps", || {
        let allocs = a.agent.try_api_as_root("/v1/job/app/allocations")?;
        let sleeps = |alloc: &Value| alloc["TaskStates"]["t"]["Paused"] == "sleeping";
        allocs.as_array().filter(|all| all.iter().all(sleeps))?;
        let port = a.agent.try_api_as_root("/v1/service/app")?[0]["Port"].as_u64()?;
        Some(format!("http://app:{port}"))
    });
    let script = format!("echo got $(/bin/busybox wget -qO- {url} 2>&1)");
    let group =
        on("c") + "network {\nmode = \"bridge\"\n}\n" + &task("t", "docker", "", "", &script);
    fs::write(a.path("caller.hcl"), job("caller", "batch", &group)).unwrap();
    a.cli(&["job", "run", "-detach", "caller.hcl"]);
    let output = eventually("the caller has a result", || {
        Some(a.cli(&["alloc", "logs", "-job", "caller"])).filter(|it| it.contains("got"))
    });
    assert!(output.contains("got v1"), "{output}");
}
