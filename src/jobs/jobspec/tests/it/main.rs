//! Tests of the job file parser against recorded Nomad results and malicious input.
#![expect(clippy::unwrap_used, reason = "tests panic on unexpected results")]

mod accepted;
mod encodings;
mod functions;
mod hostile;
mod language;
mod layout;
mod refused;
mod support;
mod syntax;
mod volumes;
