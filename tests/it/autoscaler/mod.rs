//! The built-in autoscaler.

mod cloud;
mod servers;
