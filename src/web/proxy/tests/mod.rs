//! Runs the proxy on a thread, with raw sockets as clients and instances.

mod harness;
mod instances;
mod requests;
mod tunnels;
