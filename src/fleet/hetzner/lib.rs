//! The client of the Hetzner Cloud API, for the autoscaler and the ingress's floating IPs.
//! This crate is internal. Only the items that `stead_autoscaler` re-exports are stable.

mod actions;
mod api;
mod floating;
pub mod labels;
mod pace;
mod template;
#[cfg(test)]
mod tests;

pub use actions::Progress;
pub use api::{Api, ApiError, Protection, Server};
pub use floating::FloatingIp;
pub use labels::Group;
pub use template::{Agent, Binary, Template};

/// URL of the Hetzner Cloud API.
pub const DEFAULT_ENDPOINT: &str = "https://api.hetzner.cloud/v1";
