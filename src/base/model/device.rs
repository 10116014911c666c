//! The devices of a node, and the rule by which allocations may use one at the same time.
//!
//! A task gets devices in one of two ways:
//!
//! - A `device` block *reserves* them. No other allocation may use a reserved device, unless the
//!   node offers it as shared.
//! - `runtime = "nvidia"`, or a CDI name such as `nvidia.com/gpu=all` in `devices`, *borrows* GPUs.
//!   As under Docker, any number of tasks may borrow the same GPU.
//!
//! The scheduler assigns devices in both cases, and records them in the allocation.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_sys::sort::CollectMap as _;

use super::allocation::Allocation;
use super::bind_mount::items;
use super::node::{Node, NodeDevice};
use super::resources::{AllocatedDevice, AllocatedResources};
use super::task::Task;
use crate::reason::Exhaustion;

/// Vendor and type of NVIDIA GPUs, as in a `device` block.
pub const NVIDIA_GPU: &str = "nvidia/gpu";
/// The CDI kind of NVIDIA GPUs.
pub const NVIDIA_CDI_KIND: &str = "nvidia.com/gpu";
/// The variable that selects GPUs under `runtime = "nvidia"`.
pub const NVIDIA_VISIBLE_DEVICES: &str = "NVIDIA_VISIBLE_DEVICES";

/// An entry of [`NodeDevice::instances`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Instance {
    /// Unique on its node, and stable across reboots.
    #[serde(rename = "ID")]
    pub id: String,
    /// Whether new tasks may be given the device.
    pub healthy: bool,
    /// The cause, if the device is unhealthy.
    pub health_description: String,
    /// Position on the PCI bus.
    pub locality: Option<Locality>,
    /// Whether several allocations may reserve the device. Not in Nomad.
    #[serde(rename = "SteadShared", skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// The number by which `nvidia-smi` lists the GPU. Not in Nomad.
    #[serde(rename = "SteadIndex", skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
}

/// Position of a device on the PCI bus.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Locality {
    /// PCI address.
    #[serde(rename = "PciBusID")]
    pub pci_bus_id: String,
}

impl Instance {
    /// Whether `name` is the instance's ID or index.
    pub fn is_named(&self, name: &str) -> bool {
        self.id.eq_ignore_ascii_case(name)
            || self.index.is_some_and(|index| name.parse() == Ok(index))
    }
}

/// An entry of [`NodeDevice::attributes`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attribute {
    /// A number with its unit, which may be empty.
    Int(i64, &'static str),
    /// Text.
    Text(String),
}

impl Attribute {
    /// Returns Nomad's JSON form.
    pub fn to_json(&self) -> Value {
        let (int, text, unit) = match self {
            Self::Int(number, unit) => (Some(number), None, *unit),
            Self::Text(text) => (None, Some(text), ""),
        };
        json!({ "Bool": null, "Float": null, "Int": int, "String": text, "Unit": unit })
    }
}

/// Formats an attribute in Nomad's JSON form, as in `4096 MiB`.
pub fn attribute_text(attribute: &Value) -> Option<String> {
    let mut values = ["Int", "Float", "String", "Bool"].into_iter().map(|key| &attribute[key]);
    let value = values.find(|value| !value.is_null())?;
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Some(match attribute["Unit"].as_str() {
        None | Some("") => text,
        Some(unit) => format!("{text} {unit}"),
    })
}

impl NodeDevice {
    /// Returns the instances, without malformed ones.
    pub fn parsed_instances(&self) -> impl Iterator<Item = Instance> + '_ {
        self.instances
            .iter()
            .filter_map(|instance| stead_sys::json::from_ref::<Instance>(instance).ok())
    }

    /// Returns `vendor/type/model`.
    pub fn full_name(&self) -> String {
        format!("{}/{}/{}", self.vendor, self.kind, self.name)
    }

    /// Whether a request for `type`, `vendor/type` or `vendor/type/model` matches.
    pub fn is_named(&self, name: &str) -> bool {
        matches_name(name, [&self.vendor, &self.kind, &self.name])
    }
}

