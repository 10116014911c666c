//! The built-in autoscaler.

mod cloud;
mod groups;
mod servers;
