//! The places that a project's passwords must not reach.

use std::process::Command;

use serde_json::json;
use stead_testkit::lab::{Agent, eventually, with_agent};

use super::access::user;
use super::api::{FILE, Shop, text};
use crate::STEAD;

/// Every password starts with `tulip`.
const PASSWORDS: &str = r"
services:
  web:
    image: web:1
    command: [/bin/busybox, sh, -c, 'exec /bin/busybox sleep 9999', --requirepass, tulip-arg]
    stop_signal: SIGKILL
    x-stead-backup-dump: test ${PASSWORD} = $$PASSWORD && /bin/busybox seq 500
    environment:
      PASSWORD: ${PASSWORD}
      TZ: Europe/Berlin
      DB: pg://app:tulip-db@wiki.service.consul/app
      ANY: tulip-literal
      URL: pg://${NAME}:tulip-url@db
    configs: [app]
    volumes: [/bin/busybox:/bin/sh:ro]
    post_start: [{command: [/bin/busybox, 'true', --token=tulip-hook]}]
    healthcheck:
      test: [CMD, /bin/busybox, sh, -c, 'echo $$NOMAD_JOB_ID $$PASSWORD $$ANY; /bin/busybox cat /app', -ptulip-check]
      interval: 1s
configs:
  app: {content: 'password = tulip-config'}
";

/// Searches the data directory without its tmpfs mounts, a snapshot and the log.
fn assert_not_stored(agent: &Agent) {
    agent.ok(&["operator", "snapshot", "save", "state.snap"]);
    let script = r#"find data "$0" -xdev -type f -exec grep -l tulip {} +
                    zcat -f state.snap | grep -c tulip"#;
    let mut search = Command::new("sh");
    search.args(["-c", script]).arg(agent.log_path()).current_dir(agent.dir());
    assert_eq!(String::from_utf8_lossy(&search.output().unwrap().stdout), "0\n");
}

#[test]
fn passwords_reach_the_container_but_no_disk_and_no_check_output() {
    with_agent(STEAD, "plugin \"docker\" {\nconfig {\nvolumes { enabled = true }\n}\n}", |lab| {
        let (shop, mut edit) = (Shop::new(&lab.agent), text(PASSWORDS));
        edit["SetValues"] = json!({ "PASSWORD": "tulip-value", "NAME": "app" });
        shop.save(&edit);
        shop.await_output("echo $ANY $URL", "tulip-literal pg://app:tulip-url@db\n");
        shop.await_output("echo $DB", "pg://app:tulip-db@wiki.service.consul/app\n");
        let job = shop.get("job/shop").to_string();
        assert!(job.contains("Europe/Berlin") && job.contains("wiki.service.consul"), "{job}");
        assert!(shop.plan(&json!({})).contains("unchanged service web"));
        let path =
            format!("/v1/client/allocation/{}/checks", lab.agent.alloc_with("shop", "running"));
        let assert_masked = |agent: &Agent| {
            let checks =
                || Some(agent.try_api(&path)?.to_string()).filter(|it| it.contains("\"shop "));
            let checks = eventually("the check has run", checks);
            assert!(checks.contains(r#""shop <redacted> <redacted>\n<redacted>""#), "{checks}");
        };
        assert_masked(&lab.agent);

        // The container keeps its value, which the next agent cannot fetch.
        let mut variable = shop.get(super::api::VARIABLE);
        variable["Items"]["PASSWORD"] = json!("another");
        shop.ok("PUT", super::api::VARIABLE, &variable);
        lab.agent.kill();
        lab.agent.launch();
        assert_masked(&lab.agent);
        let repository = lab.agent.dir().join("repository").display().to_string();
        lab.agent.ok(&["backup", "init", "-schedule", "off", &repository]);
        assert_not_stored(&lab.agent);
    });
}

#[test]
fn a_container_restarts_with_its_values_while_they_are_unavailable() {
    with_agent(STEAD, "", |lab| {
        let shop = Shop::create(&lab.agent, "tulip");
        shop.ok("DELETE", super::api::VARIABLE, &json!(null));
        lab.agent.ok(&["alloc", "restart", &lab.agent.alloc_with("shop", "running")]);
        eventually("the task has restarted", || {
            let state = shop.get("job/shop/allocations")[0]["TaskStates"]["web"].take();
            (state["Restarts"] == 1 && state["State"] == "running").then_some(())
        });
        shop.await_output("echo $PASSWORD", "tulip\n");
    });
}

#[test]
fn a_failed_start_quotes_no_value() {
    with_agent(STEAD, "", |lab| {
        let shop = Shop::new(&lab.agent);
        let mut edit = text("services: {web: {image: 'web:1', command: ['serve ${A} ${PORT}']}}");
        edit["SetValues"] = json!({ "A": "tulip\"7\\window", "PORT": "8080" });
        shop.save(&edit);
        let masked = "serve <redacted> 8080";
        eventually("the event is stored", || {
            shop.get("job/shop/allocations").to_string().contains(masked).then_some(())
        });
        lab.agent.wait_for_log(&[masked]);
        assert_not_stored(&lab.agent);
    });
}

#[test]
fn a_password_that_is_already_in_the_job_leaves_it_with_the_next_change() {
    with_agent(STEAD, "acl { enabled = true }", |lab| {
        let (agent, root) = (&lab.agent, Shop::new(&lab.agent));
        let up = |password: &str, flags: &[&str]| {
            let file = FILE.replace("${PASSWORD}", password);
            std::fs::write(agent.dir().join("compose.yaml"), file).unwrap();
            let out = agent.as_root(&[&["compose", "-p", "shop", "up", "-d"], flags].concat());
            assert!(out.status.success(), "{out:?}");
            (format!("{out:?}").contains("unencrypted"), root.get("job/shop")["TaskGroups"].take())
        };
        // A token without variables submits the same job as 0.3.0.
        let (warns, old) =
            up("tulip-1", &["-token", &user(&root, "ci", "policy = \"write\"").token]);
        assert!(warns && old.to_string().contains("tulip"));
        assert_eq!(up("tulip-1", &[]), (false, old));
        assert!(!up("tulip-2", &[]).1.to_string().contains("tulip"));
        root.await_output("echo $PASSWORD", "tulip-2\n");
    });
}
