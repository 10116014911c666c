//! Moves data to another node, with the instances of jobs that use it. `stead_transfer` copies the
//! directory trees.

pub mod feature;
