//! Type information that JSON lacks: which objects are maps, and the Go kind of each value.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::Value;

/// The Go type of a value.
#[derive(Debug, Clone, PartialEq)]
pub enum FieldType {
    /// A boolean.
    Bool,
    /// A signed integer.
    Int,
    /// An unsigned integer.
    Uint,
    /// A floating-point number.
    Float,
    /// A string.
    Text,
    /// A slice.
    List(Box<FieldType>),
    /// A map with string keys.
    Map(Box<FieldType>),
    /// A struct. Selecting any other field is an error.
    Struct(BTreeMap<String, FieldType>),
    /// A value that may be `null`.
    Optional(Box<FieldType>),
    /// Inferred from the value. Objects are maps.
    Free,
    /// Inferred from the value. Objects are structs, except in fields known to hold a map.
    Noun,
}

/// Fields of Nomad's API objects that hold maps.
const MAPS: &[&str] = &[
    "Args",
    "Attributes",
    "CSIControllerPlugins",
    "CSINodePlugins",
    "CanaryMeta",
    "ClassEligibility",
    "ClassExhausted",
    "ClassFiltered",
    "Config",
    "ConstraintFiltered",
    "Details",
    "DimensionExhausted",
    "Drivers",
    "Env",
    "FailedTGAllocs",
    "GetterHeaders",
    "GetterOptions",
    "Header",
    "HostNetworks",
    "HostVolumes",
    "Links",
    "Meta",
    "NodesAvailable",
    "Parameters",
    "Policy",
    "QueuedAllocations",
    "ResourcesExhausted",
    "Scores",
    "Summary",
    "TaggedAddresses",
    "Target",
    "TaskGroups",
    "TaskLifecycles",
    "TaskStates",
    "Tasks",
    "Volumes",
];

/// Fields that exist although the JSON omits them when they are empty.
const OMITTED: &[&str] = &[
    "AllocStates",
    "AllocatedResources",
    "AnnotatePlan",
    "BlockedEval",
    "ClassEligibility",
    "ClientDescription",
    "DeploymentID",
    "DeploymentStatus",
    "DesiredDescription",
    "DesiredTransition",
    "EscapedComputedClass",
    "FailedTGAllocs",
    "FollowupEvalID",
    "HostVolumes",
    "JobModifyIndex",
    "Meta",
    "NetworkStatus",
    "NextAllocation",
    "NextEval",
    "NodeID",
    "NodeModifyIndex",
    "NodeResources",
    "PlanAnnotations",
    "PreemptedAllocations",
    "PreemptedByAllocation",
    "PreviousAllocation",
    "PreviousEval",
    "QueuedAllocations",
    "QuotaLimitReached",
    "RelatedEvals",
    "RescheduleTracker",
    "ReservedResources",
    "SnapshotIndex",
    "StatusDescription",
    "Wait",
    "WaitUntil",
];

/// The result of looking up a struct field or map key.
pub(super) enum Member<'v, 's> {
    Found(&'v Value, &'s FieldType),
    /// The map has no such key.
    NoKey,
    /// The struct has the field, but the JSON omits it.
    Omitted,
    /// The struct has no such field.
    NoField,
}

static FREE: FieldType = FieldType::Free;
static NOUN: FieldType = FieldType::Noun;

impl FieldType {
    /// Strips `Optional` wrappers.
    pub(super) fn non_optional(&self) -> &Self {
        match self {
            Self::Optional(inner) => inner.non_optional(),
            other => other,
        }
    }

    /// Returns the Go kind of `value`, as named in error messages.
    pub(super) fn kind(&self, value: &Value) -> &'static str {
        match self {
            Self::Optional(_) if value.is_null() => "invalid",
            Self::Optional(inner) => inner.kind(value),
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint64",
            Self::Float => "float64",
            Self::Text => "string",
            Self::List(_) => "slice",
            Self::Map(_) => "map",
            Self::Struct(_) => "struct",
            Self::Free | Self::Noun => match value {
                Value::Null => "invalid",
                Value::Bool(_) => "bool",
                Value::Number(number) if number.is_i64() => "int",
                Value::Number(number) if number.is_u64() => "uint64",
                Value::Number(_) => "float64",
                Value::String(_) => "string",
                Value::Array(_) => "slice",
                Value::Object(_) if *self == Self::Free => "map",
                Value::Object(_) => "struct",
            },
        }
    }

    /// Returns the Go type name, as used in error messages.
    pub(super) fn type_name(&self, value: &Value) -> String {
        match self.non_optional() {
            Self::List(inner) => format!("[]{}", inner.type_name(&Value::Null)),
            Self::Map(inner) => format!("map[string]{}", inner.type_name(&Value::Null)),
            non_optional => match (non_optional.kind(value), value) {
                ("slice", Value::Array(items)) => {
                    let inner = items.first().map_or("interface {}", |i| non_optional.kind(i));
                    format!("[]{inner}")
                }
                (kind, _) => kind.to_owned(),
            },
        }
    }

    /// Returns the element type of a list.
    pub(super) fn element(&self) -> &Self {
        match self.non_optional() {
            Self::List(inner) => inner,
            Self::Free => &FREE,
            _ => &NOUN,
        }
    }

    /// Looks up a field or key.
    pub(super) fn member<'v, 's>(&'s self, value: &'v Value, name: &str) -> Member<'v, 's> {
        let found = value.get(name);
        match (self.non_optional(), found) {
            (Self::Struct(fields), _) => match (fields.get(name), found) {
                (Some(shape), Some(value)) => Member::Found(value, shape),
                (Some(_), None) => Member::Omitted,
                (None, _) => Member::NoField,
            },
            (Self::Map(inner), Some(value)) => Member::Found(value, inner),
            (Self::Free, Some(value)) => Member::Found(value, &FREE),
            (Self::Noun, Some(value)) if MAPS.contains(&name) && !value.is_array() => {
                Member::Found(value, map_of_objects(value))
            }
            (Self::Noun, Some(value)) => Member::Found(value, &NOUN),
            (Self::Noun, None) if OMITTED.contains(&name) => Member::Omitted,
            (Self::Noun, None) => Member::NoField,
            (_, _) => Member::NoKey,
        }
    }

    /// Returns whether members are keys, which may be missing.
    pub(super) fn is_map(&self) -> bool {
        matches!(self.non_optional(), Self::Map(_) | Self::Free)
    }
}

/// Returns the type of a map whose values are API objects.
fn map_of_objects(value: &Value) -> &'static FieldType {
    static MAP: std::sync::LazyLock<FieldType> =
        std::sync::LazyLock::new(|| FieldType::Map(Box::new(FieldType::Noun)));
    if value.is_null() { &FREE } else { &MAP }
}
