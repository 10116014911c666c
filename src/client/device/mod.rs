//! GPUs and other devices of this node.

pub mod cdi;
