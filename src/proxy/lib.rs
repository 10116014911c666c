//! The reverse proxy process of the built-in ingress.
