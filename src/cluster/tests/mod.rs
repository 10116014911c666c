//! A server's port and those who dial it, on loopback: honest, mistaken and hostile.

mod handshake;
mod harness;
mod reverse;
mod servers;
