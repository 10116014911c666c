//! Tests of the `api` crate against recorded Nomad responses.
#![recursion_limit = "256"]
#![expect(clippy::unwrap_used, reason = "tests panic on unexpected results")]

mod accepted;
mod connect;
mod hostile;
mod jobspec;
mod limits;
mod oracle;
mod plan;
mod refused;
