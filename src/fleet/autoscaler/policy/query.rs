//! The queries of checks. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::{JobKey, Nanos};

use crate::target::{GroupTarget, Pool, Target};

const EXPECTED_OF_GROUP: &str = "`avg`, `min`, `max` or `sum`, followed by `_cpu`, `_memory`, \
    `_cpu-allocated` or `_memory-allocated`; hint: PromQL needs `source = \"prometheus\"`";
const EXPECTED_OF_NODES: &str = "`percentage-allocated_cpu` or `percentage-allocated_memory`; \
    hint: PromQL needs `source = \"prometheus\"`";

/// The source of a check's values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Query {
    /// The usage of a group's running allocations.
    Usage(UsageQuery),
    /// The percentage of a pool's capacity that allocations reserve.
    Allocated(Pool, Resource),
    Prometheus(PrometheusQuery),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageQuery {
    pub of: GroupTarget,
    pub aggregate: Aggregate,
    pub resource: Resource,
    /// Whether the value is a percentage of the reservation. Otherwise it is a percentage of one
    /// core, or bytes.
    pub is_relative: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrometheusQuery {
    /// Label of the agent's `apm` block.
    pub source: String,
    pub expression: String,
    /// `None` for an instant query.
    pub window: Option<Nanos>,
    pub offset: Nanos,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aggregate {
    Average,
    Min,
    Max,
    Sum,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    Cpu,
    Memory,
}

/// Parses a query of the cluster's own metrics. A short query, such as `avg_cpu`, refers to
/// `target`. The error describes the expected form.
pub(super) fn parse(text: &str, target: &Target) -> Result<Query, &'static str> {
    if let Some((metric, subject)) = text.split_once('/') {
        if let Some(metric) = metric.strip_prefix("taskgroup_") {
            let of = group(subject, target).ok_or("`taskgroup_<metric>/<group>/<job>`")?;
            return usage(metric, of).ok_or(EXPECTED_OF_GROUP);
        }
        if let Some(metric) = metric.strip_prefix("node_") {
            let expected = "`node_<metric>/<key>=<value>`, where the key is `node_class`, \
                `node_pool` or `datacenter`";
            return allocated(metric, pool(subject).ok_or(expected)?).ok_or(EXPECTED_OF_NODES);
        }
    }
    match target {
        Target::Group(group) => usage(text, group.clone()).ok_or(EXPECTED_OF_GROUP),
        Target::Nodes(nodes) => allocated(text, nodes.pool.clone()).ok_or(EXPECTED_OF_NODES),
    }
}

fn resource(name: &str) -> Option<Resource> {
    match name {
        "cpu" => Some(Resource::Cpu),
        "memory" => Some(Resource::Memory),
        _ => None,
    }
}

fn usage(metric: &str, of: GroupTarget) -> Option<Query> {
    let (aggregate, name) = metric.split_once('_')?;
    let aggregate = match aggregate {
        "avg" => Aggregate::Average,
        "min" => Aggregate::Min,
        "max" => Aggregate::Max,
        "sum" => Aggregate::Sum,
        _ => return None,
    };
    let relative = name.strip_suffix("-allocated");
    let resource = resource(relative.unwrap_or(name))?;
    Some(Query::Usage(UsageQuery { of, aggregate, resource, is_relative: relative.is_some() }))
}

fn allocated(metric: &str, pool: Pool) -> Option<Query> {
    Some(Query::Allocated(pool, resource(metric.strip_prefix("percentage-allocated_")?)?))
}

/// Parses `<group>/<job>`, with an optional `@<namespace>`.
fn group(subject: &str, target: &Target) -> Option<GroupTarget> {
    let own = match target {
        Target::Group(own) => &*own.job.namespace,
        Target::Nodes(_) => "default",
    };
    let (group, job) = subject.split_once('/')?;
    let (job, namespace) = job.rsplit_once('@').unwrap_or((job, own));
    let is_complete = ![group, job, namespace].contains(&"");
    is_complete.then(|| GroupTarget { job: JobKey::new(namespace, job), group: group.to_owned() })
}

/// Parses `<key>=<value>,…` with percent-encoded values, or the older `<class>/class`.
fn pool(subject: &str) -> Option<Pool> {
    if let Some(class) = subject.strip_suffix("/class") {
        return Some(Pool::from_config(&[("node_class".to_owned(), class.to_owned())].into()));
    }
    let mut config = BTreeMap::new();
    for pair in subject.split(',') {
        let (key, value) = url::form_urlencoded::parse(pair.as_bytes()).next()?;
        if value.is_empty() || !matches!(&*key, "node_class" | "node_pool" | "datacenter") {
            return None;
        }
        config.insert(key.into_owned(), value.into_owned());
    }
    Some(Pool::from_config(&config))
}
