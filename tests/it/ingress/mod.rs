//! The built-in ingress, with real clients, Pebble, Knot and Traefik.
