//! Measures GPUs on request, and formats the result as Nomad's device statistics and as gauges.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value, json};
use stead_model::gauge::{Gauge, Labels, float};
use stead_model::resources::AllocatedTaskResources;
use stead_model::{Allocation, Node, Timestamp};

use super::inventory::{Family, HostDevice, Scan};
use super::{Devices, probe};
use crate::context;
use crate::endpoint::AllocUsage;

/// Statistics omit the devices of a driver that takes longer.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Measure {
    Memory,
    Bar1,
    Power,
    Gpu,
    MemoryBandwidth,
    Encoder,
    Decoder,
    Temperature,
}

impl Measure {
    /// Returns the name and unit in Nomad's plugin, a description, and the name of the gauge.
    fn names(self) -> [&'static str; 4] {
        match self {
            Self::Memory => {
                ["Memory state", "MiB", "Used and total memory", "stead.device.memory.used"]
            }
            Self::Bar1 => {
                ["BAR1 buffer state", "MiB", "Used and total BAR1", "stead.device.bar1.used"]
            }
            Self::Power => ["Power usage", "W", "Power draw and limit", "stead.device.power"],
            Self::Gpu => {
                ["GPU utilization", "%", "Time spent computing", "stead.device.utilization"]
            }
            Self::MemoryBandwidth => [
                "Memory utilization",
                "%",
                "Time spent reading or writing memory",
                "stead.device.memory.utilization",
            ],
            Self::Encoder => [
                "Encoder utilization",
                "%",
                "Time spent encoding video",
                "stead.device.encoder.utilization",
            ],
            Self::Decoder => [
                "Decoder utilization",
                "%",
                "Time spent decoding video",
                "stead.device.decoder.utilization",
            ],
            Self::Temperature => {
                ["Temperature", "C", "Chip temperature", "stead.device.temperature"]
            }
        }
    }
}

/// A measured value, with its maximum if it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reading {
    measure: Measure,
    value: u64,
    max: Option<u64>,
}

/// A value and its maximum, as far as the device reports them.
type Reported = (Option<u64>, Option<u64>);

impl Reading {
    /// Collects the values that the device reports.
    pub(super) fn all<const N: usize>(values: [(Measure, Reported); N]) -> Vec<Self> {
        let reading = |(measure, (value, max)): (Measure, Reported)| {
            Some(Self { measure, value: value?, max })
        };
        values.into_iter().filter_map(reading).collect()
    }

    fn to_json(self) -> Value {
        let [_, unit, description, _] = self.measure.names();
        json!({
            "IntNumeratorVal": self.value, "IntDenominatorVal": self.max,
            "Unit": unit, "Desc": description,
        })
    }
}

/// The usage of the node's GPUs at one time. It is that of the whole GPU, even if several tasks
/// share it.
#[derive(Debug)]
pub(crate) struct Sample {
    measured: Vec<HostDevice>,
    known: Arc<[HostDevice]>,
    time: Timestamp,
}

impl Sample {
    /// Queries only the drivers that have a healthy GPU for which `is_wanted` holds.
    async fn of(devices: &Devices, is_wanted: impl Fn(&str) -> bool) -> Self {
        let known = devices.current();
        let has = |family: Family| {
            let mut healthy = known.iter().filter(|one| one.instance.healthy);
            healthy.any(|one| one.family == family && !one.usage.is_empty() && is_wanted(one.id()))
        };
        let (has_nvidia, has_dri, settings) =
            (has(Family::Nvidia), has(Family::Dri), &devices.settings);
        let (nvidia, others) = tokio::join!(
            async {
                if has_nvidia { probe::nvidia(settings, TIMEOUT).await } else { Scan::default() }
            },
            async {
                if has_dri { probe::others(settings, TIMEOUT).await } else { Scan::default() }
            },
        );
        let mut measured = [nvidia.devices, others.devices].concat();
        measured.retain(|device| !device.usage.is_empty());
        Self { measured, known, time: context::now() }
    }

    pub(crate) async fn of_host(devices: &Devices) -> Self {
        Self::of(devices, |_| true).await
    }

