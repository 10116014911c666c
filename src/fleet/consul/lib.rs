//! Client of a Consul server, and a Consul-compatible HTTP API.

pub mod api;
pub mod client;
pub mod config;

pub use client::{Client, Error};
pub use config::{Connection, ConsulConfig, Secret};
