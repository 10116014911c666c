//! Template tests, including comparisons with recorded output of Go, consul-template and Nomad.
#![expect(clippy::unwrap_used, reason = "tests panic on unexpected results")]

mod consul_vault;
mod env_files;
mod fixture;
mod functions;
mod hostile;
mod language;
mod reads;
