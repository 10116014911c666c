//! JSON serializer for rows and commands that omits zero values (`null`, `""`, `0`, `false`, `[]`,
//! `{}`) where the result deserializes identically.
//!
//! Most fields of Nomad's types are zero, and every command writes to the log and the tables, so
//! shorter JSON makes writes faster. Only fields of the structs in [`SPARSE`] are omitted: a
//! missing field takes the struct's default, and the defaults of those structs are zero values. Map
//! and list elements are never omitted.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::LazyLock;

use serde::ser::{
    Error as _, Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant,
    SerializeTuple, SerializeTupleStruct, SerializeTupleVariant, Serializer,
};
use serde_json::Error;

use super::hash::HashSet;

/// Structs in which a zero field is equivalent to a missing one. Sorted.
const SPARSE: [&str; 90] = [
    "AclRole",
    "AclToken",
    "Action",
    "Affinity",
    "AllocCheck",
    "AllocDeploymentStatus",
    "AllocMetric",
    "AllocNetworkStatus",
    "AllocStateChange",
    "AllocatedCpu",
    "AllocatedDevice",
    "AllocatedMemory",
    "AllocatedPort",
    "AllocatedResources",
    "AllocatedSharedResources",
    "AllocatedTaskResources",
    "Allocation",
    "ChangeScript",
    "CheckRestart",
    "ChildrenSummary",
    "CniConfig",
    "Constraint",
    "Consul",
    "Deployment",
    "DeploymentState",
    "DesiredTransition",
    "DesiredUpdates",
    "DisconnectStrategy",
    "DispatchPayload",
    "DnsConfig",
    "DriverInfo",
    "EphemeralDisk",
    "Evaluation",
    "GroupSummary",
    "HostNetworkInfo",
    "HostVolumeInfo",
    "Job",
    "JobSubmission",
    "JobSummary",
    "JobUi",
    "JobUiLink",
    "Lifecycle",
    "LogConfig",
    "MigrateStrategy",
    "MountOptions",
    "NetworkResource",
    "Node",
    "NodeAddress",
    "NodeCpu",
    "NodeDevice",
    "NodeDisk",
    "NodeEvent",
    "NodeMemory",
    "NodeNetwork",
    "NodeProcessors",
    "NodeReservedCpu",
    "NodeReservedNetworks",
    "NodeReservedResources",
    "NodeResources",
    "NodeScore",
    "Numa",
    "ParameterizedJobConfig",
    "PeriodicConfig",
    "Plan",
    "PlanAnnotations",
    "Port",
    "Registration",
    "RequestedDevice",
    "RescheduleEvent",
    "ReschedulePolicy",
    "RescheduleTracker",
    "Resources",
    "RestartPolicy",
    "ScalingPolicy",
    "Service",
    "ServiceCheck",
    "Spread",
    "SpreadTarget",
    "Task",
    "TaskArtifact",
    "TaskEvent",
    "TaskGroup",
    "TaskState",
    "Template",
    "UpdateStrategy",
    "VolumeMount",
    "VolumeRequest",
    "WaitConfig",
    "Weights",
    "WorkloadIdentity",
];

static SPARSE_SET: LazyLock<HashSet<&str>> = LazyLock::new(|| SPARSE.into_iter().collect());

/// Serializes `value` as sparse JSON.
pub fn text<T: Serialize + ?Sized>(value: &T) -> Result<String, Error> {
    // Stay below 1 KiB: for larger requests, glibc's malloc first consolidates all its small free
    // blocks.
    let mut writer = Writer { out: String::with_capacity(960), name: None };
    match value.serialize(&mut writer) {
        Ok(_) => Ok(writer.out),
        // For example embedded raw JSON, which only `serde_json` can write.
        Err(_) => serde_json::to_string(value),
    }
}

