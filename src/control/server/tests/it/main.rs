//! Tests of a server with an in-memory log and fake nodes, from job registration to running
//! allocations.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod csi;
mod failures;
mod gates;
mod harness;
mod holds;
mod lifecycle;
mod nodes;
mod one_time_tokens;
mod rollouts;
mod variables;
