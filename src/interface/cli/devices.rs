//! Formats the devices of a node or task, with their usage.

use serde_json::Value;
use stead_model::device::attribute_text;
use stead_model::node::NodeDevice;
use stead_model::resources::AllocatedDevice;
use stead_view::devices::Stat;

use super::format::or_none;
use super::output::{pairs, row, table};

fn stat(value: &Stat) -> String {
    value.text().unwrap_or_else(|| or_none(""))
}

/// Returns the name and value of each of an instance's statistics.
fn stat_rows(named: Vec<(&str, Stat)>) -> Vec<(&str, String)> {
    named.into_iter().map(|(name, value)| (name, stat(&value))).collect()
}

/// Prepends a title to `name = value` lines, unless there are none.
fn section(title: &str, rows: &[(&str, String)]) -> Option<String> {
    (!rows.is_empty()).then(|| format!("{title}\n{}", pairs(rows)))
}

/// Formats a node's `Devices`, or returns `None` if it has none.
pub(super) fn of_node(groups: &[NodeDevice], stats: &Value, detailed: bool) -> Option<String> {
    groups.first()?;
    let mut rows = vec![row(["Device", "ID", "Mode", "Usage", "Health"])];
    let mut sections = Vec::new();
    for group in groups {
        let name = group.full_name();
        let attributes = group.attributes.iter();
        let attributes: Vec<(&str, String)> = attributes
            .filter_map(|(key, value)| Some((key.as_str(), attribute_text(value)?)))
            .collect();
        sections.extend(section(&format!("Device Attributes of {name}"), &attributes));
        for one in group.parsed_instances() {
            let (summary, used) = Stat::of_instance(stats, &one.id);
            let mode = if one.shared { "shared" } else { "exclusive" };
            let health = if one.healthy { "healthy" } else { one.health_description.as_str() };
            rows.push(row([&name, &one.id, mode, &stat(&summary), health]));
            sections.extend(section(&format!("Device Stats of {}", one.id), &stat_rows(used)));
        }
    }
    sections.retain(|_| detailed);
    sections.insert(0, format!("Devices\n{}", table(&rows)));
    Some(sections.join("\n\n"))
}

/// Formats the `Devices` of a task's resources, or returns `None` if it has none.
pub(super) fn of_task(groups: &[AllocatedDevice], stats: &Value, detailed: bool) -> Option<String> {
    groups.first()?;
    let mut rows = vec![row(["Device", "ID", "Usage"])];
    let mut sections = Vec::new();
    for AllocatedDevice { vendor, kind, name, device_ids } in groups {
        for id in device_ids {
            let (summary, used) = Stat::of_instance(stats, id);
            rows.push(row([&format!("{vendor}/{kind}/{name}"), id, &stat(&summary)]));
            sections.extend(section(&format!("Device Stats of {id}"), &stat_rows(used)));
        }
    }
    sections.retain(|_| detailed);
    sections.insert(0, format!("Devices:\n{}", table(&rows)));
    Some(sections.join("\n\n"))
}
