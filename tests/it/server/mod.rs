//! A server over a log in memory, with nodes that obey: what happens from registering a job to its allocations.

pub(crate) mod harness;

mod lifecycle;
mod nodes;
mod rollouts;
mod speed;
mod variables;
