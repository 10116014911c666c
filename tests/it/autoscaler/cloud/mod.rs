//! A cluster whose autoscaler uses a stand-in for Hetzner's API, on an isolated LAN.
//!
//! The host `server1` runs the agent. The host `cloud` runs `api.py`, which starts a further host for
//! each server.

use std::fs;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use stead_testkit::docs::root;
use stead_testkit::lab::{Machines, eventually};
use stead_testkit::{require, require_program, require_root};

use crate::STEAD;

/// The `hcloud` CLI accepts only 64 characters.
pub(crate) const TOKEN: &str = "ApiToken0123456789012345678901234567890123456789012345678901234x";
pub(crate) const URL: &str = "http://10.0.0.2:8080";
const SERVER_CONFIG: &str = r#"
bind_addr = "10.0.0.1"
addresses { http = "127.0.0.1" }
tls { rpc = true }

autoscaler {
  enabled    = true
  policy_dir = "/root/policies"

  default_evaluation_interval = "300ms"

  apm "prometheus" {
    config = { address = "http://127.0.0.1:9090" }
  }

  target "hcloud-server" {
    config = {
      hcloud_endpoint       = "http://10.0.0.2:8080/v1"
      hcloud_token_variable = "hetzner"
    }
  }
}
"#;

pub(crate) struct Cloud {
    pub(crate) lab: Machines,
}

impl Cloud {
    /// Starts the API and the agent, or returns `None` after reporting a skip.
    pub(crate) fn start() -> Option<Self> {
        Self::with_hosts(&[])
    }

    /// Like [`Self::start`], with further hosts that run nothing yet.
    pub(crate) fn with_hosts(others: &[(&str, u8)]) -> Option<Self> {
        let description = std::env::var_os("STEAD_HETZNER_OPENAPI").map_or_else(
            || Path::new(env!("CARGO_MANIFEST_DIR")).join("../shared/hetzner/openapi.json"),
            PathBuf::from,
        );
        let has_validator = Path::new("/usr/lib/python3/dist-packages/jsonschema").is_dir();
        let can_run = require_root()
            && require(
                description.is_file(),
                "needs Hetzner's OpenAPI file (STEAD_HETZNER_OPENAPI)",
            )
            && require(has_validator, "needs the package python3-jsonschema")
            && require_program("hcloud");
        if !can_run {
            return None;
        }
        let hosts = [&[("server1", 1), ("cloud", 2)][..], others].concat();
        let cloud = Self { lab: Machines::new(STEAD, &hosts) };
        let home = cloud.lab.home();
        fs::copy(description, home.join("openapi.json")).unwrap();
        fs::copy(root().join("tests/it/docs/host.sh"), home.join("host.sh")).unwrap();
        for name in
            ["actions.py", "api.py", "dns.sh", "load.py", "machine.py", "spec.py", "zones.py"]
        {
            fs::copy(root().join("tests/it/autoscaler/cloud").join(name), home.join(name)).unwrap();
        }
        fs::create_dir(home.join("policies")).unwrap();
        cloud.write("cluster.hcl", SERVER_CONFIG);
        cloud.lab.sh("cloud", &format!("./api.py openapi.json {TOKEN} >api.log 2>&1 &"));
        // An HTTP client needs at least one CA certificate, which a simulated host lacks.
        cloud.sh("mkdir -p /etc/stead /etc/ssl/certs
             cp /usr/share/ca-certificates/mozilla/ISRG_Root_X1.crt /etc/ssl/certs/ca-certificates.crt
             cp cluster.hcl /etc/stead
             stead setup -yes");
        cloud.lab.wait_for("server1", &format!("stead var put -force hetzner token={TOKEN}"));
        cloud.lab.wait_for("cloud", &format!("curl -sf {URL}/fake/report"));
        Some(cloud)
    }

    /// Replaces a file in `/root` of all hosts.
    pub(crate) fn write(&self, name: &str, text: &str) {
        let staged = self.lab.home().join("staged");
        fs::write(&staged, text).unwrap();
        fs::rename(staged, self.lab.home().join(name)).unwrap();
    }

    /// Runs a script on `server1`.
    pub(crate) fn sh(&self, script: &str) -> String {
        self.lab.sh("server1", script)
    }

    /// Runs the real `hcloud` CLI against the stand-in.
    pub(crate) fn hcloud(&self, arguments: &str) -> String {
        self.sh(&format!("HCLOUD_ENDPOINT={URL}/v1 HCLOUD_TOKEN={TOKEN} hcloud {arguments}"))
    }

    /// Returns the names of the project's servers, oldest first.
    pub(crate) fn servers(&self) -> Vec<String> {
        let names = self.hcloud("server list -o noheader -o columns=name");
        names.split_whitespace().map(str::to_owned).collect()
    }

    /// Calls a route under `/fake/`, and returns the report. No request may have been invalid.
    pub(crate) fn control(&self, name: &str) -> Value {
        let report = self.request("10.0.0.2:8080", format!("POST /fake/{name} HTTP/1.0"));
        assert_eq!(report["violations"], serde_json::json!([]));
        report
    }

    /// Returns the response of the agent's API, or null.
    pub(crate) fn get(&self, path: &str) -> Value {
        let file = self.lab.home().with_file_name("server1/lib/stead/server/management.token");
        let token = fs::read_to_string(file).unwrap();
        let head = format!("GET /v1/{path} HTTP/1.0\r\nX-Nomad-Token: {}", token.trim());
        self.request("127.0.0.1:4646", head)
    }

    /// Sends a request from `server1` without starting a process, because the tests poll.
    fn request(&self, address: &'static str, head: String) -> Value {
        let response = self.lab.network("server1").run(move || -> io::Result<String> {
            let mut stream = TcpStream::connect(address)?;
            stream.set_read_timeout(Some(Duration::from_mins(1)))?;
            stream.write_all(format!("{head}\r\nHost: {address}\r\n\r\n").as_bytes())?;
            io::read_to_string(stream)
        });
        let response = response.unwrap_or_default();
        let body = response.split_once("\r\n\r\n").unwrap_or_default().1;
        serde_json::from_str(body).unwrap_or_default()
    }

    /// Waits until the status of a policy satisfies `holds`, and returns it.
    pub(crate) fn await_policy(
        &self,
        name: &str,
        condition: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> Value {
        eventually(&format!("policy {name} {condition}"), || {
            let status = self.get("scaling/status");
            self.write("status.log", &format!("{status:#}"));
            let policy = status["Policies"].as_array()?.iter().find(|it| it["Name"] == name)?;
            holds(policy).then(|| policy.clone())
        })
    }
}

impl Drop for Cloud {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.sh("tail -n 200 *.log machines/*/agent.log || true"));
        }
        self.sh(&format!("curl -s -X POST {URL}/fake/shutdown || true"));
    }
}
