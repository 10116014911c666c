//! Measures the first response of a sleeping app, compared with stead's own start of the same
//! container in the same round.
//!
//! Run as root: `cargo bench --bench wake [-- <directory> [<rounds>]]`.
//!
//! The start is timed as in the benchmark `start`: from the submission until the allocation runs.
//! The response is timed from the connection to the ingress until the end of the body.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[expect(dead_code, reason = "the agent needs an `ingress` block")]
#[path = "common/agent.rs"]
mod agent;
#[path = "common/http_client.rs"]
mod http_client;
#[expect(dead_code, reason = "Docker and Podman do not take part")]
#[path = "common/image.rs"]
mod image;
#[expect(dead_code, reason = "only containers are measured")]
#[path = "common/jobs.rs"]
mod jobs;
#[path = "common/table.rs"]
mod table;
#[path = "common/times.rs"]
mod times;

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use agent::{Agent, eventually, pause};
use jobs::{Workload, job, submit, wait_until};
use serde_json::{Value, json};
use stead_sys::clock::monotonic;
use table::{check_budget, row, show};
use times::{millis, quantile, ratio};

/// Time for a task to install its signal handler, or to exit.
const SETTLE_TIME: Duration = Duration::from_millis(300);

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let rounds: usize = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(30);
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let image = image::build(&dir.path().canonicalize().unwrap());
    let work = Workload::Container { image: &image.layout };
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let ingress = json!({ "entry_point": { "web": { "address": proxy } } });
    let agent = Agent::start_with(&agent::binary(), &parent, &[("ingress", ingress)]);
    let mut wire = agent.wire();
    submit(&mut wire, &sleeping_job(work));
    let (mut starts, mut responses) = (Vec::new(), Vec::new());
    table::load("before");
    for round in 0..rounds {
        let is_sleeping = |response: &String| response.ends_with("sleeping\n");
        eventually("the app sleeps", || get(proxy, "/health").ok().filter(is_sleeping));
        pause(SETTLE_TIME);
        let requested = monotonic();
        let response = get(proxy, "/").unwrap();
        responses.push(millis(requested.elapsed()));
        assert!(response.ends_with("here\n"), "{response}");
        pause(SETTLE_TIME);

        let (id, submitted) = (format!("bench-{round}"), monotonic());
        submit(&mut wire, &job(&id, work, 1));
        wait_until(&mut wire, &id, "running", 1);
        starts.push(millis(submitted.elapsed()));
        pause(SETTLE_TIME);
        wire.send("DELETE", &format!("/v1/job/{id}"), "").json();
        wait_until(&mut wire, &id, "complete", 1);
    }
    table::load("after");
    table::head(&["", "p50 ms", "p99 ms", "ratio to the start, same round", "budget"]);
    let budget = check_budget('≤', 1.5, ratio(&responses, &starts));
    for (name, own, budget) in
        [("container start", &starts, String::new()), ("first response", &responses, budget)]
    {
        let (p50, p99) = (show(quantile(own, 0.5)), show(quantile(own, 0.99)));
        row(&[name.to_owned(), p50, p99, show(ratio(own, &starts)), budget]);
    }
}

fn sleeping_job(work: Workload<'_>) -> String {
    let mut body: Value = serde_json::from_str(&job("app", work, 1)).unwrap();
    body["Job"]["Meta"] =
        json!({ "stead_sleep_after": "1s", "stead_sleep_ignore_paths": "/health" });
    body["Job"]["TaskGroups"][0]["Services"] = json!([{
        "Name": "app",
        "Provider": "nomad",
        "PortLabel": "http",
        "Tags": ["ingress=app.internal entrypoints=web"],
    }]);
    body.to_string()
}

fn get(proxy: SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(proxy)?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: app.internal\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
