//! Checks that scheduling never waits for a timer and that concurrent jobs do not block each other.
//! Not a benchmark.

use std::time::{Duration, Instant};

use stead_model::*;

use super::harness::{Harness, job, key, node};

#[tokio::test(flavor = "multi_thread")]
async fn many_jobs_are_registered_and_evaluated_soon() {
    const JOBS: usize = 300;
    let harness = Harness::new().await;
    harness.server.register_node(node("a", 1_000_000, 1_000_000)).await.unwrap();
    #[expect(clippy::disallowed_methods, reason = "the test measures elapsed time")]
    let start = Instant::now();
    let all = (0..JOBS).map(|i| harness.register(job(&format!("job-{i}"), JobType::Service, 1, 1)));
    futures::future::join_all(all).await;
    let registered = start.elapsed();
    let state = harness.until("all are placed", |state| state.allocs().count() == JOBS).await;
    let placed = start.elapsed();
    println!("{JOBS} jobs registered in {registered:?}, placed in {placed:?}");
    assert!(placed < Duration::from_secs(10));
    assert!(state.job(&key("job-0")).is_some());
    harness.shutdown().await;
}
