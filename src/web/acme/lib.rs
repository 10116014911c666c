//! Certificates of the built-in ingress, from ACME or a local CA.
//!
//! ```text
//! wanted names ─▶ needs ─▶ plan ──actions──▶ manager ─▶ order ─▶ client ─▶ the CA
//! stored records ───────────▲  ◀──outcomes──    │         └────▶ dns ────▶ a DNS provider
//!        ▲──────────────────────────────────────┘
//! ```
//!
//! The [`manager`] runs on the leader only, so the cluster places one order per name. Every node
//! reads the certificates and challenges from the [`stored`] records. Times are Unix seconds.

mod budget;
mod challenges;
mod client;
mod dns;
pub mod dns_check;
mod explain;
mod front;
pub mod local_ca;
pub mod manager;
pub mod names;
mod needs;
mod order;
mod plan;
pub mod status;
pub mod stored;
pub mod x509;

pub use challenges::Listeners;
pub use dns::addresses::{AddressRecords, Replacement};
pub use needs::Inputs;

/// Seconds per minute.
const MINUTE: i64 = 60;
/// Seconds per hour.
const HOUR: i64 = 60 * MINUTE;
/// Seconds per day.
const DAY: i64 = 24 * HOUR;

/// Returns the time in Unix seconds.
pub fn now() -> i64 {
    stead_sys::clock::unix_nanos() / 1_000_000_000
}
