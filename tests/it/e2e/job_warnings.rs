//! Warnings at submission, and the handling of failing tasks.

use std::process::{Command, Output};

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::examples;
use crate::STEAD;

const VOLUMES: &str = "plugin \"docker\" {\n  config {\n    volumes { enabled = true }\n  }\n}\n";

fn job(kind: &str, driver: &str, config: &str, task: &str) -> String {
    format!(
        r#"
job "app" {{
  type = "{kind}"
  group "app" {{
    restart {{ attempts = 0 }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    task "main" {{
      driver = "{driver}"
      config {{
        {config}
      }}
      {task}
    }}
  }}
}}
"#
    )
}

fn printed(out: &Output) -> String {
    String::from_utf8_lossy(&[out.stdout.as_slice(), &out.stderr].concat()).into_owned()
}

fn bind_job(agent: &Agent, source: &str) -> String {
    let config = format!(
        "image = \"unused\"\nmount {{\ntype = \"bind\"\nsource = \"{}\"\ntarget = \"/a\"\n}}",
        agent.dir().join(source).display()
    );
    agent.job("app.hcl", &job("batch", "docker", &config, ""))
}

#[test]
fn validate_plan_and_run_print_the_warnings() {
    let agent = Agent::start(STEAD);
    let file = agent.job("app.hcl", &job("service", "mock_driver", "", "kill_timeout = \"2m\""));
    for command in [&["validate"][..], &["plan"], &["run", "-detach"]] {
        let text = printed(&agent.cli(&[&["job"], command, &[&file]].concat()));
        assert!(text.contains("max_kill_timeout"), "{command:?}: {text}");
    }
}

#[test]
fn validation_without_an_agent_warns_too() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("app.hcl");
    std::fs::write(&file, job("service", "lxc", "", "")).unwrap();
    let mut command = Command::new(STEAD);
    command.env_clear().env("STEAD_ADDR", format!("unix://{}/none.sock", dir.path().display()));
    let text = printed(&command.args(["job", "validate"]).arg(file).output().unwrap());
    assert!(text.contains("stead has no driver \"lxc\""), "{text}");
}

#[test]
fn host_paths_are_checked_only_for_callers_that_could_mount_them() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, &format!("{VOLUMES}acl {{\n  enabled = true\n}}\n"));
    let token = |policy: &str| {
        let rules =
            agent.job("policy.hcl", &format!("namespace \"default\" {{ policy = \"{policy}\" }}"));
        assert!(agent.as_root(&["acl", "policy", "apply", policy, &rules]).status.success());
        let created = agent.as_root(&["acl", "token", "create", "-policy", policy, "-json"]);
        let created: serde_json::Value = serde_json::from_slice(&created.stdout).unwrap();
        created["SecretID"].as_str().unwrap().to_owned()
    };
    let (reader, writer) = (token("read"), token("write"));
    let warns = |token: &str, source: &str| {
        agent
            .ok(&["job", "validate", "-token", token, &bind_job(&agent, source)])
            .contains("bind source")
    };
    assert!(warns(&writer, "missing") && !warns(&writer, "agent.hcl"));
    assert!(!warns(&reader, "missing"));
}

#[test]
fn node_that_forbids_bind_mounts_reveals_no_paths() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let text = agent.ok(&["job", "validate", &bind_job(&agent, "missing")]);
    assert!(text.contains("volumes { enabled = true }") && !text.contains("bind source"), "{text}");
    let body = r#"[{"Path": "/missing"}, {"Device": "/dev/null"}, {"Device": "/dev/../etc"}]"#;
    let lacking = agent.ok(&["operator", "api", "-X", "PUT", "/v1/client/preflight", body]);
    assert_eq!(lacking.trim(), r#"[{"Device":"/dev/../etc"}]"#);
}

#[test]
fn misspelt_key_does_not_replace_a_running_version() {
    let agent = Agent::start(STEAD);
    let run = |config: &str| {
        let file = agent.job("app.hcl", &job("service", "mock_driver", config, ""));
        agent.cli(&["job", "run", "-detach", &file])
    };
    assert!(run("run_for = \"1h\"").status.success());
    let alloc = agent.alloc_with("app", "running");
    let refused = run("run_fro = \"1h\"");
    assert!(!refused.status.success() && printed(&refused).contains("`run_fro`"));
    assert_eq!(agent.api("/v1/job/app")["Version"], 0);
    assert_eq!(agent.api(&format!("/v1/allocation/{alloc}"))["DesiredStatus"], "run");
    agent.ok(&["job", "stop", "-detach", "app"]);
    let accepted = run("run_fro = \"1h\"");
    assert!(accepted.status.success() && printed(&accepted).contains("will not start"));
}

