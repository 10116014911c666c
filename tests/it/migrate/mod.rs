//! Import from real Nomad, Consul and Vault servers, and `stead job check`.

mod guide;
mod job_check;
mod scenarios;
mod start_check;
