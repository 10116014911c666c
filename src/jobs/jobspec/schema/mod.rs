//! Job file schema: the HCL name, API JSON name and type of every field, one submodule per family
//! of blocks.
//!
//! The same schema decodes API JSON, so both input formats produce the same shape.
//!
//! Pure: no I/O, clock or randomness.

mod connect;
mod constraint;
mod gateway;
mod group;
mod job;
mod policy;
mod resources;
mod service;
mod task;
mod volume;

pub(crate) use group::GROUP;
pub(crate) use job::JOB;
pub(crate) use policy::SCALING;
pub(crate) use volume::{CSI_VOLUME, HOST_VOLUME};

/// Schema of a block's body.
#[derive(Debug)]
pub(crate) struct BlockSchema {
    /// Attributes and blocks, in API order.
    pub fields: &'static [Field],
    /// Post-processes the decoded object.
    pub finish: Option<fn(&mut Object)>,
}

/// A decoded block.
pub(crate) type Object = serde_json::Map<String, serde_json::Value>;

/// An attribute or a nested block.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Field {
    /// Name in HCL; empty for labels and API-only fields.
    pub name: &'static str,
    /// Name in JSON. Names that start with `@` are internal and are removed from the output.
    pub json: &'static str,
    pub kind: Kind,
    pub required: bool,
}

/// Type of a field, and its default.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    /// The block label at this index.
    Label(usize),
    /// String, empty by default. Null is rejected.
    Text,
    /// String, null by default.
    MaybeText,
    /// False by default.
    Bool,
    /// Null by default.
    MaybeBool,
    /// Integer in a range, zero by default.
    Int(Range),
    /// Integer in a range, null by default.
    MaybeInt(Range),
    /// Nanoseconds or a string such as `1h30m`, zero by default.
    Duration,
    /// Duration, null by default.
    MaybeDuration,
    /// List of strings, null by default.
    TextList,
    /// List of integers in a range, null by default.
    IntList(Range),
    /// Map of strings, written as an attribute.
    TextMap,
    /// Map of strings, written as a block.
    TextBlock,
    /// Map of strings, written as a block or an attribute.
    TextBlockOrMap,
    /// Map of string lists, written as a block.
    TextListBlock,
    /// Block without a schema.
    Schemaless,
    /// At most one block, null by default.
    One(&'static BlockSchema),
    /// At most one block, omitted from the output by default.
    OneOrAbsent(&'static BlockSchema),
    /// Any number of blocks, decoded to a list; null by default.
    Many(&'static BlockSchema),
    /// Any number of blocks, decoded to a map by label; null by default.
    Named(&'static BlockSchema),
    /// The scaling policy of a group, null by default.
    GroupScaling,
    /// Any number of scaling policies of a task, decoded to a list; null by default.
    TaskScaling,
    /// String for which null means unset, as in Nomad's constraints and affinities.
    LooseText,
    /// Number truncated to eight bits, as in Nomad's affinity weight; null by default.
    LooseNumber,
    /// Boolean for which null means unset.
    LooseBool,
    /// Base64 string, null by default. Only in API JSON.
    Bytes,
}

/// Inclusive range of integers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Range(pub i128, pub i128);

const INT: Range = Range(i64::MIN as i128, i64::MAX as i128);
const INT8: Range = Range(-128, 127);
const UINT8: Range = Range(0, 255);
const UINT16: Range = Range(0, 65_535);
const UINT32: Range = Range(0, u32::MAX as i128);
const UINT64: Range = Range(0, u64::MAX as i128);

const fn field(name: &'static str, json: &'static str, kind: Kind) -> Field {
    Field { name, json, kind, required: false }
}

const fn required(name: &'static str, json: &'static str, kind: Kind) -> Field {
    Field { name, json, kind, required: true }
}

/// Returns a field that exists only in API JSON.
const fn api_only(json: &'static str, kind: Kind) -> Field {
    field("", json, kind)
}

const fn table(fields: &'static [Field]) -> BlockSchema {
    BlockSchema { fields, finish: None }
}

impl BlockSchema {
    /// Looks up a field by its HCL name.
    pub(crate) fn find(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| !field.name.is_empty() && field.name == name)
    }

    /// Returns the number of labels that the block takes.
    pub(crate) fn labels(&self) -> usize {
        self.fields.iter().filter(|field| matches!(field.kind, Kind::Label(_))).count()
    }
}

impl Kind {
    /// Returns whether the field is written `name { … }`.
    pub(crate) fn is_block(self) -> bool {
        match self {
            Self::TextBlock
            | Self::TextBlockOrMap
            | Self::TextListBlock
            | Self::Schemaless
            | Self::One(_)
            | Self::OneOrAbsent(_)
            | Self::Many(_)
            | Self::Named(_)
            | Self::GroupScaling
            | Self::TaskScaling => true,
            Self::Label(_)
            | Self::Text
            | Self::MaybeText
            | Self::Bool
            | Self::MaybeBool
            | Self::Int(_)
            | Self::MaybeInt(_)
            | Self::Duration
            | Self::MaybeDuration
            | Self::TextList
            | Self::IntList(_)
            | Self::TextMap
            | Self::LooseText
            | Self::LooseNumber
            | Self::LooseBool
            | Self::Bytes => false,
        }
    }

    /// Returns whether the field is written `name = …`.
    pub(crate) fn is_attribute(self) -> bool {
        !matches!(self, Self::Label(_))
            && (!self.is_block() || matches!(self, Self::TextBlockOrMap))
    }

    /// Returns the number of labels that the block takes.
    pub(crate) fn labels(self) -> usize {
        match self {
            Self::TaskScaling => 1,
            _ => self.table().map_or(0, BlockSchema::labels),
        }
    }

    /// Returns the schema of a nested block.
    pub(crate) fn table(self) -> Option<&'static BlockSchema> {
        match self {
            Self::One(table)
            | Self::OneOrAbsent(table)
            | Self::Many(table)
            | Self::Named(table) => Some(table),
            Self::GroupScaling | Self::TaskScaling => Some(&SCALING),
            _ => None,
        }
    }
}