impl AllocatedDevice {
    /// Like [`NodeDevice::is_named`].
    pub fn is_named(&self, name: &str) -> bool {
        matches_name(name, [&self.vendor, &self.kind, &self.name])
    }
}

fn matches_name(name: &str, [vendor, kind, model]: [&str; 3]) -> bool {
    // USB vendors and models are decimal IDs, but `lsusb` prints them in hexadecimal.
    let is_hex = |wanted: &str, own: &str| {
        let wanted = u16::from_str_radix(wanted.trim_start_matches("0x"), 16);
        kind == "usb" && wanted.is_ok_and(|wanted| own.parse() == Ok(wanted))
    };
    match name.splitn(3, '/').collect::<Vec<_>>()[..] {
        [wanted] => wanted == kind,
        [by, wanted] => wanted == kind && (by == vendor || is_hex(by, vendor)),
        [by, wanted, of] => {
            let is_same = (by, of) == (vendor, model) || (is_hex(by, vendor) && is_hex(of, model));
            wanted == kind && is_same
        }
        _ => false,
    }
}

/// The GPUs that a task borrows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GpuSelection {
    /// Every GPU that is available.
    All,
    /// GPUs by UUID or index. Empty for `none` and `void`.
    Named(Vec<String>),
}

impl GpuSelection {
    /// Parses a value of `NVIDIA_VISIBLE_DEVICES`.
    pub fn parse(text: &str) -> Self {
        let names = text.split(',').map(|name| name.rsplit('=').next().unwrap_or(name).trim());
        let names: Vec<&str> = names.filter(|name| !["", "none", "void"].contains(name)).collect();
        if names.contains(&"all") {
            return Self::All;
        }
        Self::Named(names.into_iter().map(str::to_owned).collect())
    }

    /// Returns the GPUs that `task` may borrow, or `None` if it borrows none. A selection that only
    /// the node can resolve, from an image or by interpolation, counts as all.
    pub fn of(task: &Task) -> Option<Self> {
        let config = task.config.as_ref().filter(|_| !reserves(task, "nvidia"))?;
        let paths = items(config, "devices").iter();
        let paths = paths.filter_map(|item| item.as_str().or_else(|| item["host_path"].as_str()));
        let mut names: Vec<&str> = paths.filter_map(cdi_gpu).collect();
        if config.get("runtime").is_some_and(|runtime| *runtime == "nvidia") {
            names.push(task.env.get(NVIDIA_VISIBLE_DEVICES).map_or("all", String::as_str));
        }
        let names = names.join(",");
        let selection = if names.contains("${") { Self::All } else { Self::parse(&names) };
        (selection != Self::Named(Vec::new())).then_some(selection)
    }
}

/// Returns the device in a CDI name such as `nvidia.com/gpu=0`.
pub fn cdi_gpu(name: &str) -> Option<&str> {
    name.strip_prefix(NVIDIA_CDI_KIND)?.strip_prefix('=')
}

/// Whether `task` has a `device` block that can match a GPU of `vendor`.
fn reserves(task: &Task, vendor: &str) -> bool {
    let mut requests = task.resources.devices.iter().filter(|request| request.count > 0);
    requests.any(|request| request.name == "gpu" || request.name.split('/').next() == Some(vendor))
}

/// One task's use of one device instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceUse {
    /// Instance ID.
    pub id: String,
    /// Whether the task borrows the device instead of reserving it.
    pub is_borrowed: bool,
}

impl DeviceUse {
    /// Returns the uses in `resources`. `borrows` is whether the task with a name borrows its GPUs.
    pub fn all(resources: &AllocatedResources, borrows: impl Fn(&str) -> bool) -> Vec<Self> {
        let mut uses = Vec::new();
        for (name, task) in &resources.tasks {
            for device in &task.devices {
                let is_borrowed = device.is_named(NVIDIA_GPU) && borrows(name);
                uses.extend(
                    device.device_ids.iter().map(|id| Self { id: id.clone(), is_borrowed }),
                );
            }
        }
        uses
    }

