//! RPC between agents: HTTP/2 over mutual TLS, with request forwarding and reverse connections to
//! nodes.

pub(super) mod connection;
pub(crate) mod consul_endpoint;
pub(crate) mod feature_endpoint;
pub(crate) mod forward;
pub(crate) mod node_conns;
pub(crate) mod node_endpoint;
pub(crate) mod peers;
pub(crate) mod registration_status;
pub(super) mod reject_log;
pub(crate) mod remote_upstream;
pub(crate) mod reverse;
pub(crate) mod server;
pub(crate) mod server_addresses;
pub(crate) mod server_picker;
pub(super) mod unreachable_since;
pub(crate) mod vault_endpoint;
pub(crate) mod watch_endpoint;
pub(super) mod websocket_proxy;
