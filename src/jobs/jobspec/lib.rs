//! Parses HCL job files into the API's job JSON, with a source location in every error.
//!
//! ```text
//! text ──syntax──▶ tree ──variable, locals──▶ scope ──eval──▶ values
//!                    └──────────────decode, using schema──▶ JSON ──normalize──▶ job
//! ```
//!
//! - `source` and `error`: source locations and diagnostics.
//! - `syntax`: HCL's native syntax, parsed by `hcl-rs`. `json`: HCL's JSON syntax.
//! - `value`: 512-bit numbers, strings, collections, and type conversions.
//! - `eval`: expressions. An undeclared name such as `${node.class}` stays as text for the client
//!   to interpolate.
//! - `function`: built-in functions. Files and randomness come from a [`Host`].
//! - `schema`: every block and attribute of a job, used by both `decode` and `api_json`.
//! - `volume`: volume specifications, which are HCL 1 or JSON and use the same decoder.
//!
//! This crate does not validate jobs: admission decides whether a priority is allowed or a driver
//! exists. It never panics, and it limits nesting depth, input length, evaluation steps, value size
//! and the number of blocks. `stead_sys::watchdog` stops work that the steps underestimate.
//!
//! The CLI calls [`parse`] with [`LocalHost`]; the HTTP server calls it with [`NoFiles`].
//!
//! Pure: no I/O, clock or randomness.

pub mod agent_config;
mod api_json;
mod decode;
mod error;
mod eval;
mod format;
mod function;
mod hcl1_compat;
mod host;
mod init;
mod json;
mod locals;
mod normalize;
mod schema;
mod source;
mod syntax;
mod type_expression;
mod value;
mod variable;
mod volume;

use std::borrow::Cow;

use decode::Decoder;
use error::Diagnostics;
pub use error::{Diagnostic, ParseError, format_error};
pub use eval::traversal::closest as similar_name;
use eval::{Evaluator, Scope};
#[doc(hidden)]
pub use function::names as function_names;
pub use hcl1_compat::spread;
pub use host::{Entry, Host, LocalHost, NoFiles, ReadError, read_source};
pub use init::{EXAMPLE, SHORT_EXAMPLE};
use json::body::{Content, Reader};
use schema::{JOB, Object};
use source::SourceMap;
pub use source::{Position, Source, SourceLocation};
use stead_sys::text::{self, EncodingError};
use stead_sys::watchdog::Guard;
use syntax::{Block, Body, Input};
use value::Value;
use variable::Variables;
pub use volume::{MAX_VOLUME_SOURCE, MISSING_VOLUME_TYPE, VolumeSpec, VolumeType, parse_volume};

/// Maximum size of a job file or variable file, in bytes.
pub const MAX_SOURCE: usize = 4 << 20;

/// Variable values from outside the job file.
#[derive(Debug, Clone)]
pub struct Inputs {
    /// Variable files, in command-line order.
    pub var_files: Vec<Source>,
    /// `name=value` assignments, in command-line order.
    pub vars: Vec<String>,
    /// Environment variables. Only `NOMAD_VAR_*` and `STEAD_VAR_*` are used.
    pub environment: Vec<(String, String)>,
    /// Whether a value for an undeclared variable is an error.
    pub strict: bool,
}

impl Default for Inputs {
    fn default() -> Self {
        Self { var_files: Vec::new(), vars: Vec::new(), environment: Vec::new(), strict: true }
    }
}

/// Parses a job file into API JSON with every field present. A file that starts with `{` is read as
/// HCL's JSON syntax.
pub fn parse(
    source: &Source,
    inputs: &Inputs,
    host: &dyn Host,
) -> Result<serde_json::Value, ParseError> {
    let mut sources = SourceMap::default();
    let mut evaluator = Evaluator::new(host, Diagnostics::default());
    let job = read(source, Content::File, &mut sources, &mut evaluator.diagnostics)
        .and_then(|body| file(&body, inputs, &mut sources, &mut evaluator));
    match job {
        Some(job) if evaluator.diagnostics.is_empty() => Ok(serde_json::Value::Object(job)),
        _ => Err(evaluator.diagnostics.into_error(&sources)),
    }
}