    /// Returns the uses of an allocation, whatever its status.
    pub fn of(alloc: &Allocation) -> Vec<Self> {
        let task = |name: &str| alloc.group().and_then(|group| group.task(name));
        Self::all(&alloc.allocated_resources, |name| {
            task(name).and_then(GpuSelection::of).is_some()
        })
    }

    /// Whether two allocations cannot have these uses of an exclusive device at the same time.
    pub fn excludes(&self, other: &Self) -> bool {
        self.id == other.id && !(self.is_borrowed && other.is_borrowed)
    }
}

/// Returns the instances of `node` by ID.
pub fn instances(node: &Node) -> BTreeMap<String, Instance> {
    let all = node.node_resources.devices.iter().flat_map(NodeDevice::parsed_instances);
    all.map(|instance| (instance.id.clone(), instance)).collect_map()
}

/// Returns a device that `a` and `b` cannot use at the same time on `node`.
pub fn conflict(node: &Node, a: &Allocation, b: &Allocation) -> Option<String> {
    let own = DeviceUse::of(a);
    if own.is_empty() {
        return None;
    }
    let others = DeviceUse::of(b);
    let mut common = own.into_iter().filter(|one| others.iter().any(|other| one.excludes(other)));
    let is_shared = |id: &str| instances(node).get(id).is_some_and(|instance| instance.shared);
    common.find(|one| !is_shared(&one.id)).map(|one| one.id)
}

/// Checks that the devices of the new allocation `alloc` are healthy, and that none of `others`
/// excludes it. `others` may contain `alloc`.
pub fn check_available<'a>(
    node: &Node,
    alloc: &Allocation,
    mut others: impl Iterator<Item = &'a Allocation>,
) -> Result<(), String> {
    let uses = DeviceUse::of(alloc);
    if uses.is_empty() {
        return Ok(());
    }
    let known = instances(node);
    if let Some(one) = uses.iter().find(|one| !known.get(&one.id).is_some_and(|it| it.healthy)) {
        return Err(format!("devices: {} is missing or unhealthy", one.id));
    }
    let held = others.find_map(|other| {
        let is_live = other.id != alloc.id && !other.is_client_terminal();
        let id = conflict(node, alloc, other).filter(|_| is_live)?;
        Some(Exhaustion::held(&format!("devices: {id}"), &other.job_id))
    });
    held.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usb_names_are_decimal_or_hexadecimal() {
        let stick = ["6790", "usb", "29987"];
        for name in ["usb", "6790/usb", "6790/usb/29987", "1a86/usb/7523", "0x1A86/usb/0x7523"] {
            assert!(matches_name(name, stick), "{name}");
        }
        assert!(!matches_name("6790/usb/7523", stick) && !matches_name("gpu", stick));
        assert!(matches_name("nvidia/gpu/A/B", ["nvidia", "gpu", "A/B"]));
    }

    #[test]
    fn a_task_borrows_gpus_unless_it_reserves_one() {
        let of = |task: Value| GpuSelection::of(&serde_json::from_value(task).unwrap());
        let runtime = |visible: &str| {
            of(json!({"Config": {"runtime": "nvidia"}, "Env": {NVIDIA_VISIBLE_DEVICES: visible}}))
        };
        let named = |names: [&str; 2]| Some(GpuSelection::Named(names.map(str::to_owned).into()));
        assert_eq!(runtime("0, GPU-a"), named(["0", "GPU-a"]));
        assert_eq!(runtime("${meta.gpu}"), Some(GpuSelection::All));
        assert_eq!((runtime("void"), runtime("none"), runtime("")), (None, None, None));
        assert_eq!(of(json!({"Config": {"runtime": "nvidia"}})), Some(GpuSelection::All));
        let devices = json!(["nvidia.com/gpu=0", {"host_path": "nvidia.com/gpu=1"}, "/dev/dri"]);
        assert_eq!(of(json!({"Config": {"devices": devices}})), named(["0", "1"]));
        let resources = json!({"Devices": [{"Name": NVIDIA_GPU, "Count": 1}]});
        assert_eq!(of(json!({"Config": {"runtime": "nvidia"}, "Resources": resources})), None);
    }
}
