//! Tests of the client against in-memory servers.

mod alloc_lifecycle;
mod endpoint;
mod failures;
mod recovery;
mod support;
mod templates;
mod workloads;
