//! Tests of the WireGuard mesh, with real agents in network namespaces.

mod apps;
pub(crate) mod lab;
mod paths;
mod traffic;
mod tunnel;
mod upgrade;
