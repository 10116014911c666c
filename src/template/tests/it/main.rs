//! Templates give what Go, consul-template and Nomad were recorded to give.
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests panic on unexpected results and print their reports"
)]

mod fixture;
mod functions;
mod hostile;
mod language;
mod reads;