/// Parses a job in API JSON (`-json`), bare or wrapped in `"Job"`, and fills in missing fields.
/// Passing variables is an error.
pub fn parse_api_json(source: &Source, inputs: &Inputs) -> Result<serde_json::Value, ParseError> {
    if !inputs.vars.is_empty() || !inputs.var_files.is_empty() {
        let detail = "cannot use variables with JSON files";
        return Err(ParseError::nowhere("Invalid job options", detail));
    }
    api_json::parse(source).map(serde_json::Value::Object)
}

/// Parses an HCL file without a schema, such as a namespace or node pool specification. Attributes
/// become keys, and each block type becomes a list nested under its labels.
pub fn parse_plain(source: &Source, host: &dyn Host) -> Result<serde_json::Value, ParseError> {
    let mut sources = SourceMap::default();
    let mut evaluator = Evaluator::new(host, Diagnostics::default());
    let body = read(source, Content::File, &mut sources, &mut evaluator.diagnostics);
    let _limits = Guard::default();
    let object = body
        .map(|body| Decoder::new(&mut evaluator, &sources).schemaless(&body, &Scope::default()));
    match object {
        Some(object) if evaluator.diagnostics.is_empty() => Ok(serde_json::Value::Object(object)),
        _ => Err(evaluator.diagnostics.into_error(&sources)),
    }
}

/// Formats an HCL file canonically, changing only whitespace, line endings and the encoding. Fails
/// on a syntax error.
pub fn formatted(source: &Source) -> Result<String, ParseError> {
    let (mut sources, mut diagnostics) = (SourceMap::default(), Diagnostics::default());
    let is_parsed = read(source, Content::File, &mut sources, &mut diagnostics).is_some();
    let Ok(text) = &text::normalize(&source.bytes) else {
        return Err(diagnostics.into_error(&sources));
    };
    if is_parsed && text.trim_start().starts_with('{') {
        // JSON keeps its layout.
        return Ok(text.clone());
    }
    let input = Input { text, file: sources.add(&source.name, text), base: 0 };
    match syntax::lexemes(input, &mut diagnostics) {
        Some(lexemes) if is_parsed && diagnostics.is_empty() => Ok(format::format(input, &lexemes)),
        _ => Err(diagnostics.into_error(&sources)),
    }
}

/// Parses an ACL policy like [`parse_plain`]. As in Nomad, nested blocks may be on one line.
pub fn parse_policy(text: &str) -> Result<serde_json::Value, ParseError> {
    let text = text::unix_line_endings(text);
    let source = Source { name: "rules".to_owned(), bytes: spread(&text).into_bytes() };
    parse_plain(&source, &NoFiles)
}

/// Parses a source in either syntax. Returns `None` after reporting an error that leaves no tree.
fn read(
    source: &Source,
    content: Content,
    sources: &mut SourceMap,
    diagnostics: &mut Diagnostics,
) -> Option<Body> {
    if source.bytes.len() > MAX_SOURCE {
        let detail = format!("{} has more than {MAX_SOURCE} bytes.", source.name);
        diagnostics.add_unlocated("File too large", detail);
        return None;
    }
    let text = decode_source(source, sources, diagnostics)?;
    let text = &*text::unix_line_endings(&text);
    let file = sources.add(&source.name, text);
    if !text.trim_ascii_start().starts_with('{') {
        return syntax::file(Input { text, file, base: 0 }, diagnostics);
    }
    let mut reader = Reader { file, diagnostics };
    match json::parse(text) {
        Ok(json) => Some(reader.body(&json, content)),
        Err(error) => {
            let span = Input { text, file, base: 0 }.span(error.start, error.end);
            reader.diagnostics.add(span, error.title, error.detail);
            None
        }
    }
}

