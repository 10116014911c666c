//! The decisions behind federated regions. `cluster::federation` in the agent does the I/O.
//!
//! - [`directory`]: the other regions, with their CAs and servers.
//! - [`swim`]: discovery and failure detection of servers, with the SWIM library `foca`.
//! - [`replication`]: the steps that bring a region's copies in line with the authoritative region.

pub mod directory;
pub mod replication;
pub mod swim;
