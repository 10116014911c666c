//! Encoding and decoding functions: Base64, CSV, JSON, URL and YAML.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use stead_sys::sort::CollectMap as _;

use super::cost::of_document;
use super::{Call, CallError, Function, Outcome, fixed, json, nullable, string_result, text, yaml};
use crate::value::{TooLarge, Type, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("base64decode", &[text("str")], base64_decode),
    fixed("base64encode", &[text("str")], |call| string_result(STANDARD.encode(call.text(0)))),
    fixed("csvdecode", &[text("str")], csv_decode)
        .with_cost(|call| of_document(call.text(0), b",\n\r")),
    fixed("jsondecode", &[text("str")], |call| json::decode(document(call)))
        .with_cost(|call| of_document(call.text(0), b",:[{")),
    fixed("jsonencode", &[nullable("val")], |call| string_result(json::encode(call.value(0))?)),
    fixed("urlencode", &[text("str")], |call| string_result(url_encode(call.text(0)))),
    fixed("yamldecode", &[text("src")], yaml_decode)
        .with_cost(|call| 20 + of_document(call.text(0), b",:[{\n")),
    fixed("yamlencode", &[nullable("value")], |call| string_result(yaml::encode(call.value(0))?)),
];

/// Maximum number of cells that `csvdecode` reads.
const MAX_CELLS: usize = 300_000;

/// Returns the first argument without the byte order mark that `file` may have read.
fn document<'a>(call: &'a Call<'_>) -> &'a str {
    call.text(0).trim_start_matches(stead_sys::text::BOM)
}

fn yaml_decode(call: &Call<'_>) -> Outcome {
    let decoded = yaml::decode(document(call));
    // Aliases may have been expanded up to the size limit.
    if decoded.is_err() && call.text(0).contains('&') && call.text(0).contains('*') {
        call.spend(MAX_CELLS)?;
    }
    decoded
}

fn base64_decode(call: &Call<'_>) -> Outcome {
    let encoded = call.text(0);
    let bytes = STANDARD
        .decode(encoded.replace(['\n', '\r'], ""))
        .map_err(|_| CallError::Other(format!("failed to decode base64 data '{encoded}'")))?;
    let decoded = String::from_utf8(bytes).map_err(|_| {
        CallError::other("the result of decoding the provided string is not valid UTF-8")
    })?;
    string_result(decoded)
}

/// Percent-encodes for a query string, with `+` for a space.
fn url_encode(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                out.push(char::from(byte));
            }
            b' ' => out.push('+'),
            _ => {
                let escaped = format!("%{byte:02X}");
                out += &escaped;
            }
        }
    }
    out
}

fn csv_decode(call: &Call<'_>) -> Outcome {
    let mut reader =
        csv::ReaderBuilder::new().has_headers(false).from_reader(call.text(0).as_bytes());
    let mut records = reader.records();
    let bad = |error: &csv::Error| {
        let line = error.position().map_or(1, csv::Position::line);
        let reason = match error.kind() {
            csv::ErrorKind::UnequalLengths { .. } => "wrong number of fields".to_owned(),
            _ => error.to_string(),
        };
        CallError::Other(format!("CSV parse error on line {line}: {reason}"))
    };
    let header = match records.next() {
        None => return Err(CallError::other("missing header line")),
        Some(header) => header.map_err(|error| bad(&error))?,
    };
    let mut columns: Vec<Rc<str>> = Vec::new();
    let mut known = BTreeSet::new();
    for name in &header {
        if !known.insert(name) {
            return Err(CallError::Other(format!("duplicate column name {name:?}")));
        }
        columns.push(name.into());
    }
    let mut rows = Vec::new();
    for record in records {
        let record = record.map_err(|error| bad(&error))?;
        // A row costs as much as one more cell.
        if rows.len().saturating_mul(columns.len() + 1) > MAX_CELLS {
            return Err(TooLarge.into());
        }
        let row: BTreeMap<Rc<str>, Value> = columns
            .iter()
            .zip(record.iter())
            .map(|(name, cell)| (Rc::clone(name), Value::string(cell)))
            .collect_map();
        rows.push(Value::object(row)?);
    }
    let shape = columns.into_iter().map(|name| (name, Type::String)).collect();
    Ok(Value::list(Type::Object(Rc::new(shape)), rows)?)
}
