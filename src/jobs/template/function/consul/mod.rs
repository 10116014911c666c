//! The functions that read Consul's catalog and key-value store, with the names, order and fields
//! of consul-template. Pure: no I/O, clock or randomness.

pub(super) mod catalog;
pub(super) mod group;
pub(super) mod kv;
pub(super) mod query;
mod records;
