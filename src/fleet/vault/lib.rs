//! Client of a Vault server.
//!
//! [`Client`] sends each request once, and keeps no state but its connections. The node's `vault`
//! module retries, caches and renews.

mod client;
mod config;
mod error;
mod secrets;
mod token;

pub use client::{Client, Health};
pub use config::{Connection, NodeSettings};
pub use error::Error;
pub use token::{Renewal, Token};
