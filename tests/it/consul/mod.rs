//! Consul's interfaces: the built-in ones with real clients, and a real Consul server.

mod listener;
