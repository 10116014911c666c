//! Template tests, including comparisons with recorded output of Go, consul-template and Nomad.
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
