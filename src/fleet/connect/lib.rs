//! The Connect proxy, service identities and intentions. [`feature`] runs them in the agent.
//!
//! The proxy outlives the agent (`stead_sys::daemon`). It has one child that keeps root, and only
//! creates sockets in the allocations' namespaces.

pub mod catalog;
pub mod feature;
pub mod identity;
pub mod intentions;
pub mod plan;
pub mod proxy;
