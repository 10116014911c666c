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
mod source;
pub mod vault;

/// Traefik's own configuration, as far as its job shows it.
pub mod traefik {
    pub use stead_traefik::{NO_TRAEFIK, Traefik, fuzz, is_traefik};
}

pub use api::{ApiError, MAX_RESPONSE_BYTES, Method, Reader, Reply, Transport};
pub use plan::{Action, Change, Conflicts, Plan};
