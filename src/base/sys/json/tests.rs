//! Compares the reader with `serde_json`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Result, Value};

use super::{from_ref, from_slice, from_str};

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Id(i8);

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(deny_unknown_fields)]
enum Kind {
    A,
    B(Option<u64>),
    C(bool, char),
    D { x: () },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "t", content = "c")]
enum Adjacent {
    A(u8),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "t")]
enum Internal {
    A { x: u8 },
}

#[derive(Serialize, Deserialize)]
struct Flat {
    id: Id,
    #[serde(flatten)]
    rest: Internal,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct All {
    text: String,
    floats: Vec<f64>,
    kinds: Vec<Kind>,
    keys: BTreeMap<Id, BTreeMap<bool, BTreeMap<Kind, u8>>>,
    raw: Option<Box<RawValue>>,
    any: Value,
    tagged: Option<(Adjacent, Flat, Internal)>,
    time: Duration,
    next: Option<Box<All>>,
}

const SAMPLE: &str = r#"{"text": "ü\n\ud83d\ude00", "floats":[0,-0,10,-1.5e3,9999999999999999999],
"kinds":["A",{"A":null},{"B":18446744073709551615},{"C":[true,"c"]},{"D":{"x":null}}],
"keys":{"-1":{"true":{"A":1}}}, "r\u0061w": [ 1 ], "any":{"a":[{},[],false],"a":""}, "other":["x"],
"tagged":[{"t":"A","c":1},{"id":1,"t":"A","x":2},{"x":3,"t":"A"}], "time":{"secs":1,"nanos":2},
"next":["a",[]] } "#;

fn outcome(result: Result<All>) -> std::result::Result<String, String> {
    let describe = |error: serde_json::Error| format!("{:?}: {error:?}", error.classify());
    result.map(|all| serde_json::to_string(&all).unwrap()).map_err(describe)
}

fn assert_same_value(json: &[u8]) {
    let shown = String::from_utf8_lossy(json);
    let expected = outcome(serde_json::from_slice(json));
    assert_eq!(outcome(from_slice(json)).ok(), expected.ok(), "{shown}");
    if let Ok(value) = serde_json::from_slice::<Value>(json) {
        let expected = outcome(All::deserialize(&value));
        assert_eq!(outcome(from_ref(&value)).ok(), expected.ok(), "{shown}");
    }
}

#[test]
fn agrees_with_serde_json_after_any_edit_of_one_byte() {
    outcome(from_str(SAMPLE)).unwrap();
    for at in 0..SAMPLE.len() {
        let (head, tail) = SAMPLE.as_bytes().split_at(at);
        assert_same_value(head);
        assert_same_value(&[head, &tail[1..]].concat());
        for byte in b"{}[],:\"\\ \n09-.en\xff".chunks(1) {
            assert_same_value(&[head, byte, tail].concat());
            assert_same_value(&[head, byte, &tail[1..]].concat());
        }
    }
}

#[test]
fn errors_have_the_text_and_position_of_serde_json() {
    for json in [
        "",
        "null",
        "{} x",
        "{\n\"text\": 1.5}",
        r#"{"text": []}"#,
        r#"{"text": "a"#,
        r#"{"text": "a",}"#,
        r#"{"text": "a", "text": "b"}"#,
        r#"{"kinds": ["E"]}"#,
        r#"{"kinds": [{"B": -1}]}"#,
        r#"{"kinds": [{"C": [true]}]}"#,
        r#"{"kinds": [{"D": { }}]}"#,
        r#"{"kinds": [{"D": {"y": 1}}]}"#,
        r#"{"tagged": [{"t": "A", "c": 1}, {}]}"#,
    ] {
        let expected = outcome(serde_json::from_str(json)).unwrap_err();
        assert_eq!(outcome(from_str(json)), Err(expected), "{json}");
        if let Ok(value) = json.parse::<Value>() {
            assert_eq!(outcome(from_ref(&value)), outcome(All::deserialize(&value)), "{json}");
        }
    }
}

#[test]
fn nesting_has_the_limit_of_serde_json() {
    for depth in [126, 127, 100_000] {
        let json = format!(r#"{{"any":{}{}}}"#, "[".repeat(depth), "]".repeat(depth));
        assert_eq!(outcome(from_str(&json)), outcome(serde_json::from_str(&json)));
    }
}

#[test]
fn borrows_strings_and_raw_values() {
    let (text, raw): (&str, &RawValue) = from_str(r#"["a", { "b": 1e999 } ]"#).unwrap();
    assert_eq!((text, raw.get()), ("a", r#"{ "b": 1e999 }"#));
}
