//! Server membership: bootstrap, join, health probes and changes of the voter count.

pub(crate) mod bootstrap;
pub(crate) mod bootstrap_expect;
pub(crate) mod recovery_check;
pub(crate) mod resize;
pub(crate) mod server_health;
