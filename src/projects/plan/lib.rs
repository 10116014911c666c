//! The plan of a change to an app. This crate is internal and has no stable API.
//!
//! - [`api`] has the routes that plan, apply and list changes, with their bodies.
//! - [`risk`] names the ways in which a change can do harm, and decides whether it may proceed.
//! - [`compare`] finds the risks between two jobs.
//! - [`access`] gives an older job today's access settings.
//! - [`store`] names the effects on the app's data.
//! - [`clients`] decides whether a rollback would take back an acknowledged write.
//! - [`point`] describes the data that a change has left in the trash.
//!
//! The crate `change` executes a plan.

pub mod access;
pub mod api;
pub mod clients;
pub mod compare;
pub mod counts;
pub mod data;
pub mod hold;
pub mod own_databases;
pub mod point;
mod ports;
mod rights;
pub mod risk;
mod service;
pub mod store;
#[cfg(test)]
mod tests;
pub mod version;
