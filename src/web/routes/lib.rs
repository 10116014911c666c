//! The routes of the built-in ingress.
//!
//! ```text
//! services and their tags ──┐
//! agent settings ───────────┴─▶ routes ──▶ Table ──control socket──▶ `stead-proxy`
//! certificates, from `stead-acme` ───────────▲
//! ```
//!
//! Pure: no I/O, clock or randomness.

pub mod access_log;
pub mod acme_settings;
mod allowance;
#[doc(hidden)]
pub mod audience;
mod compat;
pub mod extensions;
pub mod external;
pub mod front;
#[doc(hidden)]
pub mod fuzz;
pub mod host;
pub mod login_message;
pub mod middleware;
pub mod options;
pub mod routes;
pub mod rule;
pub mod settings;
pub mod spelling;
pub mod statistics;
pub mod table;
mod tags;
pub mod tls_options;
pub mod udp;
pub mod wake;

pub use ipnet::IpNet;

pub use self::routes::{extended_routes, routes};
pub use self::settings::Settings;
