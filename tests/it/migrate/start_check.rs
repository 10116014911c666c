//! The dry run of `stead job check`, beside the real start of the same jobs.

use serde_json::Value;
use stead_testkit::lab::{Agent, Lan, eventually, job, task, with_agent};

use crate::STEAD;

fn template(text: &str) -> String {
    format!("vault {{}}\ntemplate {{\ndestination = \"local/a\"\ndata = {text:?}\n}}")
}

fn container(config: &str, body: &str) -> String {
    task("t", "docker", config, body, "true")
}

/// Returns the report on a batch job, after asserting that it contains `expected`.
#[track_caller]
fn check(agent: &Agent, name: &str, group: &str, expected: &str) -> String {
    let file = agent.job("job.hcl", &job(name, "batch", group));
    let report = String::from_utf8(agent.as_root(&["job", "check", &file]).stdout).unwrap();
    assert!(
        report.contains(expected) && !report.contains("s3cret"),
        "{expected}\n{group}\n{report}"
    );
    report
}

fn store_secrets(agent: &Agent) {
    agent.ok(&["vault", "kv", "put", "kv/app", "v=s3cret-1"]);
    agent.ok(&["vault", "kv", "put", "kv/app", "v=s3cret-2"]);
    agent.ok(&["var", "put", "nomad/jobs", "v=s3cret-3", "next=app"]);
}