    pub(crate) async fn of_alloc(devices: &Devices, alloc: &Allocation) -> Self {
        let tasks = &alloc.allocated_resources.tasks;
        Self::of(devices, |id| tasks.values().any(|task| has_device(task, id))).await
    }

    /// Returns the `DeviceStats` of the host.
    pub(crate) fn host_stats(&self) -> Option<Vec<Value>> {
        Some(self.groups(|_| true)).filter(|groups| !groups.is_empty())
    }

    /// Fills in the `DeviceStats` of an allocation and its tasks.
    pub(crate) fn add_to(&self, usage: &mut AllocUsage, alloc: &Allocation) {
        let tasks = &alloc.allocated_resources.tasks;
        let uses = |task: &str, id: &str| tasks.get(task).is_some_and(|task| has_device(task, id));
        for (name, task) in &mut usage.tasks {
            task.resource_usage.device_stats = self.groups(|id| uses(name, id));
        }
        usage.resource_usage.device_stats =
            self.groups(|id| usage.tasks.keys().any(|name| uses(name, id)));
    }

    fn groups(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<Value> {
        let mut groups: Vec<Value> = Vec::new();
        for device in self.measured.iter().filter(|device| is_wanted(device.id())) {
            let entry = |one: &Reading| (one.measure.names()[0].to_owned(), one.to_json());
            let attributes: Map<String, Value> = device.usage.iter().map(entry).collect();
            let stats = json!({
                "Summary": device.usage.first().map(|first| first.to_json()),
                "Stats": { "Attributes": attributes, "Nested": null },
                "Timestamp": Rfc3339(self.time),
            });
            let is_same = |group: &&mut Value| {
                group["Vendor"] == device.vendor && group["Name"] == device.model
            };
            if let Some(group) = groups.iter_mut().find(is_same) {
                group["InstanceStats"][device.id()] = stats;
            } else {
                groups.push(json!({
                    "Vendor": device.vendor, "Type": device.kind(), "Name": device.model,
                    "InstanceStats": { device.id(): stats },
                }));
            }
        }
        groups
    }

    /// Returns each device's health and usage, and one series for each task that has it.
    pub(crate) fn gauges(&self, node: &Node, allocs: &[Arc<Allocation>]) -> Vec<Gauge> {
        let mut gauges = Vec::new();
        for device in self.known.iter() {
            let labels = Labels::from([
                ("node_id", node.id.to_string()),
                ("device_id", device.id().to_owned()),
                ("device_vendor", device.vendor.clone()),
                ("device_type", device.kind().to_owned()),
                ("device_model", device.model.clone()),
            ]);
            gauges.push(Gauge::new(
                "stead.device.healthy",
                &labels,
                device.instance.healthy.into(),
            ));
            let measured = self.measured.iter().filter(|one| one.id() == device.id());
            for Reading { measure, value, max } in measured.flat_map(|one| &one.usage) {
                let [_, unit, _, name] = measure.names();
                let scale = if unit == "MiB" { float(1 << 20) } else { 1.0 };
                gauges.push(Gauge::new(name, &labels, float(*value) * scale));
                if let (Measure::Memory, Some(max)) = (measure, max) {
                    gauges.push(Gauge::new(
                        "stead.device.memory.total",
                        &labels,
                        float(*max) * scale,
                    ));
                }
            }
            for alloc in allocs {
                let tasks = alloc.allocated_resources.tasks.iter();
                for (task, _) in tasks.filter(|(_, task)| has_device(task, device.id())) {
                    let mut labels = labels.clone();
                    labels.extend([
                        ("alloc_id", alloc.id.to_string()),
                        ("namespace", alloc.namespace.clone()),
                        ("job", alloc.job_id.clone()),
                        ("task", task.clone()),
                    ]);
                    gauges.push(Gauge::new("stead.device.assigned", &labels, 1.0));
                }
            }
        }
        gauges
    }
}

#[derive(serde::Serialize)]
struct Rfc3339(#[serde(with = "stead_model::time::rfc3339")] Timestamp);

/// Whether the task was assigned the device.
pub(super) fn has_device(task: &AllocatedTaskResources, id: &str) -> bool {
    task.devices.iter().flat_map(|device| &device.device_ids).any(|own| own == id)
}
