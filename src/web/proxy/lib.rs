//! The reverse proxy process of the built-in ingress, and the agent's handle to it.
//!
//! ```text
//! agent ──control socket: table, listeners──▶ main thread: accepts, assigns to a worker
//!                                                  │
//!         worker, one per CPU: TLS ─▶ HTTP ─▶ route ─▶ middlewares ─▶ pool ─▶ instance
//! ```
//!
//! A connection stays on its worker, which has a single-threaded runtime and its own connections
//! to the instances. Futures and bodies are therefore not `Send`.
//!
//! The ingress proxy does not depend on the agent. It runs without privileges, and receives its
//! listening sockets and its table over a Unix socket. After an upgrade, the agent passes the
//! sockets to a new proxy, and the old one exits when its connections have closed.
//!
//! The old and the new proxy share the UDP socket of HTTP/3. Only the new one reads it, and
//! forwards the old one's packets by a tag in their connection ID (`udp/shared.rs`).
//!
//! A table lists the instances that may sleep, but not whether they do. The proxy forwards to one
//! under a lease from the instance's node, which it requests through its own agent and renews while
//! requests or tunnels are open (`wake`). Waking therefore needs no new table.

mod activity;
pub mod body;
mod client_auth;
mod connection;
pub mod context;
mod control;
mod front;
#[doc(hidden)]
pub mod fuzz;
mod limits;
mod linger;
pub mod middleware;
pub mod observe;
mod protocol;
mod routing;
mod server;
mod stream;
#[cfg(test)]
mod tests;
mod tunnel;
mod udp;
mod upstream;
mod wake;

pub use client_auth::tls_problems;
pub use control::{Error, FailedBackend, Port, Proxy, Status, VERB};
pub use server::process::{USER_ID, main};
pub use upstream::tls::is_handshake_failure;