struct Writer {
    out: String,
    /// Whether the pending optional field is the first, and its name. The name is written only once
    /// the value turns out to be non-zero.
    name: Option<(bool, &'static str)>,
}

/// `Ok(true)` if the value was a zero value.
type Outcome = Result<bool, Error>;

impl Writer {
    /// Writes the pending field name, if any.
    fn begin(&mut self) {
        if let Some((is_first, name)) = self.name.take() {
            if !is_first {
                self.out.push(',');
            }
            self.out.push('"');
            self.out.push_str(name);
            self.out.push_str("\":");
        }
    }

    /// Writes a non-zero value or its opening. Always returns `false`.
    fn write_value(&mut self, text: &str) -> bool {
        self.begin();
        self.out.push_str(text);
        false
    }

    /// Writes a zero value unless its field may be omitted. Always returns `true`.
    fn write_zero(&mut self, text: &str) -> bool {
        if self.name.take().is_none() {
            self.out.push_str(text);
        }
        true
    }

    fn quoted(&mut self, text: &str) {
        self.begin();
        if is_plain(text) {
            self.out.push('"');
            self.out.push_str(text);
            self.out.push('"');
        } else {
            // Serializing a string cannot fail.
            self.out.push_str(&serde_json::to_string(text).unwrap_or_default());
        }
    }

    fn variant(&mut self, name: &str, open: &str) {
        self.write_value("{");
        self.quoted(name);
        self.out.push(':');
        self.out.push_str(open);
    }

    fn parts(&mut self, open: &str, close: &'static str, sparse: Sparse) -> Parts<'_> {
        self.write_value(open);
        Parts { writer: self, close, sparse, is_empty: true }
    }
}

/// Whether `text` needs no escaping (RFC 8259, section 7).
#[expect(
    clippy::needless_bitwise_bool,
    reason = "branch-free code lets the compiler vectorize each chunk"
)]
fn is_plain(text: &str) -> bool {
    let plain = |all: bool, byte: &u8| all & (*byte >= b' ') & (*byte != b'"') & (*byte != b'\\');
    let (chunks, rest) = text.as_bytes().as_chunks::<16>();
    chunks.iter().all(|chunk| chunk.iter().fold(true, plain)) && rest.iter().fold(true, plain)
}

macro_rules! numbers {
    ($($method:ident: $kind:ty),* $(,)?) => {
        $(fn $method(self, value: $kind) -> Outcome {
            Ok(match value {
                0 => self.write_zero("0"),
                _ => self.write_value(itoa::Buffer::new().format(value)),
            })
        })*
    };
}

impl<'w> Serializer for &'w mut Writer {
    type Ok = bool;
    type Error = Error;
    type SerializeSeq = Parts<'w>;
    type SerializeTuple = Parts<'w>;
    type SerializeTupleStruct = Parts<'w>;
    type SerializeTupleVariant = Parts<'w>;
    type SerializeMap = Parts<'w>;
    type SerializeStruct = Parts<'w>;
    type SerializeStructVariant = Parts<'w>;

    numbers! {
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_u128: u128,
    }

    fn serialize_bool(self, value: bool) -> Outcome {
        Ok(if value { self.write_value("true") } else { self.write_zero("false") })
    }

    fn serialize_f32(self, value: f32) -> Outcome {
        self.serialize_f64(f64::from(value))
    }

    fn serialize_f64(self, value: f64) -> Outcome {
        self.write_value(&serde_json::to_string(&value)?);
        Ok(value.to_bits() == 0)
    }

