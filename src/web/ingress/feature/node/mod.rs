//! A node's part of the ingress.
//!
//! - `controller` follows the feed and drives the proxy.
//! - `client_link` makes allocations wait for the proxy.
//! - `login` serves routes with a login and the web UI. `access_log` and `metrics` export traffic.
//! - `wake` serves the proxy's calls about sleeping apps.

pub(super) mod access_log;
pub(super) mod client_link;
pub(super) mod controller;
pub(super) mod lan;
pub(super) mod login;
pub(super) mod metrics;
mod wake;
