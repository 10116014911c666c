//! Parses the specifications of `volume create` and `volume register` into the API's JSON.
//!
//! A specification is HCL 1 or JSON, and its strings are literal. The servers validate the volume;
//! this module checks the values for which a source location helps.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_model::csi::AccessMode;
use stead_model::host_volume::{ACCESS_MODES, BLOCK_DEVICE, FILE_SYSTEM};
use stead_sys::text::{self, excerpt};

use super::decode::Decoder;
use super::error::{Diagnostic, Diagnostics, ParseError};
use super::eval::{Evaluator, Scope, did_you_mean};
use super::json::body::{Content, Reader};
use super::json::{self, Json, JsonNode, Member};
use super::schema::{BlockSchema, CSI_VOLUME, HOST_VOLUME, Object};
use super::source::{Source, SourceMap, Span};
use super::syntax::{Body, Input, hcl1};
use super::{NoFiles, decode_source};

/// Maximum size of a volume specification, in bytes.
pub const MAX_VOLUME_SOURCE: usize = 1 << 20;

/// Summary of the diagnostic for a specification without `type`.
pub const MISSING_VOLUME_TYPE: &str = "Missing volume type";

/// The `type` of a specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeType {
    /// A dynamic host volume.
    Host,
    /// A CSI volume.
    Csi,
}

/// A parsed volume specification. It has no `Debug` output, because the volume holds secrets.
#[expect(missing_debug_implementations, reason = "the volume holds secrets")]
pub struct VolumeSpec {
    /// The kind of volume.
    pub kind: VolumeType,
    /// The volume in the API's JSON.
    pub volume: Value,
    /// The unknown top-level names, which have no effect. Nomad ignores them silently.
    pub warnings: Vec<Diagnostic>,
}

/// Parses a volume specification. A file that starts with `{` is read as JSON.
pub fn parse_volume(source: &Source) -> Result<VolumeSpec, ParseError> {
    if source.bytes.len() > MAX_VOLUME_SOURCE {
        let detail = format!("{} has more than {MAX_VOLUME_SOURCE} bytes.", source.name);
        return Err(ParseError::nowhere("File too large", detail));
    }
    let (mut sources, mut warnings) = (SourceMap::default(), Diagnostics::default());
    let mut evaluator = Evaluator::new(&NoFiles, Diagnostics::default());
    let read = read(source, &mut sources, &mut evaluator.diagnostics, &mut warnings);
    let Some((kind, body)) = read else { return Err(evaluator.diagnostics.into_error(&sources)) };
    let mut volume =
        Decoder::new(&mut evaluator, &sources).body(kind.schema(), &body, &[], &Scope::default());
    volume.shift_remove("@type");
    convert_capacities(kind, &body, &mut volume, &mut evaluator.diagnostics);
    check_capabilities(kind, &body, &volume, &mut evaluator.diagnostics);
    if !evaluator.diagnostics.is_empty() {
        // A misspelled name often explains a missing one.
        let mut error = evaluator.diagnostics.into_error(&sources);
        error.diagnostics.extend(warnings.into_error(&sources).diagnostics);
        return Err(error);
    }
    let warnings = warnings.into_error(&sources).diagnostics;
    Ok(VolumeSpec { kind, volume: Value::Object(volume), warnings })
}

impl VolumeType {
    fn schema(self) -> &'static BlockSchema {
        match self {
            Self::Host => &HOST_VOLUME,
            Self::Csi => &CSI_VOLUME,
        }
    }
}

/// Returns the type, and the body without its unknown names. Returns `None` after reporting an error.
fn read(
    source: &Source,
    sources: &mut SourceMap,
    diagnostics: &mut Diagnostics,
    warnings: &mut Diagnostics,
) -> Option<(VolumeType, Body)> {
    let text = decode_source(source, sources, diagnostics)?;
    let text = &*text::unix_line_endings(&text);
    let input = Input { text, file: sources.add(&source.name, text), base: 0 };
    let is_json = text.trim_ascii_start().starts_with('{');
    let parsed = if is_json { json::parse(text) } else { hcl1::parse(text) };
    let report = |error: json::JsonError| {
        diagnostics.add(input.span(error.start, error.end), error.title, error.detail);
    };
    let Json { node, start, end } = parsed.map_err(report).ok()?;
    let mut members = if let JsonNode::Object(members) = node { members } else { Vec::new() };
    // As in Nomad, top-level names are case-insensitive.
    for member in &mut members {
        member.name.make_ascii_lowercase();
    }
    let kind = volume_type(&members, input, diagnostics)?;
    let schema = kind.schema();
    members.retain(|Member { name, start, end, .. }| {
        let is_known = schema.find(name).is_some() || name == "//";
        if !is_known && !warnings.is_full() {
            let detail = format!("\"{}\" has no effect.{}", excerpt(name), hint(kind, name));
            warnings.add(input.span(*start, *end), "Unknown name", detail);
        }
        is_known
    });
    let known = Json { node: JsonNode::Object(members), start, end };
    Some((kind, Reader { file: input.file, diagnostics }.body(&known, Content::Literal(schema))))
}

