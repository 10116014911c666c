//! Network tests with real links. Each test creates two namespaces: a "host" that runs the network
//! actor, and a "client" that is also the host's default gateway.

mod dns;
mod drift;
mod drop_policy;
mod exposure;
mod fixture;
mod handover;
mod ipv4_only;
mod isolation;
mod port_reservation;
pub(crate) mod public_server;
mod reachability;
mod repair;
mod restart;
mod teardown;
mod undeclared;
