//! Running, inspecting, updating and stopping jobs through the CLI, and the errors for invalid
//! jobs.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::examples::busybox;
use crate::STEAD;

const SLEEPER: &str = r#"
job "sleeper" {
  group "app" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo out; echo err >&2; echo $GREETING; trap 'exit 0' TERM; while :; do sleep 0.1; done"]
      }
      env {
        GREETING = "hello ${NOMAD_TASK_NAME}"
      }
      kill_signal = "SIGTERM"
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
  update {
    min_healthy_time = "10ms"
  }
}
"#;

#[test]
fn a_job_can_be_run_inspected_and_stopped() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let file = agent.job("sleeper.hcl", SLEEPER);
    let shown = agent.ok(&["job", "run", &file]);
    assert!(shown.contains("finished with status \"complete\""), "{shown}");
    let alloc = agent.alloc_with("sleeper", "running");
    eventually("the greeting is in the log", || {
        agent.ok(&["alloc", "logs", "-stdout", &alloc]).contains("hello main").then_some(())
    });
    eventually("the error is in the stderr log", || {
        (agent.cli(&["alloc", "logs", "-stderr", &alloc]).stdout == b"err\n").then_some(())
    });
    let status = agent.ok(&["alloc", "status", &alloc]);
    assert!(
        status.contains("Task \"main\" is \"running\"") && status.contains("Started"),
        "{status}"
    );
    let out = agent.cli(&[
        "alloc",
        "exec",
        "-i=false",
        &alloc,
        "/bin/sh",
        "-c",
        "echo $NOMAD_ALLOC_INDEX; exit 3",
    ]);
    assert_eq!((out.stdout.as_slice(), out.status.code()), (b"0\n".as_slice(), Some(3)));
    assert!(agent.ok(&["alloc", "fs", &alloc]).contains("main/"));
    let jobs = agent.ok(&["job", "status"]);
    assert!(jobs.contains("sleeper  service  50        running"), "{jobs}");
    agent.ok(&["job", "stop", &alloc_job(&agent)]);
    agent.alloc_with("sleeper", "complete");
    assert!(agent.ok(&["job", "status", "sleeper"]).contains("dead (stopped)"));
    let page = agent.ok(&["eval", "list", "-per-page", "100", "-per-page=1"]);
    assert!(page.contains("-page-token"), "the last occurrence of a flag wins: {page}");
}

fn alloc_job(agent: &Agent) -> String {
    agent.allocs("sleeper")[0]["JobID"].as_str().unwrap().to_owned()
}

#[test]
fn an_update_replaces_allocations_and_keeps_versions() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    agent.ok(&["job", "run", "-detach", &agent.job("one.hcl", SLEEPER)]);
    let first = agent.alloc_with("sleeper", "running");
    let changed = SLEEPER.replace("hello ", "bye ");
    let plan = agent.cli(&["job", "plan", &agent.job("two.hcl", &changed)]);
    assert_eq!(plan.status.code(), Some(1), "{}", String::from_utf8_lossy(&plan.stderr));
    assert!(String::from_utf8_lossy(&plan.stdout).contains("GREETING"));
    agent.ok(&["job", "run", "-detach", &agent.job("two.hcl", &changed)]);
    let second = eventually("the new version runs", || {
        agent.allocs("sleeper").into_iter().find(|alloc| {
            alloc["ClientStatus"] == "running"
                && alloc["JobVersion"] == 1
                && alloc["ID"] != first.as_str()
        })
    });
    eventually("the new greeting is in the log", || {
        agent
            .ok(&["alloc", "logs", "-stdout", second["ID"].as_str().unwrap()])
            .contains("bye main")
            .then_some(())
    });
    let same = agent.cli(&["job", "plan", &agent.job("two.hcl", &changed)]);
    assert_eq!(same.status.code(), Some(0));
    assert_eq!(agent.api("/v1/job/sleeper/versions")["Versions"].as_array().unwrap().len(), 2);
}

#[test]
fn a_blocked_job_reports_the_cause_and_starts_when_unblocked() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let port = 8080;
    let with_port = |name: &str| {
        SLEEPER.replace("\"sleeper\"", &format!("\"{name}\"")).replace(
            "group \"app\" {",
            &format!("group \"app\" {{\n    network {{\n      port \"http\" {{ static = {port} }}\n    }}"),
        )
    };
    agent.ok(&["job", "run", "-detach", &agent.job("holder.hcl", &with_port("holder"))]);
    agent.alloc_with("holder", "running");
    let out = agent.cli(&["job", "run", &agent.job("waiter.hcl", &with_port("waiter"))]);
    let shown = String::from_utf8_lossy(&out.stdout).into_owned();
    assert_eq!(out.status.code(), Some(2), "{shown}{}", String::from_utf8_lossy(&out.stderr));
    assert!(
        shown.contains("http") && shown.contains("holder"),
        "the output names the job that has the port: {shown}"
    );
    agent.ok(&["job", "stop", "-detach", "holder"]);
    agent.alloc_with("waiter", "running");
}

