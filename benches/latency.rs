//! Measures two delays that must not contain a timer: fingerprinting the host, and placing 300 jobs
//! that are registered at once. Run with `cargo bench --bench latency`.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[expect(dead_code, reason = "the benchmark needs only a part of the server's harness")]
#[path = "../src/control/server/tests/it/harness.rs"]
mod harness;
#[path = "common/table.rs"]
mod table;

use std::hint::black_box;
use std::time::Duration;

use harness::{Harness, job, node};
use stead_client::{ClientConfig, fingerprint};
use stead_model::JobType;
use stead_sys::clock::monotonic;
use table::{check_budget, head, row, show};

const JOBS: usize = 300;

fn time_fingerprint() -> Duration {
    let dir = tempfile::tempdir().unwrap();
    let config = ClientConfig::new(dir.path().to_owned(), dir.path().to_owned());
    let started = monotonic();
    black_box(fingerprint::detect(&config));
    started.elapsed()
}

async fn time_placement() -> Duration {
    let harness = Harness::new().await;
    harness.server.register_node(node("a", 1_000_000, 1_000_000)).await.unwrap();
    let started = monotonic();
    let all = (0..JOBS).map(|i| harness.register(job(&format!("job-{i}"), JobType::Service, 1, 1)));
    futures::future::join_all(all).await;
    harness.until("all are placed", |state| state.allocs().count() == JOBS).await;
    let elapsed = started.elapsed();
    harness.shutdown().await;
    elapsed
}

#[tokio::main]
async fn main() {
    table::load("before");
    head(&["operation", "ms", "budget"]);
    for (name, time, budget_ms) in [
        ("fingerprint the host".to_owned(), time_fingerprint(), 200.0),
        (format!("register and place {JOBS} jobs"), time_placement().await, 10_000.0),
    ] {
        let ms = Some(time.as_secs_f64() * 1000.0);
        row(&[name, show(ms), check_budget('≤', budget_ms, ms)]);
    }
}