    fn serialize_char(self, value: char) -> Outcome {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Outcome {
        if value.is_empty() {
            return Ok(self.write_zero("\"\""));
        }
        self.quoted(value);
        Ok(false)
    }

    fn serialize_bytes(self, value: &[u8]) -> Outcome {
        value.serialize(self)
    }

    fn serialize_none(self) -> Outcome {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Outcome {
        // `Some("")` must stay distinct from `None`.
        self.begin();
        value.serialize(self).map(|_| false)
    }

    fn serialize_unit(self) -> Outcome {
        Ok(self.write_zero("null"))
    }

    fn serialize_unit_struct(self, _: &'static str) -> Outcome {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Outcome {
        self.quoted(variant);
        Ok(false)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Outcome {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Outcome {
        self.variant(variant, "");
        value.serialize(&mut *self)?;
        self.out.push('}');
        Ok(false)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<'w>, Error> {
        Ok(self.parts("[", "]", Sparse::No))
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<'w>, Error> {
        Ok(self.parts("[", "]", Sparse::No))
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Parts<'w>, Error> {
        Ok(self.parts("[", "]", Sparse::No))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts<'w>, Error> {
        self.variant(variant, "");
        Ok(self.parts("[", "]}", Sparse::No))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts<'w>, Error> {
        Ok(self.parts("{", "}", Sparse::No))
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Parts<'w>, Error> {
        if name.starts_with('$') {
            return Err(Error::custom("private serde_json types are not supported"));
        }
        let is_sparse = SPARSE_SET.contains(name);
        Ok(self.parts("{", "}", if is_sparse { Sparse::Yes } else { Sparse::No }))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts<'w>, Error> {
        self.variant(variant, "");
        Ok(self.parts("{", "}}", Sparse::No))
    }
}

/// Whether zero fields are omitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sparse {
    Yes,
    No,
}

/// A list or object in progress.
struct Parts<'w> {
    writer: &'w mut Writer,
    close: &'static str,
    sparse: Sparse,
    is_empty: bool,
}

impl Parts<'_> {
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        if !std::mem::take(&mut self.is_empty) {
            self.writer.out.push(',');
        }
        value.serialize(&mut *self.writer).map(drop)
    }

    fn field<T: Serialize + ?Sized>(&mut self, key: &'static str, value: &T) -> Result<(), Error> {
        let before = self.open_field(key);
        let is_zero = value.serialize(&mut *self.writer)?;
        self.close_field(before, is_zero);
        Ok(())
    }

    /// Returns the field's start offset. Separate from [`Parts::field`], which is monomorphized for
    /// each type.
    fn open_field(&mut self, key: &'static str) -> usize {
        let before = self.writer.out.len();
        self.writer.name = Some((self.is_empty, key));
        if self.sparse == Sparse::No {
            self.writer.begin();
        }
        before
    }

    fn close_field(&mut self, before: usize, is_zero: bool) {
        if is_zero && self.sparse == Sparse::Yes {
            // A list or object is only known to be empty after it has been written.
            self.writer.out.truncate(before);
        } else {
            self.is_empty = false;
        }
    }

    /// Returns whether the list or object was empty.
    fn close(self) -> bool {
        self.writer.out.push_str(self.close);
        // An enum variant is never a zero value: its name carries information.
        self.is_empty && self.close.len() == 1
    }
}

/// Implements serde's sequence traits.
macro_rules! lists {
    ($($kind:ident::$method:ident),* $(,)?) => {
        $(impl $kind for Parts<'_> {
            type Ok = bool;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.element(value)
            }

            fn end(self) -> Outcome {
                Ok(self.close())
            }
        })*
    };
}

lists! {
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field,
}

/// Implements serde's struct traits.
macro_rules! objects {
    ($($kind:ident),*) => {
        $(impl $kind for Parts<'_> {
            type Ok = bool;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                key: &'static str,
                value: &T,
            ) -> Result<(), Error> {
                self.field(key, value)
            }

            fn end(self) -> Outcome {
                Ok(self.close())
            }
        })*
    };
}

objects!(SerializeStruct, SerializeStructVariant);