/// Returns groups that do not start, each with a text that the report and the task's events share.
fn failing() -> Vec<(String, &'static str)> {
    let reading = |text| container("", &template(text));
    let block = "secret \"s\" {\nprovider = \"nomad\"\npath = \"nomad/jobs\"\n}\nenv { A = \"${secret.s.gone}\" }";
    let source = "template {\nsource = \"local/in\"\ndestination = \"local/a\"\n}";
    let mount =
        "mount {\ntype = \"bind\"\nsource = \"/gone/${NOMAD_TASK_NAME}\"\ntarget = \"/gone\"\n}";
    let program = |driver| task("t", driver, "", "", "true").replace("/bin/busybox", "/bin/gone");
    vec![
        (reading(r#"{{ secret "kv/data/app?version=1" }}"#), "only the current version"),
        (reading(r#"{{ secret (print "kv/data/" (env "NOMAD_TASK_NAME")) }}"#), "read(kv/data/t)"),
        (reading(r#"{{ if true }}{{ key "gone" }}{{ end }}"#), "no such key"),
        (reading(r#"{{ nomadVar "gone" }}"#), "nomad.var.block(gone"),
        (reading(r#"{{ index (nomadService "gone") 0 }}"#), "nomad.service(gone)"),
        (reading(r#"{{ (nomadVar "nomad/jobs").v.Value | parseInt }}"#), "parseInt"),
        (container("", block), "`gone`"),
        (
            container("ports = [\"p\"]", "") + "network {\nport \"p\" { static = 8124 }\n}",
            "is in use by",
        ),
        (container("", source), "source `local/in`"),
        (container("", "user = \"gone\""), "user `gone` not found"),
        (task("t", "raw_exec", "", "user = \"gone\"", "true"), "user `gone` not found"),
        (container(mount, ""), "/gone"),
        (container("devices = [{ host_path = \"/dev/${NOMAD_TASK_NAME}\" }]", ""), "/dev/t"),
        (program("docker"), "/bin/gone"),
        (program("exec"), "/bin/gone"),
        (program("raw_exec"), "/bin/gone"),
    ]
}

#[test]
fn the_check_finds_what_stops_the_real_start() {
    with_agent(STEAD, "plugin \"docker\" {\nconfig {\nvolumes { enabled = true }\n}\n}", |lab| {
        store_secrets(&lab.agent);
        let _listener = std::net::TcpListener::bind("0.0.0.0:8124").unwrap();
        for (at, (group, cause)) in failing().iter().enumerate() {
            let name = format!("j{at}");
            let report = check(&lab.agent, &name, group, cause);
            assert!(report.contains("job.hcl): needs setup"), "{report}");
            lab.submit(&name, "batch", group);
        }
        for (at, (_, cause)) in failing().iter().enumerate() {
            eventually(&format!("an event of j{at} contains {cause}"), || {
                Value::from(lab.agent.allocs(&format!("j{at}")))
                    .to_string()
                    .contains(cause)
                    .then_some(())
            });
        }
    });
}

#[test]
fn only_a_fully_checked_job_is_ready() {
    with_agent(STEAD, "", |lab| {
        store_secrets(&lab.agent);
        let reading = |text| container("", &template(text));
        let artifact = "artifact { source = \"http://127.0.0.1:1/a\" }\ntemplate {\nsource = \"local/a\"\ndestination = \"local/b\"\n}";
        for (group, verdict, cause) in [
            (
                reading(r#"{{ (secret "kv/data/app").Data.data.gone }}"#),
                "needs setup",
                "<no value>",
            ),
            (container("", "").replace("= 32", "= 99999999"), "needs setup", "exhausted: memory"),
            (reading(r#"{{ (nomadVar "nomad/jobs").gone }}"#), "not verified", "missing field"),
            (container("sysctl = { \"net.gone\" = 1 }", ""), "not verified", "`sysctl`"),
            (container("", artifact), "not verified", "artifacts were not downloaded"),
            (container("image = \"localhost:1/a:1\"", ""), "not verified", "stead image pull"),
        ] {
            let report = check(&lab.agent, "j", &group, cause);
            assert!(report.contains(&format!("job.hcl): {verdict}")), "{report}");
        }
        assert_eq!(lab.agent.api("/v1/jobs"), serde_json::json!([]));
        let chained =
            reading(r#"{{ secret (printf "kv/data/%s?version=2" (nomadVar "nomad/jobs").next) }}"#);
        let script =
            "template {\ndestination = \"local/run\"\nperms = \"755\"\ndata = \"#!/bin/sh\\n\"\n}";
        let script = task("t", "exec", "", script, "").replace("/bin/busybox", "local/run");
        for (name, group) in [("chained", chained), ("script", script)] {
            check(&lab.agent, name, &group, "runs as it is");
            lab.batch(name, &group).unwrap();
            check(&lab.agent, name, &group, "runs as it is");
        }
    });
}

#[test]
fn the_report_hides_interpolated_secrets() {
    with_agent(STEAD, "", |lab| {
        store_secrets(&lab.agent);
        let data = r#"A={{ (nomadVar "nomad/jobs").v }}"#;
        let body =
            format!("template {{\ndestination = \"local/a\"\nenv = true\ndata = {data:?}\n}}");
        let group = container("", &body).replace("/bin/busybox", "/bin/login $${A}");
        check(&lab.agent, "j", &group, "/bin/login <redacted>");
    });
}

#[test]
fn the_check_has_the_permissions_of_the_task() {
    let agent = Agent::with(STEAD, "acl { enabled = true }");
    eventually("the node is ready", || {
        (agent.try_api_as_root("/v1/nodes")?[0]["Status"] == "ready").then_some(())
    });
    assert!(agent.as_root(&["var", "put", "nomad/jobs/own", "v=s3cret"]).status.success());
    let group = task("t", "raw_exec", "", &template(r#"{{ nomadVar "nomad/jobs/own" }}"#), "true");
    check(&agent, "other", &group, "is not authorized to read variable");
    check(&agent, "own", &group, "runs as it is");
    let anonymous = agent.ok(&["job", "check", agent.dir().join("job.hcl").to_str().unwrap()]);
    assert!(anonymous.contains("0 ready"), "{anonymous}");
}

#[test]
fn another_node_does_the_dry_run() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();
    let mut client = lan.client_of(&server);
    let nodes = || server.api("/v1/nodes").as_array().cloned().unwrap_or_default();
    eventually("the client is ready", || {
        nodes().iter().find(|it| it["Name"] == client.name() && it["Status"] == "ready").cloned()
    });
    let group = format!(
        "constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = {:?}\n}}\n{}",
        client.name(),
        task("t", "raw_exec", "", &template(r#"{{ nomadVar "nomad/jobs" }}"#), "true")
    );
    check(&server, "j", &group, "nomad.var.block");
    store_secrets(&server);
    check(&server, "j", &group, "runs as it is");
    client.kill();
    check(&server, "j", &group, "0 ready");
}

#[test]
fn traefiks_tags_get_a_warning_only_without_traefik() {
    with_agent(STEAD, "ingress { enabled = true }", |lab| {
        let service = "service {\nname = \"app\"\ntags = [\"traefik.enable=true\"]\n}";
        let app = lab.agent.job("app.hcl", &job("app", "service", &container("", service)));
        for (name, is_warned) in [("traefik-forward-auth", true), ("traefik", false)] {
            let text = job(name, "service", &task(name, "docker", "", "", "true"));
            let report = lab.agent.ok(&["job", "check", &app, &lab.agent.job("other.hcl", &text)]);
            assert_eq!(report.contains("no job runs Traefik"), is_warned, "{report}");
        }
    });
}
