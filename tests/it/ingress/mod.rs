//! The built-in ingress, with real clients, Pebble, Knot and Traefik.

mod certificates;
mod dns_providers;
mod login;
mod oracle;
pub(crate) mod pebble;
mod proxy;
