//! Compares the template language with Go's recorded output in `gotemplate.json`.

use std::fs;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value as Json;
use stead_template::go::{
    Fuel, Key, Library, List, Map, MissingKey, Options, Signature, Stage, Template, Type, Value,
};
use stead_testkit::{Report, conformance};

/// The functions that the recorder made available to every template.
struct Recorder;

type FunctionSpec = (&'static str, &'static [Type], Option<Type>);

const FUNCTIONS: &[FunctionSpec] = &[
    ("boom", &[], None),
    ("panics", &[], None),
    ("nothing", &[], None),
    ("echo", &[Type::Any], None),
    ("sum", &[], Some(Type::Int)),
    ("ints", &[], Some(Type::Int)),
    ("greet", &[Type::Text], None),
    ("twice", &[Type::Int], None),
    ("countdown", &[Type::Int], None),
    ("half", &[Type::Float], None),
    ("isyes", &[Type::Bool], None),
    ("list", &[], Some(Type::Any)),
    ("dict1", &[Type::Text, Type::Any], None),
    ("joined", &[Type::Text], Some(Type::Text)),
    ("pairs", &[], None),
];

impl Library for Recorder {
    fn signature(&self, name: &str) -> Option<Signature> {
        let (_, takes, rest) = FUNCTIONS.iter().find(|(known, ..)| *known == name)?;
        Some(Signature { takes, rest: *rest })
    }

    fn call(&mut self, name: &str, arguments: &[Value], _: &mut Fuel) -> Result<Value, String> {
        let whole = |at: usize| arguments[at].whole().unwrap();
        let text = |at: usize| match &arguments[at] {
            Value::Text(text) => String::from_utf8(text.to_vec()).unwrap(),
            _ => unreachable!(),
        };
        Ok(match name {
            "boom" => return Err("boom".to_owned()),
            "panics" => return Err("ouch".to_owned()),
            "nothing" | "pairs" => Value::Nil,
            "echo" => arguments[0].clone(),
            "sum" => Value::Int(arguments.iter().filter_map(Value::whole).sum()),
            "ints" => Value::List(List::new(&Type::Int, arguments.to_vec())?),
            "greet" => Value::text(format!("hi {}", text(0))),
            "twice" => Value::Int(2 * whole(0)),
            "countdown" => {
                Value::List(List::flat(&Type::Int, (1..=whole(0)).rev().map(Value::Int).collect()))
            }
            "half" => match arguments[0] {
                Value::Float(value) => Value::Float(value / 2.0),
                _ => unreachable!(),
            },
            "isyes" => Value::text(format!("{}!", arguments[0].is_true())),
            "list" => Value::List(List::new(&Type::Any, arguments.to_vec())?),
            "dict1" => Value::Map(Map::of([(Key::text(text(0)), arguments[1].clone())])?),
            "joined" => {
                Value::text((1..arguments.len()).map(text).collect::<Vec<_>>().join(&text(0)))
            }
            _ => return Err("not recorded".to_owned()),
        })
    }
}

/// Maps a Go type name to its type.
fn type_named(name: &str) -> &'static Type {
    match name {
        "string" => &Type::Text,
        "int" => &Type::Int,
        "float64" => &Type::Float,
        "bool" => &Type::Bool,
        "[]string" => &Type::TEXTS,
        other => panic!("type {other}"),
    }
}

fn number(json: &Json) -> f64 {
    json.as_f64().unwrap_or_else(|| json.as_str().unwrap().parse().unwrap())
}

/// Converts JSON to a value of a known type.
fn typed(of: &Type, json: &Json) -> Value {
    match of {
        Type::Int => Value::Int(json.as_i64().unwrap()),
        Type::Float => Value::Float(number(json)),
        _ => value(json),
    }
}

fn key(of: &Type, text: &str) -> Key {
    match of {
        Type::Int => Key::Int(text.parse().unwrap()),
        Type::Float => Key::Float(text.parse().unwrap()),
        _ => Key::text(text),
    }
}

