//! Encodes a container's resource usage. Pure: no I/O, clock or randomness.

use serde_json::{Map, Value, json};

use crate::types::{Interface, Spec, Usage};

/// Clients compute the CPU percentage from the difference between `usage` and `previous`, and
/// subtract the inactive page cache from the memory.
pub(crate) fn encode(spec: &Spec, usage: &Usage, previous: &Usage) -> Value {
    let disk = usage.disk_bytes.map(|[read, written]| {
        json!([
            { "major": 0, "minor": 0, "op": "read", "value": read },
            { "major": 0, "minor": 0, "op": "write", "value": written },
        ])
    });
    // The names of cgroup v1 and v2, because clients read either.
    let memory = json!({
        "anon": usage.anonymous_bytes, "rss": usage.anonymous_bytes,
        "file": usage.cache_bytes, "cache": usage.cache_bytes,
        "inactive_file": usage.inactive_cache_bytes,
        "total_inactive_file": usage.inactive_cache_bytes,
    });
    let mut stats = json!({
        "id": spec.id,
        "name": format!("/{}", spec.name),
        "os_type": "linux",
        "read": usage.time.rfc3339(),
        "preread": previous.time.rfc3339(),
        "cpu_stats": cpu(usage),
        "precpu_stats": cpu(previous),
        "memory_stats": {
            "usage": usage.memory_bytes, "max_usage": usage.memory_peak_bytes,
            "limit": usage.memory_limit_bytes, "stats": memory,
        },
        "pids_stats": { "current": usage.threads },
        "blkio_stats": { "io_service_bytes_recursive": disk },
    });
    if !usage.interfaces.is_empty() {
        stats["networks"] = Value::Object(usage.interfaces.iter().map(interface).collect());
    }
    stats
}

fn cpu(usage: &Usage) -> Value {
    json!({
        "cpu_usage": {
            "total_usage": usage.cpu_nanos,
            "usage_in_usermode": usage.cpu_user_nanos,
            "usage_in_kernelmode": usage.cpu_system_nanos,
        },
        "system_cpu_usage": usage.host_cpu_nanos,
        "online_cpus": usage.cores,
        "throttling_data": {
            "throttled_periods": usage.throttled_periods, "throttled_time": usage.throttled_nanos,
        },
    })
}

fn interface(interface: &Interface) -> (String, Value) {
    let mut counters = Map::new();
    for (direction, values) in [("rx", interface.received), ("tx", interface.sent)] {
        for (name, value) in ["bytes", "packets", "errors", "dropped"].into_iter().zip(values) {
            counters.insert(format!("{direction}_{name}"), value.into());
        }
    }
    (interface.name.clone(), Value::Object(counters))
}
