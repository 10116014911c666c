//! Tasks of a real agent that pull `latest` from the fake registry.

use std::sync::Arc;

use stead_testkit::lab::{Agent, eventually};

use super::fake::{FakeRegistry, Response};
use super::fixture::busybox;
use super::pull::test;
use crate::STEAD;

/// Runs the job `name`, and returns its task's events once the task has started.
fn events(agent: &Agent, name: &str) -> String {
    let job = format!(
        r#"job "{name}" {{
  type = "batch"
  group "g" {{
    task "t" {{
      driver = "docker"
      config {{
        image        = "registry.invalid/app"
        command      = "/bin/busybox"
        network_mode = "none"
      }}
    }}
  }}
}}
"#
    );
    agent.ok(&["job", "run", "-detach", &agent.job("job.hcl", &job)]);
    eventually("the task has started", || {
        let states = agent.allocs(name).first()?["TaskStates"].to_string();
        states.contains("\"Started\"").then_some(states)
    })
}

#[test]
fn a_task_reports_that_it_runs_a_stale_image() {
    test(async || {
        let fake = FakeRegistry::start().await;
        fake.serve_image("app", "latest", &busybox());
        // The proxy leads every request to the fake, so the name is never resolved.
        let agent = Agent::with(
            STEAD,
            &format!(
                "client {{\n registry_proxy = \"http://{}\"\n registry_mirrors = [\"registry.invalid=http://mirror.invalid\"]\n \
             insecure_registries = [\"http://registry.invalid\"]\n}}\n",
                fake.host
            ),
        );
        assert!(!events(&agent, "first").contains("stale"));
        let path = "/v2/app/manifests/latest";
        assert_eq!(
            fake.recorded(&format!("http://mirror.invalid{path}?ns=registry.invalid")).len(),
            1
        );
        fake.response(path, Response { status: 403, ..Response::ok("account suspended") });
        let refused = events(&agent, "refused");
        assert!(refused.contains("may be stale") && refused.contains("suspended"), "{refused}");
        fake.response(path, Response { gate: Some(Arc::default()), ..Response::ok("{}") });
        let silent = events(&agent, "silent");
        assert!(silent.contains("may be stale: the registry did not respond in time"), "{silent}");
    });
}
