//! RPC between agents: HTTP/2 over mutual TLS, with request forwarding and reverse connections to
//! nodes.

pub(super) mod callback;
pub(super) mod connection;
pub mod consul_endpoint;
pub mod feature_endpoint;
pub mod forward;
pub mod node_conns;
pub mod node_endpoint;
pub mod peers;
pub mod registration_status;
pub(super) mod reject_log;
pub mod remote_upstream;
pub mod reverse;
pub mod server;
pub mod server_addresses;
pub mod server_picker;
mod shared_jobs;
pub(super) mod unreachable_since;
pub mod vault_endpoint;
pub mod watch_endpoint;
pub(super) mod websocket_proxy;
