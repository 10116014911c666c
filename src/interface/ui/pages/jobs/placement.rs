//! Explains in plain words why the scheduler could not place allocations, and what to change.
//!
//! Pure: no I/O, clock or randomness.

use maud::{Markup, html};
use stead_model::AllocMetric;
use stead_model::reason::{Exhausted, Exhaustion, Filter, FilterKind};
use stead_view::placement;

use crate::html::editor::with_code;
use crate::html::{Tone, format, notice};

/// Maximum number of reasons per group.
const MAX_REASONS: usize = 6;
const MAX_TEXT_CHARS: usize = 4_000;

/// One reason why nodes were rejected. Code in both texts is in backticks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reason {
    pub(crate) cause: String,
    /// Empty if no remedy is known.
    pub(crate) fix: String,
    /// Set if the only reason is a port that a job holds.
    pub(crate) held_port: Option<HeldPort>,
}

/// A static port, and the job whose running allocation holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HeldPort {
    pub(crate) port: String,
    pub(crate) job: String,
}

impl Reason {
    fn new(cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { cause: cause.into(), fix: fix.into(), held_port: None }
    }
}

/// Returns a notice with the causes of a group's placement failure and their fixes.
pub(crate) fn explain(group: &str, metric: &AllocMetric) -> Markup {
    let body = html! {
        @for reason in reasons(metric) { p { (prose(&reason.cause)) " " (prose(&reason.fix)) } }
    };
    notice(Tone::Warning, &title(group, metric), &body)
}

pub(crate) fn title(group: &str, metric: &AllocMetric) -> String {
    let count = format::count(metric.coalesced_failures.saturating_add(1), "allocation");
    format!("No node can run {count} of group “{}”", format::truncate(group, 60))
}

/// Renders text whose code is in backticks.
pub(crate) fn prose(text: &str) -> Markup {
    with_code(&format::truncate(&format::cause_first(text), MAX_TEXT_CHARS))
}

/// Returns at least one reason. Exhausted nodes come first, because they match the job otherwise.
pub(crate) fn reasons(metric: &AllocMetric) -> Vec<Reason> {
    let shortages = metric.dimension_exhausted.iter().map(|(key, n)| (exhausted(key, metric), n));
    let mismatches = metric.constraint_filtered.iter().map(|(key, n)| (filtered(key), n));
    let has_several = metric.dimension_exhausted.len() + metric.constraint_filtered.len() > 1;
    let sentence = |(Reason { cause, fix, held_port }, nodes): (Reason, &i64)| {
        let nodes = format!(" ({})", format::count(nodes, "node"));
        let cause = format!("{cause}{}.", if has_several { &nodes } else { "" });
        Reason { cause, fix, held_port: held_port.filter(|_| !has_several) }
    };
    let mut all: Vec<_> = shortages.chain(mismatches).take(MAX_REASONS).map(sentence).collect();
    if all.is_empty() {
        all.push(Reason::new(
            "No node is ready in the job's datacenters and node pool.",
            "Start an agent as a client, or change `datacenters` or `node_pool` in the job.",
        ));
    }
    all
}

/// Explains a key of `DimensionExhausted`.
fn exhausted(dimension: &str, metric: &AllocMetric) -> Reason {
    let requested = |amount: fn(&stead_model::resources::Resources) -> i64| {
        metric.resources_exhausted.values().map(amount).fold(0, i64::saturating_add)
    };
    let shortage = |noun: &str, amount: i64, text: String, setting: &str| {
        let request = if amount > 0 { format!(": it asks for {text}") } else { String::new() };
        Reason::new(
            format!("There is not enough unreserved {noun}{request}"),
            format!("Lower `{setting}` in the job, stop another job, or add a node."),
        )
    };
    let (memory, cpu) = (requested(|it| it.memory_mb), requested(|it| it.cpu));
    let cores = requested(|it| it.cores);
    match dimension {
        "memory" => shortage("memory", memory, format::mebibytes(memory), "resources.memory"),
        "cpu" => shortage("CPU", cpu, format!("{cpu} MHz"), "resources.cpu"),
        "cores" => shortage("CPU", cores, format::count(cores, "core"), "resources.cores"),
        "disk" => shortage("disk space", 0, String::new(), "ephemeral_disk.size"),
        "max allocs" => Reason::new(
            "The node runs its maximum number of allocations",
            "Raise `node_max_allocs` in its configuration, or add a node.",
        ),
        "network: dynamic port selection failed" => Reason::new(
            "No dynamic port is free",
            "Widen the range from `min_dynamic_port` to `max_dynamic_port` on the node.",
        ),
        _ => occupied(dimension),
    }
}

