//! The built-in ingress, with real clients, Pebble, Knot and Traefik.

pub(crate) mod pebble;
mod proxy;
