//! Automatic image updates, with a real agent and a real registry that requires a password.

mod compose;
mod data;
mod leases;
mod stateless;
mod undo;

use serde_json::Value;
use stead_sys::command::command;
use stead_testkit::lab::{Agent, eventually};

use crate::STEAD;
use crate::alerts::receiver::Receiver;
use crate::image::fixture::push_script;
use crate::image::registry::Registry;

/// The end of the script of an image that works.
const SERVE: &str = "exec /bin/busybox sleep 999";

/// An agent with a registry, and a webhook for its alerts.
struct Site {
    agent: Agent,
    registry: Registry,
    receiver: Receiver,
}

impl Site {
    fn start() -> Option<Self> {
        let Ok(users) = command("htpasswd").args(["-Bbn", "user", "pass"]).output() else {
            stead_testkit::skip("needs the program `htpasswd`");
            return None;
        };
        Self::with_users(Some(&String::from_utf8(users.stdout).unwrap()))
    }

    /// Without `users`, the registry needs no password.
    fn with_users(users: Option<&str>) -> Option<Self> {
        let registry = Registry::start(users)?;
        let agent = Agent::with(
            STEAD,
            &format!(
                "autoscaler {{\n enabled = true\n}}\nclient {{\n insecure_registries = [\"http://{}\"]\n}}\n",
                registry.host
            ),
        );
        let receiver = Receiver::start();
        agent.ok(&["alert", "add", "webhook", &receiver.url()]);
        Some(Self { agent, registry, receiver })
    }

    /// Pushes an image, and returns its reference with the digest.
    fn push(&self, name: &str, script: &str) -> String {
        let name = format!("{}/{name}", self.registry.host);
        format!("{name}@{}", push_script(&name, script))
    }

    /// Writes the file of a job with one task, which reads the registry's password from a variable.
    /// `settings` are added to the job, and `config` to the task's configuration.
    fn job_file(&self, id: &str, image: &str, settings: &str, config: &str) -> String {
        self.agent.ok(&["var", "put", "-force", &format!("nomad/jobs/{id}"), "password=pass"]);
        let host = &self.registry.host;
        let text = format!(
            r#"job "{id}" {{
  {settings}
  group "g" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    task "t" {{
      driver      = "docker"
      kill_signal = "SIGKILL"
      secret "registry" {{
        provider = "nomad"
        path     = "nomad/jobs/{id}"
      }}
      config {{
        image        = "{host}/{image}"
        command      = "/app"
        network_mode = "none"
        auth {{
          username = "user"
          password = "${{secret.registry.password}}"
        }}
        {config}
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}
"#
        );
        self.agent.job(&format!("{id}.hcl"), &text)
    }

    fn job(&self, id: &str) -> Value {
        self.agent.api(&format!("/v1/job/{id}"))
    }

    fn image(&self, id: &str) -> String {
        let job = self.job(id);
        job["TaskGroups"][0]["Tasks"][0]["Config"]["image"].as_str().unwrap().to_owned()
    }

    /// Checks the registry, and returns the status of the job's image.
    fn check(&self, id: &str) -> Value {
        let listed = self.agent.ok(&["job", "outdated", "-json", id]);
        serde_json::from_str::<Value>(&listed).unwrap()["Images"][0].take()
    }

    /// Waits until the job's latest version runs and is not being deployed. Returns its allocation.
    fn await_running(&self, id: &str) -> String {
        eventually("the latest version runs", || {
            let version = self.job(id)["Version"].take();
            let deployment = self.agent.api(&format!("/v1/job/{id}/deployment"));
            let mut allocs = self.agent.allocs(id).into_iter();
            let alloc =
                allocs.find(|it| it["ClientStatus"] == "running" && it["JobVersion"] == version);
            let alloc = alloc.filter(|_| deployment["Status"] != "running")?;
            alloc["ID"].as_str().map(str::to_owned)
        })
    }

    /// Waits until the job's update number `count` has finished, and returns it.
    fn await_update(&self, id: &str, count: usize) -> Value {
        eventually("the update has finished", || {
            let mut history = self.agent.api(&format!("/v1/updates?job={id}"))["History"].take();
            let is_done = history.as_array()?.len() >= count && history[0]["Status"] != "running";
            is_done.then(|| history[0].take())
        })
    }

    /// Waits until the step of the job's update contains `text`.
    fn await_step(&self, id: &str, text: &str) {
        eventually(text, || {
            let updates = self.agent.api(&format!("/v1/updates?job={id}"));
            let run = &updates["History"][0];
            (run["Status"] == "running" && run["Explanation"].as_str()?.contains(text))
                .then_some(())
        });
    }

    /// Returns the events of the alerts so far, once there are `count`.
    fn events(&self, count: usize) -> Vec<String> {
        let alerts = eventually("the alerts have arrived", || {
            Some(self.receiver.alerts()).filter(|alerts| alerts.len() >= count)
        });
        alerts.iter().map(|alert| alert["Event"].as_str().unwrap().to_owned()).collect()
    }
}
