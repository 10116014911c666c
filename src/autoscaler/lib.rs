//! Scaling policies, strategies and the Hetzner Cloud target.

pub mod hetzner;
pub mod nodes;
pub mod policy;
pub mod settings;
pub mod target;
