//! The built-in ingress, with real clients, Pebble, Knot and Traefik.

mod addresses;
mod cdn;
mod certificates;
mod cluster;
mod controller;
mod dns_providers;
mod fronts;
pub(crate) mod harness;
mod http3;
mod login;
mod oracle;
pub(crate) mod pebble;
mod protection;
mod proxy;
mod shared;
mod sleep;
mod tls;
mod udp;
mod wake;
