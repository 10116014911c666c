//! Consul's catalog and key-value store, as templates, DNS and Consul's HTTP API read them.
//!
//! A [`Request`] is answered from the replicated state, or by a real Consul server if the agent is
//! configured with one. Each type serializes to Consul's JSON.
//!
//! Pure: no I/O, clock or randomness.

mod catalog;
mod details;
mod external;
mod kv;
mod query;
mod stored_key;

pub use catalog::{
    AgentService, CatalogNode, HealthCheck, HealthStatus, NodeServices, ServiceAddress,
    ServiceEntry,
};
pub use details::{API_PORT_ATTRIBUTE, CheckDetails, ServiceDetails};
pub use external::{
    CheckUpdate, ExternalChange, ExternalCheck, ExternalDeregistration, ExternalError,
    ExternalNode, ExternalRegistration,
};
pub use kv::{KV_PREFIX, KvPair, MAX_VALUE_BYTES};
pub use query::{Query, Request, Response};
pub use stored_key::{MAX_KEY_BYTES, check_key, decode_items, encode_items, variable_key};
