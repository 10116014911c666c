//! ◇ Who finds whom.
//!
//! - [`catalog`] (◆): the instances of a service that others may be sent to: those whose checks pass. Templates and DNS
//!   ask it.
//! - [`dns`] (◇): the same by name, for every program that can look one up.
//!
//! The entries themselves are parts of allocations: their nodes tell them with everything else, and what is to stop
//! leaves with the command that says so. The API shows all of them, as Nomad does.

pub mod catalog;
pub mod dns;