fn hint(kind: VolumeType, name: &str) -> String {
    match (kind, name) {
        (_, "access_mode" | "attachment_mode") => " Move it into a capability block.".to_owned(),
        (VolumeType::Host, _) if CSI_VOLUME.find(name).is_some() => {
            " Only CSI volumes have it.".to_owned()
        }
        (VolumeType::Csi, _) if HOST_VOLUME.find(name).is_some() => {
            " Only host volumes have it.".to_owned()
        }
        _ => did_you_mean(name, kind.schema().fields.iter().map(|field| field.name)),
    }
}

fn volume_type(
    members: &[Member],
    input: Input<'_>,
    diagnostics: &mut Diagnostics,
) -> Option<VolumeType> {
    const FIX: &str = "Set type = \"host\" or type = \"csi\" at the top level.";
    let Some(Member { value, .. }) = members.iter().find(|member| member.name == "type") else {
        diagnostics.add(input.span(0, 0), MISSING_VOLUME_TYPE, FIX);
        return None;
    };
    match &value.node {
        JsonNode::String(name) if name.eq_ignore_ascii_case("host") => Some(VolumeType::Host),
        JsonNode::String(name) if name.eq_ignore_ascii_case("csi") => Some(VolumeType::Csi),
        _ => {
            diagnostics.add(input.span(value.start, value.end), "Unknown volume type", FIX);
            None
        }
    }
}

/// Returns the span of an attribute's value, if the body has the attribute.
fn value_span(body: &Body, name: &str) -> Option<Span> {
    let attribute = body.attributes.iter().find(|attribute| &*attribute.name.text == name);
    attribute.map(|attribute| attribute.value.span)
}

/// Replaces each capacity with its number of bytes.
fn convert_capacities(
    kind: VolumeType,
    body: &Body,
    volume: &mut Object,
    diagnostics: &mut Diagnostics,
) {
    let [_, min, max] = ["capacity", "capacity_min", "capacity_max"].map(|name| {
        let Some(value) = kind.schema().find(name).and_then(|field| volume.get_mut(field.json))
        else {
            return 0;
        };
        let text = value.as_str().unwrap_or_default();
        let bytes = if text.is_empty() { Some(0) } else { parse_bytes(text) };
        if let (None, Some(span)) = (bytes, value_span(body, name)) {
            let detail = format!(
                "Expected a size below 8 EiB, such as \"500MB\", \"10GiB\" or \"1.5TB\", but found \
                 \"{}\".",
                excerpt(text)
            );
            diagnostics.add(span, format!("Invalid {name}"), detail);
        }
        *value = bytes.unwrap_or(0).into();
        bytes.unwrap_or(0)
    });
    if let Some(span) = value_span(body, "capacity_max").filter(|_| 0 < max && max < min) {
        let detail = format!(
            "{max} bytes are less than the {min} bytes of capacity_min. GB is 10^9 bytes, and GiB \
             is 2^30."
        );
        diagnostics.add(span, "Invalid capacity_max", detail);
    }
}

/// Parses a size such as `10G`, `1.5 GiB` or `512Mi`. Units are case-insensitive, and binary if they
/// have an `i`. A comma is invalid, because `1,500GB` has two readings.
fn parse_bytes(text: &str) -> Option<i64> {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (whole, fraction) = text[..end].split_once('.').unwrap_or((&text[..end], ""));
    let unit = text[end..].trim_start().to_ascii_lowercase();
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    let (prefix, base) = match unit.strip_suffix('i') {
        Some(prefix) if !prefix.is_empty() => (prefix, 1024_u128),
        _ => (unit, 1000),
    };
    let power = ["", "k", "m", "g", "t", "p", "e"].iter().position(|known| *known == prefix)?;
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scaled = digits.checked_mul(base.pow(u32::try_from(power).ok()?))?;
    i64::try_from(scaled / 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?).ok()
}

fn check_capabilities(
    kind: VolumeType,
    body: &Body,
    volume: &Object,
    diagnostics: &mut Diagnostics,
) {
    let access_modes = match kind {
        VolumeType::Host => ACCESS_MODES.to_vec(),
        VolumeType::Csi => AccessMode::ALL.map(AccessMode::as_str).to_vec(),
    };
    let modes = [
        ("access_mode", "AccessMode", access_modes),
        ("attachment_mode", "AttachmentMode", vec![FILE_SYSTEM, BLOCK_DEVICE]),
    ];
    let blocks = body.blocks.iter().filter(|block| &*block.kind.text == "capability");
    let decoded = volume.get("RequestedCapabilities").and_then(Value::as_array);
    for (block, capability) in blocks.zip(decoded.into_iter().flatten()) {
        for (name, key, known) in &modes {
            let mode = capability[*key].as_str().unwrap_or_default();
            if let Some(span) = value_span(&block.body, name).filter(|_| !known.contains(&mode)) {
                let detail = format!("Expected one of {}.", known.join(", "));
                diagnostics.add(span, format!("Invalid {name}"), detail);
            }
        }
    }
}
