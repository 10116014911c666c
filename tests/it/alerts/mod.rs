//! Alerts, from the events of a real agent to the servers that receive them.

pub(crate) mod receiver;
