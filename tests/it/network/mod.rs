//! The network room with real links, in namespaces that each test makes for itself: a "host" in which the room is
//! opened, and a "client" machine beside it that is also the host's way to the world.

mod dns;
mod drop_policy;
mod harness;
mod port_reservation;
mod reachability;
mod repair;
mod restart;
mod teardown;
