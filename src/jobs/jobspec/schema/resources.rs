//! Schema of the `resources`, `network` and `device` blocks. Pure: no I/O, clock or randomness.

use super::Kind::{Bool, Int, Label, Many, MaybeInt, One, Text, TextList, TextMap};
use super::constraint::{AFFINITY, CONSTRAINT};
use super::{BlockSchema, INT, UINT64, field, table};

pub(super) static RESOURCES: BlockSchema = table(&[
    field("cpu", "CPU", MaybeInt(INT)),
    field("cores", "Cores", MaybeInt(INT)),
    field("memory", "MemoryMB", MaybeInt(INT)),
    field("memory_max", "MemoryMaxMB", MaybeInt(INT)),
    field("disk", "DiskMB", MaybeInt(INT)),
    field("network", "Networks", Many(&NETWORK)),
    field("device", "Devices", Many(&DEVICE)),
    field("numa", "NUMA", One(&NUMA)),
    field("secrets", "SecretsMB", MaybeInt(INT)),
    field("iops", "IOPS", MaybeInt(INT)),
]);

static DEVICE: BlockSchema = table(&[
    field("", "Name", Label(0)),
    field("count", "Count", MaybeInt(UINT64)),
    field("constraint", "Constraints", Many(&CONSTRAINT)),
    field("affinity", "Affinities", Many(&AFFINITY)),
]);

static NUMA: BlockSchema =
    table(&[field("affinity", "Affinity", Text), field("devices", "Devices", TextList)]);

pub(super) static NETWORK: BlockSchema = table(&[
    field("mode", "Mode", Text),
    field("device", "Device", Text),
    field("cidr", "CIDR", Text),
    field("ip", "IP", Text),
    field("dns", "DNS", One(&DNS)),
    field("reserved_ports", "ReservedPorts", Many(&PORT)),
    field("port", "DynamicPorts", Many(&PORT)),
    field("hostname", "Hostname", Text),
    field("mbits", "MBits", MaybeInt(INT)),
    field("cni", "CNI", One(&CNI)),
]);

static PORT: BlockSchema = table(&[
    field("", "Label", Label(0)),
    field("static", "Value", Int(INT)),
    field("to", "To", Int(INT)),
    field("host_network", "HostNetwork", Text),
    field("ignore_collision", "IgnoreCollision", Bool),
]);

static DNS: BlockSchema = table(&[
    field("servers", "Servers", TextList),
    field("searches", "Searches", TextList),
    field("options", "Options", TextList),
]);

static CNI: BlockSchema = table(&[field("args", "Args", TextMap)]);
