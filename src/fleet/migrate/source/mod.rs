//! The routes and responses of the sources. An object that is copied as it is stays JSON.

pub(crate) mod consul;
pub(crate) mod nomad;
pub(crate) mod vault;