#[test]
fn invalid_input_is_rejected_with_its_location() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let out =
        agent.cli(&["job", "run", &agent.job("bad.hcl", "job \"x\" {\n  grup \"a\" {}\n}\n")]);
    let text = String::from_utf8_lossy(&out.stderr).into_owned();
    assert_eq!(out.status.code(), Some(1));
    assert!(text.contains("bad.hcl:2,3"), "{text}");
    let out = agent.cli(&["job", "run", &agent.job("empty.hcl", "job \"x\" {}\n")]);
    assert!(String::from_utf8_lossy(&out.stderr).contains("Missing job task groups"));
    assert_eq!(agent.cli(&["nope"]).status.code(), Some(127));
    assert_eq!(agent.cli(&["job", "status", "none"]).status.code(), Some(1));
}

#[test]
fn group_hostname_is_interpolated() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let text = r#"
job "named" {
  type = "batch"
  group "app" {
    network {
      mode     = "bridge"
      hostname = "${NOMAD_JOB_NAME}-${NOMAD_ALLOC_INDEX}"
    }
    task "main" {
      driver = "exec"
      config {
        command = "/bin/cat"
        args    = ["/proc/sys/kernel/hostname"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;
    agent.ok(&["job", "run", "-detach", &agent.job("named.hcl", text)]);
    let alloc = agent.alloc_with("named", "complete");
    assert_eq!(agent.ok(&["alloc", "logs", &alloc]), "named-0\n");
}

/// Uses the syntax from before Nomad 0.12: ports in the task's `resources`, mapped by `port_map`.
#[test]
fn ports_of_a_task_are_published() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let port = 8080;
    let text = format!(
        r#"
job "old" {{
  group "g" {{
    task "web" {{
      driver = "docker"
      config {{
        image   = "{}"
        command = "/bin/busybox"
        args    = ["sh", "-c", "/bin/busybox env; exec /bin/busybox httpd -f -p 80"]
        port_map {{
          http = 80
        }}
      }}
      resources {{
        network {{
          mbits = 10
          port "http" {{
            static = {port}
          }}
          port "admin" {{}}
        }}
      }}
    }}
  }}
}}
"#,
        busybox()
    );
    agent.ok(&["job", "run", "-detach", &agent.job("old.hcl", &text)]);
    eventually("the published port responds", || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
        let mut response = [0; 5];
        stream.read_exact(&mut response).ok().filter(|()| response == *b"HTTP/")
    });
    let environment = agent.ok(&["alloc", "logs", "-job", "old"]);
    let has = |line: &str| environment.lines().any(|one| one.starts_with(line));
    assert!(has("NOMAD_PORT_http=80") && has("NOMAD_PORT_admin="), "{environment}");
    assert!(has(&format!("NOMAD_HOST_PORT_http={port}")), "{environment}");
}

#[test]
fn reserved_cores_are_exclusive() {
    if !require_root() {
        return;
    }
    if std::thread::available_parallelism().unwrap().get() < 2 {
        stead_testkit::skip("needs two CPU cores");
        return;
    }
    let agent = Agent::start(STEAD);
    let named = |name: &str| SLEEPER.replace("\"sleeper\"", &format!("\"{name}\""));
    let cores_of = |job: &str| {
        let script = "grep ^Cpus_allowed_list /proc/self/status";
        let alloc = agent.alloc_with(job, "running");
        let stdout = agent.ok(&["alloc", "exec", "-i=false", &alloc, "/bin/sh", "-c", script]);
        stdout.split_whitespace().last().unwrap().to_owned()
    };
    agent.ok(&["job", "run", "-detach", &agent.job("before.hcl", &named("before"))]);
    let all = cores_of("before");
    let owner = named("owner").replace("cpu    = 20", "cores  = 1");
    agent.ok(&["job", "run", "-detach", &agent.job("owner.hcl", &owner)]);
    let own = cores_of("owner");
    assert_ne!(own, all);
    agent.ok(&["job", "run", "-detach", &agent.job("after.hcl", &named("after"))]);
    for other in ["before", "after"] {
        eventually("other tasks are moved off the reserved core", || {
            let left = cores_of(other);
            (left != all && left != own).then_some(())
        });
    }
    agent.ok(&["job", "stop", "-detach", "owner"]);
    eventually("other tasks get the core back", || (cores_of("after") == all).then_some(()));
}

#[test]
fn a_job_that_is_run_right_after_its_stop_waits_for_its_own_port() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let text = r#"
job "site" {
  update {
    min_healthy_time = "10ms"
  }
  group "web" {
    network {
      port "http" {
        static = 8080
      }
    }
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "trap 'sleep 1; exit 0' INT; while :; do sleep 0.1; done"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;
    let job = agent.job("site.hcl", text);
    agent.ok(&["job", "run", &job]);
    agent.ok(&["job", "stop", "-detach", "site"]);
    let stdout = agent.ok(&["job", "run", &job]);
    assert!(stdout.contains("(held by an allocation of job `site`, which is ending)"), "{stdout}");
    agent.alloc_with("site", "running");
}
