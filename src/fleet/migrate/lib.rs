//! Import from Nomad, Consul and Vault, and the report on jobs.
//!
//! ```text
//! source ──Reader (GET only)──▶ nomad, consul, vault ──▶ Plan ──report──▶ operator
//! stead  ──Reader─────────────▶        ledger             └────apply────▶ stead
//! ```
//!
//! An importer reads both sides and returns a [`Plan`], which is printed before it is applied.
//! `check` judges jobs, for the import from Nomad and for `stead job check`. The CLI provides the
//! connections and prints the results.

mod api;
pub mod check;
pub mod consul;
pub mod identify;
mod ledger;
pub mod nomad;
pub mod omitted;
mod plan;
pub mod report;
pub mod traefik;
pub mod vault;

pub use api::{ApiError, MAX_RESPONSE_BYTES, Method, Reader, Reply, Transport};
pub use plan::{Action, Change, Conflicts, Plan};
