//! Restarted tasks, and jobs that reuse the ID of an earlier job.

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

const READER: &str = r#"
job "reader" {
  group "app" {
    task "main" {
      driver = "raw_exec"
      template {
        destination = "local/conf"
        data        = "{{ with nomadVar \"nomad/jobs/reader\" }}{{ .word }}{{ end }}"
        change_mode = "noop"
      }
      template {
        destination = "local/env"
        data        = "{{ with nomadVar \"nomad/jobs/reader\" }}WORD={{ .word }}{{ end }}"
        change_mode = "noop"
        env         = true
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $WORD $(cat local/conf); exec sleep 1000"]
      }
    }
  }
}
"#;

#[test]
fn a_restarted_task_keeps_its_last_rendered_templates() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    agent.ok(&["var", "put", "nomad/jobs/reader", "word=one"]);
    agent.ok(&["job", "run", "-detach", &agent.job("reader.hcl", READER)]);
    let alloc = agent.alloc_with("reader", "running");
    let wait_for_log = |lines: &str| {
        eventually(&format!("the log is {lines:?}"), || {
            (agent.ok(&["alloc", "logs", "-stdout", &alloc]) == lines).then_some(())
        });
    };
    wait_for_log("one one\n");
    agent.ok(&["var", "purge", "nomad/jobs/reader"]);
    agent.ok(&["alloc", "restart", &alloc]);
    wait_for_log("one one\none one\n");
    agent.ok(&["var", "put", "nomad/jobs/reader", "word=two"]);
    let file = agent.dir().join(format!("data/alloc/{alloc}/main/local/conf"));
    eventually("the template is re-rendered", || {
        (std::fs::read_to_string(&file).unwrap() == "two").then_some(())
    });
    agent.ok(&["alloc", "restart", &alloc]);
    wait_for_log("one one\none one\ntwo two\n");

    let broken = READER.replace("{{ .word }}{{ end }}", "{{ .word }}");
    let refused = agent.cli(&["job", "run", &agent.job("broken.hcl", &broken)]);
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && stderr.contains("local/conf:1:"), "{stderr}");
}

#[test]
fn a_job_ignores_failures_of_a_purged_job_with_its_id() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let go = agent.dir().join("go");
    let text = format!(
        r#"
job "same" {{
  update {{
    min_healthy_time = "0s"
  }}
  group "app" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    task "main" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "test -e {} && exec sleep 1000"]
      }}
    }}
  }}
}}
"#,
        go.display()
    );
    let job = agent.job("same.hcl", &text);
    agent.ok(&["job", "run", "-detach", &job]);
    let failed = agent.alloc_with("same", "failed");
    std::fs::write(&go, "").unwrap();
    agent.ok(&["job", "stop", "-purge", "-detach", "same"]);
    agent.ok(&["job", "run", &job]);
    assert_ne!(agent.alloc_with("same", "running"), failed);

    std::fs::remove_file(&go).unwrap();
    agent.ok(&["job", "stop", "same"]);
    let stopped = agent.allocs("same");
    assert!(stopped.iter().all(|alloc| alloc["DesiredStatus"] == "stop"), "{stopped:?}");
}

const PATIENT: &str = r#"
job "patient" {
  group "app" {
    task "main" {
      driver = "raw_exec"
      secret "db" {
        provider = "nomad"
        path     = "nomad/jobs/patient"
      }
      env {
        USER_OF_DB = "${secret.db.user}"
      }
      template {
        destination = "local/first"
        data        = "{{ (index (nomadService \"db\") 0).Port }}"
        change_mode = "noop"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $USER_OF_DB at $(cat local/first); exec sleep 1000"]
      }
    }
  }
}
"#;

/// A service whose check never passes.
const DB: &str = r#"
job "db" {
  group "app" {
    network {
      port "db" {
        static = 15432
      }
    }
    service {
      name     = "db"
      provider = "nomad"
      port     = "db"
      check {
        type     = "script"
        task     = "main"
        command  = "/bin/false"
        interval = "100s"
        timeout  = "5s"
      }
    }
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
    }
  }
}
"#;

#[test]
fn a_task_waits_for_an_item_and_for_the_first_instance() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(
        STEAD,
        "client {\n  network_interface = \"lo\"\n  list_unhealthy_services = true\n}\n",
    );
    agent.ok(&["var", "put", "nomad/jobs/patient", "password=p"]);
    agent.ok(&["job", "run", "-detach", &agent.job("patient.hcl", PATIENT)]);
    let wait_for_event = |expected: &str| {
        eventually(&format!("a task event contains {expected:?}"), || {
            agent.allocs("patient").first()?.to_string().contains(expected).then_some(())
        });
    };
    wait_for_event("Missing: item `user` of variable");
    agent.ok(&["var", "put", "-force", "nomad/jobs/patient", "user=u"]);
    wait_for_event("Missing: nomad.service(db)");
    agent.ok(&["job", "run", "-detach", &agent.job("db.hcl", DB)]);
    let alloc = agent.alloc_with("patient", "running");
    eventually("the task has the secret and the port", || {
        (agent.ok(&["alloc", "logs", "-stdout", &alloc]) == "u at 15432\n").then_some(())
    });
    // The node lists the unhealthy instance, and `service info` warns about it.
    let stderr = agent.cli(&["service", "info", "db"]);
    let stderr = String::from_utf8_lossy(&stderr.stderr).into_owned();
    assert!(stderr.contains("is failing its health checks"), "{stderr}");
}

#[test]
fn rescheduling_a_system_job_replaces_its_allocation() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let text = r#"
job "everywhere" {
  type = "system"
  group "app" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
    }
  }
}
"#;
    agent.ok(&["job", "run", "-detach", &agent.job("everywhere.hcl", text)]);
    let before = agent.alloc_with("everywhere", "running");
    let stderr = agent.ok(&["job", "restart", "-reschedule", "everywhere"]);
    assert!(stderr.contains("Job restarted successfully!"), "{stderr}");
    let after = agent.alloc_with("everywhere", "running");
    assert_ne!(after, before);
    assert_eq!(agent.api(&format!("/v1/allocation/{after}"))["PreviousAllocation"], before);
}
