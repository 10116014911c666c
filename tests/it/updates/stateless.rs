//! Updates without a snapshot: version ranges, canaries, system jobs and the schedule.

use stead_testkit::lab::eventually;

use super::{SERVE, Site};

const CANARIES: &str = r#"
  meta {
    stead_auto_update         = "minor"
    stead_auto_update_observe = "3s"
  }
  update {
    canary           = 1
    auto_revert      = true
    min_healthy_time = "200ms"
  }
  reschedule {
    attempts  = 0
    unlimited = false
  }"#;

const SYSTEM: &str = r#"
  type = "system"
  meta {
    stead_auto_update         = "major"
    stead_auto_update_min_age = "3d"
    stead_auto_update_observe = "3s"
  }
  update {
    max_parallel = 0
  }"#;

#[test]
fn version_ranges_are_followed_with_and_without_deployments() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    let push =
        |tag: &str, script: &str| site.push(&format!("web:{tag}"), &format!("# {tag}\n{script}"));
    push("v1.2-alpine", SERVE);
    for (id, settings) in [("web", CANARIES), ("sys", SYSTEM), ("plain", "")] {
        agent.ok(&["job", "run", "-detach", &site.job_file(id, "web:v1.2-alpine", settings, "")]);
    }
    let wrong = site.job_file("wrong", "web", "meta {\n stead_auto_update = \"often\"\n}", "");
    let refused = String::from_utf8(agent.cli(&["job", "run", &wrong]).stderr).unwrap();
    assert!(refused.contains("invalid meta `stead_auto_update` value `often`"), "{refused}");
    site.await_running("web");
    site.await_running("sys");

    let minor = push("v1.10-alpine", SERVE);
    let major = push("v2.0-alpine", SERVE);
    push("v1.11", SERVE);
    let listed = agent.ok(&["job", "outdated"]);
    let plain = listed.lines().find(|line| line.starts_with("plain")).unwrap();
    assert!(plain.contains("v2.0-alpine") && listed.contains("minimum age"), "{listed}");
    assert_eq!(site.await_update("web", 1)["Status"], "applied");
    assert_eq!(site.image("web"), minor);

    push("v1.12-alpine", "exit 1");
    site.check("web");
    assert_eq!(site.await_update("web", 2)["Status"], "rolled-back");
    assert_eq!(site.image("web"), minor);

    assert_eq!(site.check("sys")["Status"], "scheduled");
    agent.ok(&["job", "upgrade", "sys"]);
    assert!(agent.ok(&["job", "upgrade", "sys"]).contains("are current"));
    push("v3.0-alpine", "exit 1");
    assert_eq!(agent.cli(&["job", "upgrade", "sys"]).status.code(), Some(1));
    assert_eq!(site.image("sys"), major);
    site.await_running("sys");
    assert_eq!(site.job("plain")["Version"], 0);
    assert_eq!(site.events(4), ["update-applied", "update-rolled-back"].repeat(2));
}

#[test]
fn a_chosen_tag_outlasts_the_next_run_of_the_job_file() {
    let Some(site) = Site::start() else { return };
    site.push("web:1.0", SERVE);
    let settings = "meta {\n stead_auto_update_observe = \"1s\"\n}\n\
                    update {\n min_healthy_time = \"200ms\"\n}";
    let file = site.job_file("web", "web:1.0", settings, "");
    site.agent.ok(&["job", "run", &file]);
    let newer = site.push("web:2.0", &format!("# 2.0\n{SERVE}"));
    let apply = |tag: &str| {
        let path = format!("/v1/updates/apply?image={}&tag={tag}", site.image("web"));
        site.agent.cli(&["operator", "api", "-X", "PUT", &path, r#"{"JobID": "web"}"#])
    };
    assert!(!apply("3.0").status.success());
    let applied = apply("2.0");
    assert!(applied.status.success(), "{applied:?}");
    assert_eq!(site.await_update("web", 1)["Status"], "applied");
    site.agent.ok(&["job", "run", "-detach", &file]);
    assert_eq!(site.image("web"), newer);
}

/// A new job version would end the observation, and with it the rollback.
#[test]
fn the_autoscaler_waits_for_an_update() {
    const SCALING: &str = "scaling {\nmin = 1\nmax = 2\npolicy {\nevaluation_interval = \"1s\"\n\
        check \"c\" {\nstrategy \"fixed-value\" { value = 1 }\n}\n}\n}\nrestart {";
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    site.push("web:1", SERVE);
    let settings = "meta {\nstead_auto_update = \"digest\"\nstead_auto_update_observe = \"10m\"\n}\n\
        update {\nmax_parallel = 0\n}";
    let file = site.job_file("web", "web:1", settings, "");
    let text = std::fs::read_to_string(&file).unwrap().replace("restart {", SCALING);
    agent.ok(&["job", "run", "-detach", &agent.job("web.hcl", &text)]);
    site.await_running("web");
    site.push("web:1", &format!("# newer\n{SERVE}"));
    site.check("web");
    eventually("the policy waits", || {
        agent.ok(&["scaling", "status"]).contains("a change, a move or").then_some(())
    });
}
