//! Image tests. Images are built from generated archives and busybox, and served by a real registry
//! and by a misbehaving fake.

mod commands;
mod fake;
pub(crate) mod fixture;
mod layers;
mod local;
mod logins;
mod overlay;
mod pull;
pub(crate) mod registry;
mod resilience;
mod sources;
mod store;
mod tasks;
mod update_checks;
