//! Consul's catalog and key-value store, as templates, DNS and Consul's HTTP API read them.
//!
//! A [`Request`] is answered from the replicated state, or by a real Consul server if the agent is
//! configured with one. Each type serializes to Consul's JSON.
//!
//! Pure: no I/O, clock or randomness.

mod catalog;
mod kv;
mod query;

pub use catalog::{
    AgentService, CatalogNode, HealthCheck, HealthStatus, NodeServices, ServiceAddress,
    ServiceEntry,
};
pub use kv::{KV_PREFIX, KvPair, MAX_VALUE_BYTES};
pub use query::{Query, Request, Response};
