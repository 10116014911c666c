//! Compares with recorded outputs of Go libraries.

use std::fs;

use serde_json::{Value, json};
use stead_api::filter::{FieldType, Filter};
use stead_api::{duration, number, size};
use stead_model::cron::{Cron, CronError};
use stead_model::policy::PeriodicConfig;
use stead_model::{Nanos, Timestamp};
use stead_testkit::conformance_path;

/// Returns the notes and cases of a table.
pub(crate) fn table(name: &str) -> (Value, Vec<Value>) {
    let Some(dir) = conformance_path("oracle") else { return (Value::Null, Vec::new()) };
    let mut table: Value =
        serde_json::from_str(&fs::read_to_string(dir.join(name)).unwrap()).unwrap();
    let cases = table["cases"].as_array().unwrap().clone();
    (table["notes"].take(), cases)
}

fn outcome<T: Into<Value>, E: std::fmt::Display>(result: Result<T, E>) -> Value {
    match result {
        Ok(value) => json!({ "out": value.into() }),
        Err(error) => json!({ "error": error.to_string() }),
    }
}

fn evaluate(op: &str, input: &Value) -> Option<Value> {
    let text = input.as_str().unwrap_or_default();
    let nanos = Nanos(input.as_i64().unwrap_or_default());
    let bytes = input.as_u64().unwrap_or_default();
    let second = Nanos::from_secs(1);
    let out = |text: String| Some(json!({ "out": text }));
    match op {
        "parse_duration" => Some(outcome(
            duration::parse(text).map(|d| json!({"ns": d.0, "string": duration::format(d)})),
        )),
        "duration_string" => out(duration::format(nanos)),
        "duration_round_second" => out(duration::format(duration::round(nanos, second))),
        "humanize_ibytes" => out(size::binary(bytes)),
        "parse_bool" => Some(outcome(number::parse_bool(text))),
        "parse_int" => Some(outcome(number::parse_int(text))),
        "parse_octal_12" => Some(outcome(number::parse_mode(text))),
        _ => None,
    }
}

