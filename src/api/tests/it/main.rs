//! Tests of the `api` crate against recorded Nomad responses.
#![recursion_limit = "256"]
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests panic on unexpected results and print their reports"
)]

mod hostile;
mod jobspec;
mod oracle;
mod plan;
mod refused;
