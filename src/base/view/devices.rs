//! Reads the `DeviceStats` list of a node or a task.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::Value;

/// Returns the statistics of one instance, or null.
pub fn stats_of<'a>(stats: &'a Value, id: &str) -> &'a Value {
    let groups = stats.as_array().into_iter().flatten();
    groups
        .map(|group| &group["InstanceStats"][id])
        .find(|found| !found.is_null())
        .unwrap_or(&Value::Null)
}

/// Formats one statistic, as in `512 / 8192 MiB`. Returns `None` if it has no value.
pub fn stat_text(value: &Value) -> Option<String> {
    let (used, unit) = (value["IntNumeratorVal"].as_i64()?, value["Unit"].as_str().unwrap_or(""));
    Some(match value["IntDenominatorVal"].as_i64() {
        Some(total) => format!("{used} / {total} {unit}"),
        None => format!("{used} {unit}"),
    })
}
