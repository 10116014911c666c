//! The Connect proxy, service identities and intentions.

pub mod catalog;
pub mod identity;
pub mod intentions;
pub mod plan;
pub mod proxy;
