//! The Connect proxy, service identities and intentions. [`feature`] runs them in the agent.

pub mod catalog;
pub mod feature;
pub mod identity;
pub mod intentions;
pub mod plan;
pub mod proxy;
