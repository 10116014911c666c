//! Scheduler tests on an in-memory cluster, without a server or a real clock.
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests panic on unexpected results and print their reports"
)]

mod harness;

mod constraints;
mod oracle;
mod placement;
mod properties;
mod rolling;
mod scoring;
mod systems;