/// Converts a value from the table's JSON encoding.
fn value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(value) => Value::Bool(*value),
        Json::String(text) => Value::text(text),
        Json::Number(number) => Value::Int(number.as_i64().unwrap()),
        Json::Array(items) => {
            Value::List(List::new(&Type::Any, items.iter().map(value).collect()).unwrap())
        }
        Json::Object(entries) => match entries.iter().next() {
            Some((name, inner)) if name.starts_with('$') => special(name, inner),
            _ => {
                let entries = entries.iter().map(|(name, item)| (Key::text(name), value(item)));
                Value::Map(Map::of(entries).unwrap())
            }
        },
    }
}

fn special(name: &str, json: &Json) -> Value {
    match name {
        "$int" => Value::Int(json.as_i64().unwrap()),
        "$int64" | "$int32" => Value::Int64(json.as_i64().unwrap()),
        "$uint8" => Value::Byte(u8::try_from(json.as_u64().unwrap()).unwrap()),
        "$uint" | "$uint64" => Value::Uint64(json.as_u64().unwrap()),
        "$float" => Value::Float(number(json)),
        "$bytes" => {
            let bytes = BASE64_STANDARD.decode(json.as_str().unwrap()).unwrap();
            Value::List(List::flat(&Type::Byte, bytes.into_iter().map(Value::Byte).collect()))
        }
        _ => match name.split(':').collect::<Vec<_>>()[..] {
            ["$slice", item] => {
                let item = type_named(item);
                let items = json.as_array().unwrap().iter().map(|json| typed(item, json));
                Value::List(List::new(item, items.collect()).unwrap())
            }
            ["$map", of, item] => {
                let (of, item) = (type_named(of), type_named(item));
                let map = Map::new(of, item);
                for (name, json) in json.as_object().unwrap() {
                    map.set(key(of, name), typed(item, json)).unwrap();
                }
                Value::Map(map)
            }
            _ => panic!("value {name}"),
        },
    }
}

/// A template's output, or the stage and message of its error.
type RunResult = Result<Vec<u8>, (&'static str, String)>;

fn run(case: &Json) -> RunResult {
    let mut options = Options::default();
    for option in case["options"].as_array().into_iter().flatten() {
        options.missing_key = match option.as_str().unwrap() {
            "missingkey=default" | "missingkey=invalid" => MissingKey::Absent,
            "missingkey=zero" => MissingKey::Zero,
            "missingkey=error" => MissingKey::Error,
            other => return Err(("option", other.to_owned())),
        };
    }
    let delimiter = |at: usize| case["delims"][at].as_str().unwrap_or_default();
    let source = case["template"].as_str().unwrap();
    Template::parse("t", source, (delimiter(0), delimiter(1)), &Recorder)
        .and_then(|template| template.execute(value(&case["data"]), &mut Recorder, options))
        .map_err(|error| {
            let stage = if error.stage == Stage::Parse { "parse" } else { "exec" };
            (stage, error.to_string())
        })
}

#[test]
fn language_matches_go() {
    let Some(folder) = conformance() else { return };
    let text = fs::read_to_string(folder.join("oracle/gotemplate.json")).unwrap();
    let table: Json = serde_json::from_str(&text).unwrap();
    let mut report = Report::new("gotemplate", include_str!("differences.txt"));
    for case in table["cases"].as_array().unwrap() {
        let expected = match (case["out"].as_str(), case["out_base64"].as_str()) {
            (Some(text), _) => Ok(text.as_bytes().to_vec()),
            (_, Some(text)) => Ok(BASE64_STANDARD.decode(text).unwrap()),
            _ => Err((case["stage"].as_str().unwrap(), case["error"].as_str().unwrap())),
        };
        let actual = run(case);
        let holds = match (&actual, &expected) {
            (Ok(actual), Ok(expected)) => actual == expected,
            (Err((actual, _)), Err((expected, _))) => actual == expected,
            _ => false,
        };
        let show =
            |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(200)]).into_owned();
        let problem = (!holds).then(|| {
            format!(
                "{}\n    ours:   {:?}\n    theirs: {:?}",
                case["template"],
                actual.map(|text| show(&text)),
                expected.map(|text| show(&text))
            )
        });
        report.add(case["name"].as_str().unwrap(), problem);
    }
    report.finish();
}
