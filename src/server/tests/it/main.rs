//! Tests of a server with an in-memory log and fake nodes, from job registration to running
//! allocations.

pub(crate) mod harness;

mod csi;
mod failures;
mod lifecycle;
mod nodes;
mod one_time_tokens;
mod rollouts;
mod speed;
mod variables;
