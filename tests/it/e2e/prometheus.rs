//! A real Prometheus, with the documented configuration, scrapes an agent and its tasks.

use std::process::{Child, Command, Stdio};

use serde_json::Value;
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

/// A job with one task that uses some memory.
const JOB: &str = r#"
job "shop" {
  update {
    min_healthy_time = "0s"
  }
  group "app" {
    task "web" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1d"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
"#;

pub(crate) struct Prometheus {
    child: Child,
    port: u16,
}

impl Prometheus {
    /// Starts Prometheus with the documented configuration, changing only the agent's port and the
    /// scrape interval.
    pub(crate) fn scraping(agent: &Agent, port: u16) -> Self {
        let page = stead_testkit::docs::Page::read("docs/guides/monitoring.md");
        let shown = &page.section("Metrics").blocks[0].text;
        let address = agent.address().trim_start_matches("http://");
        let text = shown.replace("127.0.0.1:4646", address);
        let path = agent.dir().join("prometheus.yml");
        std::fs::write(&path, format!("global:\n  scrape_interval: 1s\n{text}")).unwrap();
        let child = Command::new("prometheus")
            .arg(format!("--config.file={}", path.display()))
            .arg(format!("--storage.tsdb.path={}", agent.dir().join("prometheus").display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Self { child, port }
    }

    /// Whether a query returns any series.
    fn finds(&self, query: &str) -> bool {
        let url = format!("http://127.0.0.1:{}/api/v1/query", self.port);
        let out = Command::new("curl")
            .args(["-sG", "--max-time", "5", &url, "--data-urlencode"])
            .arg(format!("query={query}"))
            .output()
            .unwrap();
        let response: Value = serde_json::from_slice(&out.stdout).unwrap_or_default();
        response["data"]["result"].as_array().is_some_and(|found| !found.is_empty())
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[test]
fn prometheus_scrapes_an_agent_and_its_tasks() {
    if !require_root() {
        return;
    }
    if !stead_testkit::require_program("prometheus") {
        return;
    }
    let agent = Agent::start(STEAD);
    let job = agent.job("shop.hcl", JOB);
    agent.ok(&["job", "run", &job]);
    let prometheus = Prometheus::scraping(&agent, 9090);
    for holds in [
        "up{job=\"stead\"} == 1",
        "nomad_nomad_job_summary_running{exported_job=\"shop\"} == 1",
        "nomad_client_allocs_memory_usage{task=\"web\"} > 0",
        "nomad_client_allocs_memory_allocated{task=\"web\"} == 32 * 1024 * 1024",
        "sum(nomad_client_host_cpu_total) > 0",
        "nomad_autopilot_healthy == 1",
        "nomad_nomad_autopilot_healthy == 1",
        "nomad_client_allocs_running{task=\"web\"} == 1",
        "nomad_client_allocs_failed{task=\"web\"} == 0",
        "nomad_nomad_job_register_count == 1",
        "nomad_nomad_plan_apply_count >= 1",
        "nomad_nomad_worker_invoke_scheduler_service_sum > 0",
        "nomad_raft_commitTime{quantile=\"0.99\"} > 0",
        "nomad_raft_peers == 1",
        "nomad_nomad_rpc_request >= nomad_nomad_rpc_query",
        "stead_http_requests{code=\"2xx\"} > 1",
    ] {
        eventually(holds, || prometheus.finds(holds).then_some(()));
    }

    let shown = agent.ok(&["operator", "metrics", "-format", "prometheus"]);
    assert!(shown.contains("# TYPE nomad_client_uptime gauge"), "{shown}");
    let names = agent.ok(&["operator", "metrics", "-t", "{{range .Gauges}}{{.Name}} {{end}}"]);
    assert!(names.contains("nomad.raft.applied_index"), "{names}");
}