/// Decodes a source. Returns `None` after reporting that it is not text.
fn decode_source<'s>(
    source: &'s Source,
    sources: &mut SourceMap,
    diagnostics: &mut Diagnostics,
) -> Option<Cow<'s, str>> {
    const SUMMARY: &str = "Invalid character encoding";
    match text::decode(&source.bytes) {
        Ok(text) => return Some(text),
        Err(EncodingError::Utf8 { .. }) => {
            let bytes = source.bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&source.bytes);
            let lossy = String::from_utf8_lossy(bytes);
            let file = sources.add(&source.name, &lossy);
            let at = bytes.utf8_chunks().next().map_or(0, |chunk| chunk.valid().len());
            let span = Input { text: &lossy, file, base: 0 }.span(at, at + '\u{fffd}'.len_utf8());
            let detail = "All input files must be UTF-8 encoded. Ensure that UTF-8 encoding is selected in your \
                          editor.";
            diagnostics.add(span, SUMMARY, detail);
        }
        Err(error @ (EncodingError::Utf16 | EncodingError::Utf32)) => {
            let file = sources.add(&source.name, "");
            diagnostics.add(
                Input { text: "", file, base: 0 }.span(0, 0),
                SUMMARY,
                format!("{error}."),
            );
        }
    }
    None
}

fn file(
    body: &Body,
    inputs: &Inputs,
    sources: &mut SourceMap,
    evaluator: &mut Evaluator<'_>,
) -> Option<Object> {
    let _limits = Guard::default();
    check_top_level(body, &mut evaluator.diagnostics);
    if !evaluator.diagnostics.is_empty() {
        return None;
    }
    let mut variables = Variables::new(evaluator, sources);
    variables.declare(body);
    variables.collect(inputs);
    let values = variables.finish();
    if !evaluator.diagnostics.is_empty() {
        return None;
    }
    let mut scope = Scope::default();
    scope.set("var", evaluator.sized(Value::object(values), body.missing).ok()?);
    let values = locals::locals(body, evaluator, &scope);
    scope.set("local", evaluator.sized(Value::object(values), body.missing).ok()?);
    if !evaluator.diagnostics.is_empty() {
        return None;
    }
    let block = only_job(body, sources, &mut evaluator.diagnostics)?;
    let mut job = Decoder::new(evaluator, sources).body(&JOB, &block.body, &block.labels, &scope);
    let label = block.labels.first().map_or("", |label| &label.text);
    normalize::job(&mut job, label);
    Some(job)
}

/// Checks that the top level holds only `job`, `variable`, `variables` and `locals` blocks.
fn check_top_level(body: &Body, diagnostics: &mut Diagnostics) {
    const KNOWN: [(&str, usize); 4] =
        [("job", 1), ("variable", 1), ("variables", 0), ("locals", 0)];
    for attribute in &body.attributes {
        let name = attribute.name.text.as_ref();
        let mut detail = format!("An argument named \"{name}\" is not expected here.");
        if KNOWN.iter().any(|(known, _)| *known == name) {
            let hint = format!(" Did you mean to define a block of type \"{name}\"?");
            detail += &hint;
        }
        diagnostics.add(attribute.name.span, "Unsupported argument", detail);
    }
    for block in &body.blocks {
        let name = block.kind.text.as_ref();
        let Some((_, labels)) = KNOWN.iter().find(|(known, _)| *known == name) else {
            let mut detail = format!("Blocks of type \"{name}\" are not expected here.");
            detail += &eval::did_you_mean(name, KNOWN.map(|(known, _)| known));
            diagnostics.add(block.kind.span, "Unsupported block type", detail);
            continue;
        };
        if block.labels.len() < *labels {
            let detail = format!("All {name} blocks must have {labels} labels (name).");
            diagnostics.add(block.open, format!("Missing name for {name}"), detail);
        } else if let Some(extra) = block.labels.get(*labels) {
            let detail = match labels {
                0 => format!("No labels are expected for {name} blocks."),
                _ => format!("Only {labels} labels (name) are expected for {name} blocks."),
            };
            diagnostics.add(extra.span, format!("Extraneous label for {name}"), detail);
        }
    }
}

fn only_job<'b>(
    body: &'b Body,
    sources: &SourceMap,
    diagnostics: &mut Diagnostics,
) -> Option<&'b Block> {
    let mut jobs = body.blocks.iter().filter(|block| block.kind.text.as_ref() == "job");
    let Some(first) = jobs.next() else {
        diagnostics.add_unlocated("Missing job block", "A job block is required");
        return None;
    };
    for other in jobs {
        let location = sources.locate(first.definition());
        let detail = format!(
            "Only one block of type \"job\" is allowed. Previous definition was at {location}."
        );
        diagnostics.add(other.definition(), "Duplicate job block", detail);
    }
    Some(first)
}
