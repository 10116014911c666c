//! Service discovery.
//!
//! - [`catalog`] selects the service instances whose checks pass. Templates and DNS use it.
//! - [`dns`] serves the same instances over DNS.
//!
//! Registrations are stored in their allocations. Nodes report them with the allocation's status,
//! and the command that stops an allocation removes them. The HTTP API lists all registrations
//! regardless of health, as Nomad does.

pub mod catalog;
pub mod dns;
pub mod placed;
