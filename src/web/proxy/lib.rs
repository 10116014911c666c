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
