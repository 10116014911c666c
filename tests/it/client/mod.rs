//! The node, with servers made of memory.

mod alloc_lifecycle;
mod endpoint;
mod recovery;
mod support;
mod templates;
mod workloads;
