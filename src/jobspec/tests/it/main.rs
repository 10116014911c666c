//! Tests of the job file parser against recorded Nomad results and malicious input.
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests panic on unexpected results and print their reports"
)]

mod accepted;
mod functions;
mod hostile;
mod language;
mod layout;
mod refused;
mod support;
