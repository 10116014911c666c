//! The built-in autoscaler.

pub(crate) mod cloud;
mod groups;
mod servers;