impl SerializeMap for Parts<'_> {
    type Ok = bool;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        let is_first = std::mem::take(&mut self.is_empty);
        self.writer.out.push_str(if is_first { "" } else { "," });
        let before = self.writer.out.len();
        key.serialize(&mut *self.writer)?;
        match self.writer.out.as_bytes().get(before) {
            Some(b'"') => Ok(()),
            Some(b'-' | b'0'..=b'9' | b't' | b'f') => {
                self.writer.out.insert(before, '"');
                self.writer.out.push('"');
                Ok(())
            }
            _ => Err(Error::custom("key must be a string")),
        }
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.writer.out.push(':');
        value.serialize(&mut *self.writer).map(drop)
    }

    fn end(self) -> Outcome {
        Ok(self.close())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};
    use serde_json::json;
    use serde_json::value::RawValue;

    use super::*;
    use crate as model;
    use crate::Job;

    /// Pairs each type's name with the sparse JSON of its default.
    macro_rules! defaults {
        ($($kind:ty),* $(,)?) => {
            [$((stringify!($kind), text(&<$kind>::default()).unwrap())),*]
        };
    }

    #[test]
    #[expect(clippy::too_many_lines, reason = "a table with one line per type")]
    fn sparse_structs_default_to_zero_values() {
        let all = defaults![
            model::acl::AclRole,
            model::acl::AclToken,
            model::task::Action,
            model::constraint::Affinity,
            model::service::AllocCheck,
            model::allocation::AllocDeploymentStatus,
            model::metric::AllocMetric,
            model::allocation::AllocNetworkStatus,
            model::allocation::AllocStateChange,
            model::resources::AllocatedCpu,
            model::resources::AllocatedDevice,
            model::resources::AllocatedMemory,
            model::resources::AllocatedPort,
            model::resources::AllocatedResources,
            model::resources::AllocatedSharedResources,
            model::resources::AllocatedTaskResources,
            model::allocation::Allocation,
            model::task::ChangeScript,
            model::service::CheckRestart,
            model::job::ChildrenSummary,
            model::network::CniConfig,
            model::constraint::Constraint,
            model::task::Consul,
            model::deployment::Deployment,
            model::deployment::DeploymentState,
            model::allocation::DesiredTransition,
            model::plan::DesiredUpdates,
            model::policy::DisconnectStrategy,
            model::task::DispatchPayload,
            model::network::DnsConfig,
            model::node::DriverInfo,
            model::group::EphemeralDisk,
            model::evaluation::Evaluation,
            model::job::GroupSummary,
            model::node::HostNetworkInfo,
            model::node::HostVolumeInfo,
            Job,
            model::job::JobSubmission,
            model::job::JobSummary,
            model::job::JobUi,
            model::job::JobUiLink,
            model::task::Lifecycle,
            model::task::LogConfig,
            model::policy::MigrateStrategy,
            model::volume::MountOptions,
            model::network::NetworkResource,
            model::node::Node,
            model::node::NodeAddress,
            model::node::NodeCpu,
            model::node::NodeDevice,
            model::node::NodeDisk,
            model::node::NodeEvent,
            model::node::NodeMemory,
            model::node::NodeNetwork,
            model::node::NodeProcessors,
            model::node::NodeReservedCpu,
            model::node::NodeReservedNetworks,
            model::node::NodeReservedResources,
            model::node::NodeResources,
            model::metric::NodeScore,
            model::resources::Numa,
            model::policy::ParameterizedJobConfig,
            model::policy::PeriodicConfig,
            model::plan::Plan,
            model::plan::PlanAnnotations,
            model::network::Port,
            model::service::Registration,
            model::resources::RequestedDevice,
            model::allocation::RescheduleEvent,
            model::policy::ReschedulePolicy,
            model::allocation::RescheduleTracker,
            model::resources::Resources,
            model::policy::RestartPolicy,
            model::group::ScalingPolicy,
            model::service::Service,
            model::service::ServiceCheck,
            model::constraint::Spread,
            model::constraint::SpreadTarget,
            model::task::Task,
            model::task::TaskArtifact,
            model::allocation::TaskEvent,
            model::group::TaskGroup,
            model::allocation::TaskState,
            model::task::Template,
            model::policy::UpdateStrategy,
            model::volume::VolumeMount,
            model::volume::VolumeRequest,
            model::task::WaitConfig,
            model::service::Weights,
            model::task::WorkloadIdentity,
        ];
        let names = all.iter().map(|(path, _)| path.rsplit("::").next().unwrap().trim());
        assert_eq!(names.collect::<Vec<_>>(), SPARSE);
        // Only statuses and timestamps remain, and they are never zero values.
        let left = all.iter().filter(|(_, left)| left != "{}");
        let left: Vec<String> = left.map(|(path, left)| format!("{path} {left}")).collect();
        let never = "0001-01-01T00:00:00Z";
        let expected = [
            format!(r#"model::acl::AclToken {{"Type":"client","CreateTime":"{never}"}}"#),
            r#"model::service::AllocCheck {"Status":"success"}"#.to_owned(),
            format!(r#"model::allocation::AllocDeploymentStatus {{"Timestamp":"{never}"}}"#),
            format!(r#"model::allocation::AllocStateChange {{"Time":"{never}"}}"#),
            r#"model::allocation::Allocation {"DesiredStatus":"run","ClientStatus":"pending"}"#
                .to_owned(),
            r#"model::deployment::Deployment {"Status":"initializing"}"#.to_owned(),
            format!(r#"model::deployment::DeploymentState {{"RequireProgressBy":"{never}"}}"#),
            format!(r#"model::node::DriverInfo {{"UpdateTime":"{never}"}}"#),
            r#"model::evaluation::Evaluation {"TriggeredBy":"job-register","Status":"pending"}"#
                .to_owned(),
            r#"Job {"Type":"service","Status":"pending"}"#.to_owned(),
            r#"model::node::Node {"SchedulingEligibility":"eligible","Status":"initializing"}"#
                .to_owned(),
            format!(r#"model::node::NodeEvent {{"Timestamp":"{never}"}}"#),
            r#"model::service::Registration {"Status":"success"}"#.to_owned(),
            r#"model::allocation::TaskState {"State":"pending"}"#.to_owned(),
        ];
        assert_eq!(left, expected);
    }

    /// Covers every serde data type.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        One(Option<i64>),
        Two(bool, f64),
        Named { text: String, list: Vec<u8>, map: BTreeMap<i32, Option<char>>, job: Box<Job> },
    }

    #[test]
    fn escapes_at_every_offset_of_a_long_string() {
        for (at, odd) in (0..40).flat_map(|at| ['"', '\\', '\u{1f}', 'ü'].map(|odd| (at, odd))) {
            let mut long = "x".repeat(39);
            long.insert(at, odd);
            assert_eq!(text(&long).unwrap(), serde_json::to_string(&long).unwrap());
        }
    }

    #[test]
    fn round_trips_every_serde_type() {
        let job = Job { id: "a \"b\"\n\u{1}ü".to_owned(), priority: -3, ..Job::default() };
        let named = |text: &str, list: &[u8], key| Shape::Named {
            text: text.to_owned(),
            list: list.to_vec(),
            map: BTreeMap::from([(key, None), (7, Some('"'))]),
            job: Box::new(job.clone()),
        };
        let all = vec![
            Shape::Unit,
            Shape::One(None),
            Shape::One(Some(0)),
            Shape::Two(false, 0.0),
            Shape::Two(true, -1.5e300),
            named("", &[], -1),
            named("x", &[0, 255], 0),
        ];
        let written = text(&all).unwrap();
        assert_eq!(serde_json::from_str::<Vec<Shape>>(&written).unwrap(), all, "{written}");
        // Nothing is omitted outside the `SPARSE` structs.
        let plain =
            json!({ "a": null, "b": [0, "", {}], "c": { "": false }, "d": u64::MAX, "e": 0.1 });
        assert_eq!(text(&plain).unwrap(), plain.to_string());
        let raw = RawValue::from_string("[ 1 ]".to_owned()).unwrap();
        assert_eq!(text(&[raw]).unwrap(), "[[ 1 ]]");
    }
}
