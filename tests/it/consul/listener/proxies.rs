//! Real Traefik and Prometheus discover a job through the listener, and follow its update.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;
use stead_testkit::lab::{Isolated, WAIT_TIMEOUT, eventually, task, web_server, with_agent};

use super::{Daemon, ENABLED, curl, get};
use crate::STEAD;

const TRAEFIK: [&str; 7] = [
    "--providers.file.filename=tls.yml",
    "--entrypoints.web.address=127.0.0.1:8080",
    "--providers.consulcatalog.endpoint.address=127.0.0.1:8500",
    "--providers.consulcatalog.exposedbydefault=false",
    "--providers.consulcatalog.watch=true",
    "--global.checknewversion=false",
    "--global.sendanonymoususage=false",
];

const PROMETHEUS: &str = "
scrape_configs:
  - job_name: consul
    consul_sd_configs:
      - server: 127.0.0.1:8500
        tags: [traefik.enable=true]
        refresh_interval: 1s
";

const GROUP: &str = r#"
count = 2
network {
  mode = "bridge"
  port "http" {
    to = 80
  }
}
update {
  min_healthy_time = "100ms"
}
service {
  name = "web"
  port = "http"
  tags = ["traefik.enable=true", "traefik.http.routers.web.rule=PathPrefix(`/`)"]
  meta {
    job = "${NOMAD_JOB_NAME}"
  }
  tagged_addresses {
    public = "192.0.2.7"
  }
  weights {
    passing = 5
    warning = 2
  }
  check {
    name     = "index"
    type     = "http"
    path     = "/"
    interval = "1s"
    timeout  = "1s"
  }
}
"#;

/// Without one, Traefik generates an RSA key for every change, which has no time limit beside
/// other tests.
fn write_default_certificate(test: &Isolated) {
    let own = rcgen::generate_simple_self_signed(["web".to_owned()]).unwrap();
    let files = json!({
        "certFile": test.agent.job("cert.pem", &own.cert.pem()),
        "keyFile": test.agent.job("key.pem", &own.signing_key.serialize_pem()),
    });
    let config = json!({ "tls": { "stores": { "default": { "defaultCertificate": files } } } });
    test.agent.job("tls.yml", &config.to_string());
}

/// Submits a version of the job. Its server is killed without a chance to finish requests.
fn submit(test: &Isolated, version: &str) {
    let server = task("t", "docker", "", "", &web_server(version, "80"));
    test.submit("web", "service", &format!("{GROUP}{server}"));
}

fn wait_for_deployment(test: &Isolated, version: u64) {
    eventually("the deployment has succeeded", || {
        let deployment = test.agent.api("/v1/job/web/deployment");
        (deployment["JobVersion"] == version && deployment["Status"] == "successful").then_some(())
    });
}

/// Returns the page that Traefik serves, or else its whole response.
fn page() -> String {
    let mut response = String::new();
    let exchanged = TcpStream::connect("127.0.0.1:8080").and_then(|mut stream| {
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        stream.write_all(b"GET / HTTP/1.0\r\nHost: web\r\n\r\n")?;
        stream.read_to_string(&mut response)
    });
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.contains(" 200 OK") => body.trim().to_owned(),
        Some(_) | None => format!("{exchanged:?} {response}"),
    }
}

/// Stops the load also when the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns the responses to continuous requests during `work`.
fn under_load(work: impl FnOnce()) -> Vec<String> {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut pages = Vec::new();
            while !is_done.load(Ordering::Relaxed) {
                pages.push(page());
                std::thread::park_timeout(Duration::from_millis(10));
            }
            pages
        });
        let stop = StopOnDrop(&is_done);
        work();
        drop(stop);
        load.join().unwrap()
    })
}

#[test]
fn traefik_fails_no_request_during_an_update_and_prometheus_finds_the_targets() {
    let programs = ["traefik", "prometheus"].map(stead_testkit::conda_program);
    let [Some(traefik), Some(prometheus)] = programs else { return };
    with_agent(STEAD, ENABLED, move |test| {
        let dir = test.agent.dir();
        write_default_certificate(test);
        let _traefik = Daemon::start(&traefik, dir, &TRAEFIK);
        test.agent.job("prometheus.yml", PROMETHEUS);
        // The default storage path is the agent's data directory.
        let args = ["--web.listen-address=127.0.0.1:9090", "--storage.tsdb.path=tsdb"];
        let _prometheus = Daemon::start(&prometheus, dir, &args);
        submit(test, "one");
        wait_for_deployment(test, 0);
        check_instance();
        // Traefik needs up to two seconds to add the second instance, which the wait before the
        // first stop covers.
        eventually("Traefik routes to the job", || (page() == "one").then_some(()));
        let pages = under_load(|| {
            submit(test, "two");
            wait_for_deployment(test, 1);
        });
        let failed: Vec<_> = pages.iter().filter(|page| *page != "one" && *page != "two").collect();
        assert!(failed.is_empty(), "{} of {} failed: {:?}", failed.len(), pages.len(), failed[0]);
        assert!(pages.len() > 20 && pages.last().is_some_and(|page| page == "two"), "{pages:?}");
        println!("{} requests, none failed", pages.len());
        eventually("Prometheus has a target with the service's metadata", || {
            let targets = curl("http://127.0.0.1:9090/api/v1/targets", &[]).json();
            let labels = &targets["data"]["activeTargets"][0]["discoveredLabels"];
            (labels["__meta_consul_service_metadata_job"] == "web").then_some(())
        });
    });
}

fn check_instance() {
    let instances = get("health/service/web?passing").json();
    assert_eq!(instances.as_array().map(Vec::len), Some(2), "{instances}");
    let (service, checks) = (&instances[0]["Service"], &instances[0]["Checks"]);
    assert!(service["ID"].as_str().unwrap().ends_with("-group-g-web-http"), "{service}");
    assert_eq!(service["Meta"], json!({ "external-source": "nomad", "job": "web" }));
    assert_eq!(service["Weights"], json!({ "Passing": 5, "Warning": 2 }));
    let public = json!({ "Address": "192.0.2.7", "Port": service["Port"] });
    assert_eq!(service["TaggedAddresses"]["public"], public);
    assert_eq!([&checks[0]["CheckID"], &checks[1]["Name"]], ["serfHealth", "index"]);
}
