//! Tests of the RPC listener on loopback, with valid, misconfigured and untrusted peers.

mod handshake;
mod harness;
mod reverse;
mod servers;
