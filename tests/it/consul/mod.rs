//! Consul's interfaces: the built-in ones with real clients, and a real Consul server.

mod dns;
mod listener;
mod login;
mod real;
pub(crate) mod server;
