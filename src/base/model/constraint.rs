//! Placement rules: constraints, affinities and spreads. Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::go_json;

/// A condition that a node must meet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Constraint {
    /// The attribute, usually interpolated: `${attr.kernel.name}`.
    #[serde(rename = "LTarget")]
    pub left: String,
    /// The value to compare with.
    #[serde(rename = "RTarget")]
    pub right: String,
    /// One of Nomad's operators.
    #[serde(rename = "Operand")]
    pub operator: String,
}

/// A placement preference.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Affinity {
    /// The attribute.
    #[serde(rename = "LTarget")]
    pub left: String,
    /// The value to compare with.
    #[serde(rename = "RTarget")]
    pub right: String,
    /// One of Nomad's operators.
    #[serde(rename = "Operand")]
    pub operator: String,
    /// Weight from -100 to 100. A negative weight is an anti-affinity.
    pub weight: i8,
}

/// Distributes allocations over the values of an attribute.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Spread {
    /// The attribute.
    pub attribute: String,
    /// Weight from 1 to 100.
    pub weight: i8,
    /// Target share of each value. Empty means an even spread.
    #[serde(rename = "SpreadTarget", with = "go_json")]
    pub targets: Vec<SpreadTarget>,
}

/// Target share of allocations for one attribute value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SpreadTarget {
    /// The attribute's value.
    pub value: String,
    /// Share in percent, 0 to 100.
    pub percent: u8,
}