/// Explains a port, an address or a device that is in use.
fn occupied(dimension: &str) -> Reason {
    let exhaustion = Exhaustion::of(dimension);
    let Exhaustion { resource, holder, is_ending, .. } = exhaustion;
    let (subject, fix) = match resource {
        Exhausted::Port(port) => (
            format!("Port {port}"),
            if holder.is_none() {
                "A `static` port allows one allocation per node. Lower the count, choose another \
                 port, or use a dynamic port."
            } else {
                "Choose another `static` port, use a dynamic port, or stop the job that has it."
            },
        ),
        Exhausted::Device(device) if holder.is_some() => {
            (format!("Device `{device}`"), "Stop the job that has it, or request fewer devices.")
        }
        Exhausted::Device(device) => {
            let cause = format!("No healthy device `{device}` is free");
            return Reason::new(cause, "The node's page lists its devices.");
        }
        _ => return Reason::new(format!("The node has no capacity: {dimension}"), ""),
    };
    if holder.is_some() && is_ending {
        let cause = format!("{subject} is still held by an allocation that is stopping");
        return Reason::new(cause, "The job starts by itself when it is free.");
    }
    let held_port = match (resource, exhaustion.holding_job()) {
        (Exhausted::Port(port), Some(job)) => {
            Some(HeldPort { port: port.to_owned(), job: job.to_owned() })
        }
        _ => None,
    };
    let holder = holder.map(|holder| format!(" by {holder}")).unwrap_or_default();
    Reason { held_port, ..Reason::new(format!("{subject} is already taken{holder}"), fix) }
}

/// Explains a key of `ConstraintFiltered`.
fn filtered(reason: &str) -> Reason {
    let Filter { kind, label, detail, .. } = Filter::of(reason);
    let detail = detail.unwrap_or_default();
    let (cause, fix) = match kind {
        FilterKind::MissingDriver => (format!("The driver `{detail}` is not available"), ""),
        FilterKind::MissingHostVolume => {
            (format!("The host volume `{detail}` is not available"), "")
        }
        FilterKind::MissingDevice => (
            format!("No device matches `{detail}`"),
            "Compare the `device` block with the devices on the node's page.",
        ),
        FilterKind::MissingNetwork => (
            format!("The network mode `{detail}` is not available"),
            "Configure the network on a node, or change `mode` in the job.",
        ),
        FilterKind::NodeUnavailable => (format!("The node is {detail}"), ""),
        FilterKind::WrongDatacenter | FilterKind::WrongNodePool => (format!("The {detail}"), ""),
        FilterKind::Distinct => (
            format!("The constraint `{label}` allows no further allocation"),
            "Lower the count, remove the constraint, or add a node.",
        ),
        FilterKind::ClaimedVolume | FilterKind::NamedVolume | FilterKind::StickyVolume => {
            (format!("The {reason}"), "")
        }
        FilterKind::MissingHostNetwork => (
            format::capitalize(reason),
            "Add a `host_network` block to a node's configuration, or change it in the job.",
        ),
        FilterKind::MissingOther | FilterKind::Csi | FilterKind::Topology => {
            (format::capitalize(reason), "")
        }
        _ => (
            format!("The constraint `{reason}` is not met"),
            "Change or remove it, or add a node that meets it.",
        ),
    };
    let hint = placement::hint(reason).map(|hint| format!("{}.", format::capitalize(&hint)));
    Reason::new(cause, hint.unwrap_or_else(|| fix.to_owned()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn texts(metric: Value) -> Vec<String> {
        let reasons = reasons(&crate::api::decode(metric).unwrap());
        reasons.iter().map(|reason| format!("{} {}", reason.cause, reason.fix)).collect()
    }

    #[test]
    fn a_shortage_names_the_request_and_the_setting() {
        let tasks = json!({ "a": { "MemoryMB": 4096 }, "b": { "MemoryMB": 4096 } });
        let metric = json!({ "DimensionExhausted": { "memory": 1 }, "ResourcesExhausted": tasks });
        let [text] = &texts(metric)[..] else { panic!("expected one reason") };
        assert!(text.contains(&format::mebibytes(8192)) && text.contains("`resources.memory`"));
    }

    #[test]
    fn each_reason_has_a_cause_and_a_fix() {
        let port = "network: reserved port collision http=80 (held by job `proxy`)";
        let stopping = "devices: gpu (held by an allocation of job `a`, which is ending)";
        for (field, key, expected) in [
            ("DimensionExhausted", port, "Port 80 is already taken by job `proxy`. Choose"),
            ("DimensionExhausted", stopping, "that is stopping. The job starts by itself"),
            ("ConstraintFiltered", "${attr.cpu.arch} = arm64", "= arm64` is not met. Change"),
            ("ConstraintFiltered", "missing drivers: raw_exec", "available. Add `plugin"),
            ("ConstraintFiltered", "node unavailable: draining", "is draining. End the drain"),
            ("ConstraintFiltered", "distinct_hosts", "allocation. Lower the count"),
        ] {
            let texts = texts(json!({ field: { key: 1 } }));
            assert!(texts[0].contains(expected), "{texts:?}");
        }
        assert!(texts(json!({}))[0].starts_with("No node is ready"));
    }

    #[test]
    fn prose_escapes_text_and_code() {
        assert_eq!(prose("<a> `<b>`").0, "&lt;a&gt; <code>&lt;b&gt;</code>");
    }
}
