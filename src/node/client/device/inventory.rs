//! The devices that the node has seen, and the changes between two scans.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::json;
use stead_model::device::{Attribute, Instance};
use stead_model::node::NodeDevice;
use stead_sys::sort::Order as _;

use super::usage::Reading;

/// Maximum number of devices that a node offers.
const MAX_DEVICES: usize = 128;

/// The source of a device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Family {
    #[default]
    Nvidia,
    /// An Intel or AMD render node.
    Dri,
    Usb,
}

/// One GPU or USB device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HostDevice {
    pub family: Family,
    pub vendor: String,
    pub model: String,
    pub instance: Instance,
    pub attributes: BTreeMap<&'static str, Attribute>,
    /// Its device nodes and the symlinks to them, the main node first.
    pub nodes: Vec<PathBuf>,
    /// Usage at the time of the scan.
    pub usage: Vec<Reading>,
}

impl HostDevice {
    pub(super) fn kind(&self) -> &'static str {
        if self.family == Family::Usb { "usb" } else { "gpu" }
    }

    pub(super) fn id(&self) -> &str {
        &self.instance.id
    }

    /// Names the device in messages.
    pub(super) fn label(&self) -> String {
        format!("{} ({}/{}/{})", self.id(), self.vendor, self.kind(), self.model)
    }

    pub(super) fn set_text(&mut self, name: &'static str, text: Option<String>) {
        self.attributes.extend(text.map(|text| (name, Attribute::Text(text))));
    }

    pub(super) fn set_number(
        &mut self,
        name: &'static str,
        value: Option<u64>,
        unit: &'static str,
    ) {
        let value = value.and_then(|value| i64::try_from(value).ok());
        self.attributes.extend(value.map(|value| (name, Attribute::Int(value, unit))));
    }
}

/// The result of querying one source.
#[derive(Debug, Default)]
pub(super) struct Scan {
    pub devices: Vec<HostDevice>,
    /// The reason why devices may be missing.
    pub error: Option<String>,
}

impl Scan {
    pub(super) fn failed(error: String) -> Self {
        Self { devices: Vec::new(), error: Some(error) }
    }
}

/// Returns the inventory after a scan. A device that has disappeared stays as unhealthy, unless it
/// is a USB device that no allocation uses.
pub(super) fn merge(
    before: &[HostDevice],
    nvidia: &Scan,
    others: &Scan,
    is_in_use: impl Fn(&str) -> bool,
) -> Vec<HostDevice> {
    let mut all: Vec<HostDevice> = nvidia.devices.iter().chain(&others.devices).cloned().collect();
    for old in before {
        let (scan, cause) = match old.family {
            Family::Nvidia => (nvidia, "the NVIDIA driver no longer lists it"),
            Family::Dri => (others, "its render node has disappeared"),
            Family::Usb => (others, "it was unplugged"),
        };
        let is_kept = old.family != Family::Usb || is_in_use(old.id());
        if is_kept && all.iter().all(|new| new.id() != old.id()) {
            let mut missing = old.clone();
            missing.instance.healthy = false;
            scan.error
                .as_deref()
                .unwrap_or(cause)
                .clone_into(&mut missing.instance.health_description);
            // The driver numbers the remaining GPUs anew.
            let is_reused = |index| all.iter().any(|new| new.instance.index == Some(index));
            missing.instance.index = old.instance.index.filter(|index| !is_reused(*index));
            all.push(missing);
        }
    }
    all.truncate(MAX_DEVICES);
    all.order_by(|a, b| {
        (&a.vendor, a.instance.index, a.id()).cmp(&(&b.vendor, b.instance.index, b.id()))
    });
    all
}

/// A change that concerns the tasks of a device.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub id: String,
    pub message: String,
    /// Whether the nodes in running containers no longer lead to the device.
    pub needs_restart: bool,
}

/// Compares two inventories.
pub(super) fn changes(before: &[HostDevice], now: &[HostDevice]) -> Vec<Change> {
    let change = |new: &HostDevice| {
        let old = before.iter().find(|old| old.id() == new.id())?;
        let needs_restart = new.instance.healthy && old.nodes != new.nodes;
        let what = match (old.instance.healthy, new.instance.healthy) {
            (true, false) => format!("is unhealthy: {}", new.instance.health_description),
            (false, true) => "is healthy again".to_owned(),
            (true, true) if needs_restart => "has new device nodes".to_owned(),
            (true, true) | (false, false) => return None,
        };
        let message = format!("Device {} {what}", new.label());
        Some(Change { id: new.id().to_owned(), message, needs_restart })
    };
    now.iter().filter_map(change).collect()
}

/// Groups the devices that have the same model and attributes.
pub(super) fn node_devices(devices: &[HostDevice]) -> Vec<NodeDevice> {
    let mut groups: Vec<NodeDevice> = Vec::new();
    for device in devices {
        let attributes = device.attributes.iter();
        let mut group = NodeDevice {
            vendor: device.vendor.clone(),
            kind: device.kind().to_owned(),
            name: device.model.clone(),
            instances: Vec::new(),
            attributes: attributes.map(|(name, one)| ((*name).to_owned(), one.to_json())).collect(),
        };
        let is_same = |known: &&mut NodeDevice| {
            known.full_name() == group.full_name() && known.attributes == group.attributes
        };
        if let Some(known) = groups.iter_mut().find(is_same) {
            known.instances.push(json!(device.instance));
        } else {
            group.instances.push(json!(device.instance));
            groups.push(group);
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(family: Family, id: &str, node: &str) -> HostDevice {
        let instance = Instance { id: id.to_owned(), healthy: true, ..Instance::default() };
        HostDevice { family, instance, nodes: vec![node.into()], ..HostDevice::default() }
    }

    #[test]
    fn a_missing_gpu_stays_with_the_cause_and_an_unused_stick_does_not() {
        let before = [
            device(Family::Nvidia, "gpu", "/dev/nvidia0"),
            device(Family::Usb, "unused", "/dev/ttyUSB1"),
            device(Family::Usb, "used", "/dev/ttyUSB0"),
        ];
        let lost = Scan::failed("it fell off the bus".to_owned());
        let now = merge(&before, &lost, &Scan::default(), |id| id == "used");
        let causes: Vec<_> = now.iter().map(|one| &one.instance.health_description).collect();
        assert_eq!(causes, ["it fell off the bus", "it was unplugged"]);
        assert_eq!(changes(&before, &now).len(), 2);
        assert_eq!(changes(&now, &now), []);
        let back = [before[0].clone(), device(Family::Usb, "used", "/dev/ttyUSB2")];
        let restarts: Vec<bool> =
            changes(&now, &back).iter().map(|one| one.needs_restart).collect();
        assert_eq!(restarts, [false, true]);
    }

    #[test]
    fn cards_of_one_model_with_different_memory_are_separate_groups() {
        let card = |id: &str, memory| {
            let mut card = device(Family::Nvidia, id, "");
            card.set_number("memory", Some(memory), "MiB");
            card
        };
        let groups = node_devices(&[card("a", 8192), card("b", 12_288), card("c", 8192)]);
        assert_eq!(groups.iter().map(|one| one.instances.len()).collect::<Vec<_>>(), [2, 1]);
    }
}
