//! Crosses each way to get new code with each earlier event, and asks the app for its version.

use std::fs;

use serde_json::json;

use super::audit::{START_TIMEOUT, within};
use super::description::app;
use super::hosts::{Init, Network};
use super::server::{Server, in_parallel};
use super::{assert_findings, install, machines};
use crate::lifecycle::binary;

/// Each has an app of its own, whose name starts with `job` if it comes from a job file.
const WAYS: [(&str, &str); 9] = [
    ("pull", "stead compose pull; stead compose up -d"),
    ("flag", "stead compose up -d -pull always"),
    ("always", "stead compose up -d"),
    ("image", "stead image pull $image; stead compose up -d"),
    ("update", "stead app update -yes $app"),
    ("jobrun", "sed -i s/edit/edited/ job.hcl; stead job run job.hcl"),
    ("jobflag", "sed -i s/edit/edited/ job.hcl; stead job run -rollback job.hcl"),
    ("jobstop", "stead job stop $app; stead job run job.hcl"),
    ("jobupdate", "stead app update -yes $app"),
];
const EVENTS: [&str; 8] =
    ["none", "import", "update", "rollback", "undo", "restore", "rebuild", "move"];

const COMPOSE: &str = r#"
services:
  web:
    image: {image}
    pull_policy: {policy}
    restart: always
    ports: ["{port}:8080"]
    volumes: ["data:/data"]
    x-stead-auto-update-observe: 3s
volumes: {data: {}}
"#;
const JOB: &str = r#"
job "{name}" {
  meta { stead_auto_update_observe = "3s" }
  update { min_healthy_time = "3s" }
  group "web" {
    network {
      mode = "bridge"
      port "http" {
        static = {port}
        to     = 8080
      }
    }
    task "web" {
      driver = "docker"
      env { NOTE = "edit" }
      config {
        image   = "{image}"
        volumes = ["/srv/{name}/data:/data"]
      }
    }
  }
}
"#;

struct Subject<'a> {
    server: &'a Server,
    name: &'static str,
    way: &'static str,
    port: u16,
}

impl Subject<'_> {
    fn is_job(&self) -> bool {
        self.name.starts_with("job")
    }

    fn image(&self) -> String {
        format!("{}/ways/{}:latest", self.server.images.registry.host, self.name)
    }

    fn publish(&self, version: &str) {
        let script = format!(
            "echo {version} >/data/index.html; [ {version} != bad ] && exec httpd -f -p 8080 -h /data"
        );
        let config = json!({"Env": ["PATH=/bin", format!("APP={}", self.name)], "Cmd": ["sh", "-c", script], "StopSignal": "SIGKILL"});
        self.server.images.publish(&format!("ways/{}:latest", self.name), "base", &config);
    }

    fn run(&self, script: &str, code: i32) {
        let dir = if self.is_job() { "$lab" } else { "/srv" };
        let output = self.server.run(&format!(
            "app={} image={}; mkdir -p {dir}/$app; cd {dir}/$app; {script}",
            self.name,
            self.image()
        ));
        assert_eq!(output.code, code, "{}: {script}: {}", self.name, output.text);
    }

    fn install(&self) {
        let text = if self.is_job() { JOB } else { COMPOSE }
            .replace("{image}", &self.image())
            .replace("{name}", self.name)
            .replace("{port}", &self.port.to_string())
            .replace("{policy}", if self.name == "always" { "always" } else { "missing" });
        fs::write(self.server.hosts.lab.join(format!("{}.file", self.name)), text).unwrap();
        self.publish("first");
        let job = "mkdir -p /srv/$app/data; cp $lab/$app.file job.hcl; stead job run job.hcl";
        self.run(
            if self.is_job() { job } else { "cp $lab/$app.file compose.yaml; stead compose up -d" },
            0,
        );
    }

    fn update(&self, version: &str) {
        self.publish(version);
        self.run("stead app update -yes $app", i32::from(version == "bad"));
    }

    /// Returns the fault if the app does not serve `version`.
    fn serves(&self, version: &str) -> Option<String> {
        let (hosts, home) = (&self.server.hosts, self.server.hosts.home());
        let request = format!(
            "busybox wget -qO- http://{}:{}",
            Network::Tailnet.addresses(home)[0],
            self.port
        );
        let ask = || {
            let text = hosts.run(home, &request).text;
            if text.trim() == version {
                Ok(())
            } else {
                Err(format!("{} serves {text:?}, not {version}", self.name))
            }
        };
        within(START_TIMEOUT, ask).err()
    }
}

/// Returns the version that the apps serve afterwards, if it is another.
fn happen(server: &Server, all: &[Subject<'_>], event: &str) -> Option<&'static str> {
    let update = |version| drop(in_parallel(all, |it| it.update(version)));
    match event {
        "import" => {
            install::start_docker(server);
            for it in all.iter().filter(|it| !it.is_job()) {
                it.run("stead app delete -yes -volumes $app; docker-compose up -d; stead import docker -yes $app", 0);
            }
            server.run("kill $(cat /run/docker.pid)");
        }
        "update" => update("updated"),
        "rollback" => update("bad"),
        "undo" => {
            update("undone");
            in_parallel(all, |it| it.run("stead app undo -yes $app", 0));
        }
        "restore" => {
            all[0].run("stead backup run", 0);
            update("discarded");
            for it in all {
                it.run("stead backup restore -yes -job $app", 0);
            }
        }
        "rebuild" | "move" => {
            for it in all {
                it.publish("unrequested");
            }
            let operation = if event == "move" { machines::move_server } else { machines::rebuild };
            operation(server, &server.apps);
        }
        _ => {}
    }
    (event == "update").then_some("updated")
}

#[test]
fn each_way_installs_new_code_after_each_event() {
    if !install::is_supported(&[app("recipes")]) {
        return;
    }
    assert_findings(Server::with(&binary(), Init::StandIn, &[app("notes")], |server| {
        let all: Vec<_> = WAYS
            .into_iter()
            .zip(8100..)
            .map(|((name, way), port)| Subject { server, name, way, port })
            .collect();
        in_parallel(&all, Subject::install);
        let (mut last, mut faults) = ("first", Vec::new());
        for event in EVENTS {
            let held = happen(server, &all, event).unwrap_or(last);
            let found = in_parallel(&all, |it| {
                let before = it.serves(held);
                it.publish(event);
                it.run(it.way, 0);
                [before, it.serves(event)]
            });
            for fault in found.into_iter().flatten().flatten() {
                server.log(&fault);
                faults.push(format!("after {event}: {fault}"));
            }
            last = event;
        }
        assert!(faults.is_empty(), "{}", faults.join("\n"));
    }));
}
