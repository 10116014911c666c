//! Counts a job's allocations per value of a node property, for `distinct_property` and `spread`.
//! Also detects `distinct_hosts`. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::{Allocation, Constraint, Node};

use super::constraint::{DISTINCT_HOSTS, DISTINCT_PROPERTY, resolve};
use super::input::Lookup;

/// Allocation counts per value of one node property.
#[derive(Debug, Clone)]
pub struct PropertySet {
    /// The property, for example `${meta.rack}`.
    pub attribute: String,
    /// The group whose allocations are counted, or `None` for the whole job.
    group: Option<String>,
    counts: BTreeMap<String, i64>,
}

impl PropertySet {
    /// Counts the non-terminal allocations in `allocs`.
    pub fn of<'a>(
        attribute: &str,
        group: Option<&str>,
        allocs: impl IntoIterator<Item = &'a Allocation>,
        lookup: &dyn Lookup,
    ) -> Self {
        let mut property = Self {
            attribute: attribute.to_owned(),
            group: group.map(str::to_owned),
            counts: BTreeMap::new(),
        };
        for alloc in allocs.into_iter().filter(|alloc| !alloc.is_terminal()) {
            if let Some(node) = lookup.node(&alloc.node_id) {
                property.change(&alloc.task_group, &node, 1);
            }
        }
        property
    }

    /// Records that an allocation of `group` is added to (`by` = 1) or removed from (`by` = -1)
    /// `node`.
    pub fn change(&mut self, group: &str, node: &Node, by: i64) {
        if self.group.as_deref().is_some_and(|only| only != group) {
            return;
        }
        let Some(value) = resolve(&self.attribute, node) else { return };
        if let Some(count) = self.counts.get_mut(value) {
            *count += by;
            if *count <= 0 {
                self.counts.remove(value);
            }
        } else if by > 0 {
            self.counts.insert(value.to_owned(), by);
        }
    }

    /// Returns the number of allocations on nodes with this value.
    pub fn used(&self, value: &str) -> i64 {
        self.counts.get(value).copied().unwrap_or(0)
    }

    /// Returns the counts of all values in use.
    pub fn counts(&self) -> &BTreeMap<String, i64> {
        &self.counts
    }
}

/// A `distinct_property` constraint with its limit.
#[derive(Debug, Clone)]
pub struct DistinctProperty {
    usage: PropertySet,
    limit: i64,
}

impl DistinctProperty {
    /// Builds one checker per `distinct_property` in `constraints`. `group` is `None` for job-level
    /// constraints.
    pub fn among<'a>(
        constraints: &'a [Constraint],
        group: Option<&'a str>,
        allocs: &'a [std::sync::Arc<Allocation>],
        lookup: &'a dyn Lookup,
    ) -> impl Iterator<Item = Self> + 'a {
        constraints.iter().filter(|c| c.operator == DISTINCT_PROPERTY).map(move |constraint| Self {
            usage: PropertySet::of(&constraint.left, group, allocs.iter().map(|a| &**a), lookup),
            limit: constraint.right.parse().unwrap_or(1),
        })
    }

    /// Checks whether `node` can take another allocation. The error is the reason shown in
    /// placement metrics.
    pub fn allows(&self, node: &Node) -> Result<(), String> {
        let attribute = &self.usage.attribute;
        let Some(value) = resolve(attribute, node) else {
            return Err(format!(
                "missing property \"{}\"",
                attribute.trim_matches(['$', '{', '}'])
            ));
        };
        let used = self.usage.used(value);
        if used < self.limit {
            return Ok(());
        }
        Err(format!(
            "distinct_property: {}={value} used by {used} allocs",
            attribute.trim_start_matches("${").trim_end_matches('}')
        ))
    }

    /// Records that an allocation of `group` is added to (`by` = 1) or removed from (`by` = -1)
    /// `node`.
    pub fn change(&mut self, group: &str, node: &Node, by: i64) {
        self.usage.change(group, node, by);
    }
}

/// Whether `constraints` include `distinct_hosts`. As in Nomad, the value `false` disables it.
pub fn has_distinct_hosts(constraints: &[Constraint]) -> bool {
    constraints.iter().any(|c| c.operator == DISTINCT_HOSTS && c.right != "false")
}