#[test]
fn certain_faults_do_not_replace_a_running_version() {
    let agent = Agent::start(STEAD);
    let group = "group \"app\" {\nnetwork {\nport \"http\" {}\n}\nservice {\nname = \"web\"\n\
                 provider = \"nomad\"\nport = \"http\"\ncheck {\ntype = \"tcp\"\n\
                 interval = \"5s\"\ntimeout = \"1s\"\n}\n}";
    let text = |driver: &str, config: &str, task: &str| {
        job("service", driver, config, task).replace("group \"app\" {", group)
    };
    let run = |text: &str| agent.cli(&["job", "run", "-detach", &agent.job("app.hcl", text)]);
    let working = text("mock_driver", "run_for = \"1h\"", "");
    assert!(run(&working).status.success());
    agent.alloc_with("app", "running");
    let template = "template {\ndestination = \"local/a\"\ndata = \"{{ caLeaf `a` }}\"\n}";
    let unchecked = working.replace("port = \"http\"", "port = \"htp\"");
    for (broken, cause) in [
        (text("docker", "image = \"x\"\nports = [\"htp\"]", ""), "port \"htp\""),
        (text("docker", "image = \"BB:1 \"", ""), "image reference"),
        (text("lxc", "image = \"x\"", ""), "no driver"),
        (text("mock_driver", "run_for = \"1h\"", template), "cannot call `caLeaf`"),
        (unchecked.clone(), "checks would not run"),
    ] {
        let refused = run(&broken);
        let shown = printed(&refused);
        assert!(!refused.status.success() && shown.contains("was not replaced"), "{shown}");
        assert!(shown.contains(cause), "{shown}");
    }
    assert_eq!(agent.api("/v1/job/app")["Version"], 0);
    agent.ok(&["job", "stop", "-detach", "app"]);
    let accepted = run(&unchecked);
    assert!(accepted.status.success() && printed(&accepted).contains("its checks do not run"));
}

#[test]
fn failed_task_is_logged_once_and_its_log_is_readable_until_collected() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let config = "command = \"/bin/sh\"\nargs = [\"-c\", \"seq -f %09000g 30; exit 3\"]";
    agent.ok(&[
        "job",
        "run",
        "-detach",
        &agent.job("app.hcl", &job("batch", "raw_exec", config, "")),
    ]);
    let alloc = agent.alloc_with("app", "failed");
    let log = agent.log();
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("task failed")).collect();
    let parts = ["job=\"app\"", "task=\"main\"", "Exit Code: 3"];
    assert!(lines.len() == 1 && parts.iter().all(|part| lines[0].contains(part)), "{log}");
    for follow in [&[][..], &["-f"]] {
        for (wanted, first) in [("1", 30), ("10", 21), ("1000", 1)] {
            let tail = agent
                .ok(&[&["alloc", "logs", "-stdout", "-n", wanted], follow, &[&alloc]].concat());
            let expected: Vec<String> =
                (first..=30).map(|number| format!("{number:09000}")).collect();
            assert!(tail.lines().eq(&expected), "-n {wanted} {follow:?}");
        }
    }
    agent.ok(&["operator", "api", &format!("/v1/client/allocation/{alloc}/gc")]);
    eventually("the logs are reported as collected", || {
        printed(&agent.cli(&["alloc", "logs", &alloc])).contains("garbage-collected").then_some(())
    });
}

#[test]
fn container_sees_new_renderings_of_a_mounted_file() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let config = format!(
        "image = {:?}\nnetwork_mode = \"none\"\ncommand = \"busybox\"\nargs = [\"sleep\", \"600\"]\n\
         volumes = [\"local/app.conf:/etc/app.conf:ro\"]",
        examples::busybox()
    );
    let template = r#"kill_timeout = "1ms"
      template {
        destination = "local/app.conf"
        data        = "{{ with nomadVar \"nomad/jobs/app\" }}{{ .v }}{{ end }}"
        change_mode = "noop"
      }"#;
    agent.ok(&["var", "put", "nomad/jobs/app", "v=the first"]);
    agent.ok(&[
        "job",
        "run",
        "-detach",
        &agent.job("app.hcl", &job("service", "docker", &config, template)),
    ]);
    let alloc = agent.alloc_with("app", "running");
    for value in ["second", "and the third"] {
        agent.ok(&["var", "put", "-force", "nomad/jobs/app", &format!("v={value}")]);
        eventually("the container reads the new value", || {
            let read = ["alloc", "exec", "-i=false", &alloc, "busybox", "cat", "/etc/app.conf"];
            (agent.ok(&read) == value).then_some(())
        });
    }
}

#[test]
fn render_that_exhausts_the_agents_memory_is_set_aside() {
    let mut agent = Agent::start(STEAD);
    let template = r#"template {
        destination = "local/big"
        data        = "{{ with nomadVar \"nomad/jobs/app\" }}{{ sprig_repeat (sprig_atoi .n.Value) \"x\" }}{{ end }}"
        change_mode = "noop"
      }"#;
    agent.ok(&["var", "put", "nomad/jobs/app", "n=1"]);
    agent.ok(&[
        "job",
        "run",
        "-detach",
        &agent.job("app.hcl", &job("service", "mock_driver", "", template)),
    ]);
    agent.alloc_with("app", "running");
    let status = std::fs::read_to_string(format!("/proc/{}/status", agent.pid())).unwrap();
    let used = status.lines().find_map(|line| line.strip_prefix("VmData:")).unwrap();
    let used: u64 = used.trim_end_matches("kB").trim().parse().unwrap();
    let limits =
        [format!("--pid={}", agent.pid()), format!("--data={}", (used << 10) + (12 << 20))];
    assert!(Command::new("prlimit").arg("--core=0").args(limits).status().unwrap().success());
    agent.cli(&["var", "put", "-force", "nomad/jobs/app", "n=15000000"]);
    let crashes = agent.dir().join("data/client/crashes");
    eventually("the agent aborts", || (crashes.metadata().ok()?.len() > 0).then_some(()));
    for _ in 0..2 {
        agent.kill();
        agent.launch();
        eventually("the task reports the crash", || {
            agent.allocs("app")[0].to_string().contains("rendering crashed").then_some(())
        });
    }
}
