//! Helpers shared by the tests of all crates. Only a dev-dependency.

pub mod deep_tree;
pub mod docs;
mod golden;
#[cfg(feature = "lab")]
pub mod lab;
mod programs;
mod recorded;
mod skip;

pub use golden::assert_golden;
pub use programs::{conda_program, prebuilt};
pub use recorded::{Report, conformance, conformance_path};
pub use skip::{require, require_program, require_root, skip};