#[test]
fn durations_sizes_and_numbers_match_go() {
    let (_, cases) = table("duration_size.json");
    let (mut checked, mut differences) = (0, Vec::new());
    for case in &cases {
        let expected = match case.get("error") {
            Some(error) => json!({ "error": error }),
            None => json!({ "out": case["out"] }),
        };
        // The table also covers operations that stead does not implement.
        let Some(ours) = evaluate(case["op"].as_str().unwrap(), &case["in"]) else { continue };
        checked += 1;
        if ours != expected {
            differences.push(format!("{}: {} {expected} became {ours}", case["name"], case["in"]));
        }
    }
    println!("{checked} of {} cases checked", cases.len());
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

fn shape(kind: &Value) -> FieldType {
    if let Some(name) = kind.as_str() {
        return match name {
            "bool" => FieldType::Bool,
            "int" | "int64" => FieldType::Int,
            "uint64" => FieldType::Uint,
            "float64" => FieldType::Float,
            "string" => FieldType::Text,
            "interface" => FieldType::Free,
            other => panic!("{other}"),
        };
    }
    if let Some(inner) = kind.get("optional") {
        return FieldType::Optional(Box::new(shape(inner)));
    }
    if let Some(inner) = kind.get("list") {
        return FieldType::List(Box::new(shape(inner)));
    }
    if let Some(inner) = kind.get("map") {
        return FieldType::Map(Box::new(shape(inner)));
    }
    let fields = kind["struct"].as_object().unwrap();
    FieldType::Struct(fields.iter().map(|(name, kind)| (name.clone(), shape(kind))).collect())
}

/// Returns the outcome of a case: the match result, or the stage and text of its error.
fn filtered(text: &str, object: &Value, shape: &FieldType) -> Value {
    match Filter::parse(text) {
        Err(error) => json!({"stage": "parse", "error": error.to_string()}),
        Ok(filter) => match filter.matches(object, shape) {
            Err(error) => json!({"stage": "evaluate", "error": error.to_string()}),
            Ok(is_match) => json!({ "match": is_match }),
        },
    }
}

/// Cases that differ on purpose, with the reason.
const DIFFERENT_FILTERS: &[(&str, &str)] = &[("node/376", "the library panics")];

#[test]
fn filters_match_go_bexpr() {
    let (notes, cases) = table("bexpr.json");
    let mut differences = Vec::new();
    for case in &cases {
        let name = case["object"].as_str().unwrap();
        let (object, shape) = (&notes["objects"][name], shape(&notes["types"][name]));
        let mut expected = case.clone();
        expected
            .as_object_mut()
            .unwrap()
            .retain(|k, _| ["match", "stage", "error"].contains(&k.as_str()));
        let ours = filtered(case["filter"].as_str().unwrap(), object, &shape);
        let known = DIFFERENT_FILTERS.iter().any(|(name, _)| case["name"] == *name);
        if (ours != expected) != known {
            differences
                .push(format!("{}: {}\n   {expected}\n   {ours}", case["name"], case["filter"]));
        }
    }
    println!("{} of {} cases match", cases.len() - differences.len(), cases.len());
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

/// Cron expressions that Nomad misinterprets, with their intended meaning.
const INTENDED_DIFFERENCES: &[(&str, &str)] = &[
    ("0 0 * * 01", "it is Monday"),
    ("0 0 * * 03", "it is Wednesday"),
    ("0 0 * * 0-0", "it is Sunday"),
    ("0 0 * * 5-7", "it ends with Sunday"),
    ("0 0 * * 6-7", "it ends with Sunday"),
    ("0 0 * * 1-7", "it is every day"),
    ("0 0 * * fri-sun", "it ends with Sunday"),
];

/// On Lord Howe Island, DST moves clocks from 2:00 to 2:30. The time 2:30 exists, but Go skips it.
const HALF_AN_HOUR: &[&str] = &["dst/183", "dst/195", "dst/197", "dst/209"];

#[test]
fn cron_expressions_fire_as_in_go() {
    let (_, cases) = table("cron.json");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut failures = Vec::new();
    for case in &cases {
        let specs: Vec<String> = match case["specs"].as_array() {
            Some(specs) => specs.iter().map(text).collect(),
            None => vec![text(&case["spec"])],
        };
        let expected: Vec<Timestamp> = case["next"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|next| Timestamp::parse_rfc3339(next.as_str().unwrap()).unwrap())
            .collect();
        let crons: Result<Vec<Cron>, _> = specs.iter().map(|spec| Cron::parse(spec)).collect();
        let is_rejected = match &crons {
            Ok(_) => false,
            // Nomad accepts backward ranges and never fires.
            Err(CronError::Backwards(..)) => true,
            Err(error) => case["error"].as_str().is_some_and(|e| e.ends_with(&error.to_string())),
        };
        let config = PeriodicConfig {
            specs: specs.clone(),
            time_zone: text(&case["zone"]),
            ..PeriodicConfig::default()
        };
        let mut at = Timestamp::parse_rfc3339(case["from"].as_str().unwrap()).unwrap();
        let mut found = Vec::new();
        while let Some(next) = config.next_launch(at).filter(|_| found.len() < 6) {
            // Unlike Nomad, stead makes up for a skipped time when the clocks go forward.
            let zone =
                jiff::tz::TimeZone::get(&config.time_zone).unwrap_or(jiff::tz::TimeZone::UTC);
            let offset = |secs| zone.to_offset(jiff::Timestamp::from_second(secs).unwrap());
            let secs = next.0 / 1_000_000_000;
            if expected.contains(&next) || offset(secs - 1) >= offset(secs) {
                found.push(next);
            }
            at = next;
        }
        // In Nomad, an exhausted expression other than the first stops the whole schedule.
        let exhausted = specs.len() > 1 && expected.is_empty();
        let is_intended =
            INTENDED_DIFFERENCES.iter().any(|(spec, _)| [(*spec).to_owned()] == *specs)
                || HALF_AN_HOUR.contains(&text(&case["name"]).as_str());
        let is_right =
            if case["error"].is_null() { crons.is_ok() && found == expected } else { is_rejected };
        if !is_right && !is_rejected && !exhausted && !is_intended {
            failures.push(format!("{}: {specs:?}: {found:?} {:?}", case["name"], crons.err()));
        }
    }
    assert!(failures.is_empty(), "{} of {}:\n{}", failures.len(), cases.len(), failures.join("\n"));
}
