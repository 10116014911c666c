//! Deployments from git repositories.

pub mod address;
pub mod fetch;
