//! Tests of the WireGuard mesh, with real agents in network namespaces.

pub(crate) mod lab;
