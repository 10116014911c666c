//! Scaling policies in nomad-autoscaler's format. Pure: no I/O, clock or randomness.

use crate::target::Target;

/// A valid policy, with its defaults applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    /// `<job>/<group>` for a job's policy. For a file's policy, the label of the `scaling` block,
    /// which is unique among the files and has 1 to 128 characters of any kind.
    pub name: String,
    pub min: i64,
    pub max: i64,
    pub target: Target,
}
