//! Constraints, affinities and spreads as clients send them. Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::{List, list};

/// A condition that a node must meet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Constraint {
    #[serde(rename = "LTarget")]
    pub left: String,
    #[serde(rename = "RTarget")]
    pub right: String,
    pub operand: String,
}

/// A weighted placement preference.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Affinity {
    #[serde(rename = "LTarget")]
    pub left: String,
    #[serde(rename = "RTarget")]
    pub right: String,
    pub operand: String,
    pub weight: Option<i8>,
}

/// Distributes allocations over the values of an attribute.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Spread {
    pub attribute: String,
    pub weight: Option<i8>,
    pub spread_target: List<SpreadTarget>,
}

/// The target percentage of allocations for one attribute value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SpreadTarget {
    pub value: String,
    pub percent: u8,
}

impl Constraint {
    pub(super) fn canonical(self) -> stead_model::Constraint {
        stead_model::Constraint { left: self.left, right: self.right, operator: self.operand }
    }
}

impl Affinity {
    pub(super) fn canonical(self) -> stead_model::Affinity {
        stead_model::Affinity {
            left: self.left,
            right: self.right,
            operator: self.operand,
            weight: self.weight.unwrap_or(50),
        }
    }
}

impl Spread {
    pub(super) fn canonical(self) -> stead_model::Spread {
        let target =
            |t: SpreadTarget| stead_model::SpreadTarget { value: t.value, percent: t.percent };
        stead_model::Spread {
            attribute: self.attribute,
            weight: self.weight.unwrap_or(50),
            targets: list(self.spread_target, target),
        }
    }
}
