//! Certificates of the built-in ingress, from ACME or a local CA.
