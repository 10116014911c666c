//! JSON decoding compatible with Go's `encoding/json`: keys are case-insensitive, `null` is the
//! zero value, unknown keys are dropped (and recorded), and the last duplicate key wins.
//!
//! Works for every type that derives `Deserialize` with `#[serde(default)]`, because serde supplies
//! the field names. Free-form values (`serde_json::Value`) and maps keep the case of their keys.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;

use serde::de::{self, DeserializeOwned};
use serde_json::Value;

/// A decoding error, with the path of the offending value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecodeError {
    message: String,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for DecodeError {}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self { message: message.to_string() }
    }
}

/// Decodes a JSON body. Unknown keys are dropped.
pub fn from_slice<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    from_value(parse(body)?)
}

/// Parses a JSON body into an untyped value.
pub fn parse(body: &[u8]) -> Result<Value, DecodeError> {
    serde_json::from_slice(body).map_err(|error| {
        if error.is_eof() { de::Error::custom("unexpected EOF") } else { de::Error::custom(error) }
    })
}

/// Decodes a JSON value. Unknown keys are dropped.
#[expect(clippy::needless_pass_by_value, reason = "a released signature")]
pub fn from_value<T: DeserializeOwned>(value: Value) -> Result<T, DecodeError> {
    stead_sys::json::from_go(&value, None).map_err(de::Error::custom)
}

/// Decodes a JSON value and also returns the full path of each unknown key.
#[expect(clippy::needless_pass_by_value, reason = "a released signature")]
pub fn from_value_with_unknown_keys<T: DeserializeOwned>(
    value: Value,
) -> Result<(T, Vec<String>), DecodeError> {
    let mut unknown = Vec::new();
    let read = stead_sys::json::from_go(&value, Some(&mut unknown));
    read.map(|read| (read, unknown)).map_err(de::Error::custom)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Inner {
        count: i64,
        name: Option<String>,
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Outer {
        #[serde(rename = "ID")]
        id: String,
        inner: Vec<Inner>,
        meta: BTreeMap<String, String>,
        config: Option<Value>,
    }

    #[test]
    fn the_case_of_keys_is_ignored_in_structs_and_kept_in_maps() {
        let body = json!({"id": "a", "INNER": [{"cOuNt": 1}], "Meta": {"kEy": "v"}, "config": {"X": null}});
        let outer: Outer = from_value(body).unwrap();
        assert_eq!(outer.id, "a");
        assert_eq!(outer.inner, [Inner { count: 1, name: None }]);
        assert_eq!(outer.meta["kEy"], "v");
        assert_eq!(outer.config, Some(json!({"X": null})));
    }

    #[test]
    fn null_is_the_zero_value_everywhere() {
        let body = json!({"ID": null, "Inner": [null, {"Count": null}], "Meta": null});
        let outer: Outer = from_value(body).unwrap();
        assert_eq!(
            outer,
            Outer { inner: vec![Inner::default(), Inner::default()], ..Outer::default() }
        );
    }

    #[test]
    fn unknown_keys_are_reported_with_their_path() {
        let body = json!({"Idd": 1, "Inner": [{}, {"Nmae": "x"}], "Meta": {"free": "x"}});
        let (_, dropped) = from_value_with_unknown_keys::<Outer>(body).unwrap();
        assert_eq!(dropped, ["Idd", "Inner[1].Nmae"]);
    }

    #[test]
    fn errors_include_the_path() {
        let error = from_value::<Outer>(json!({"inner": [{"count": "30s"}]})).unwrap_err();
        assert_eq!(error.to_string(), "Inner[0].Count: invalid type: string \"30s\", expected i64");
        let error = from_value::<Outer>(json!({"inner": {"a": 1}})).unwrap_err();
        assert_eq!(error.to_string(), "Inner: found an object, expected a list");
    }

    #[test]
    fn the_last_of_keys_that_differ_in_case_wins() {
        let outer: Outer = from_value(json!({"id": "a", "Id": "b"})).unwrap();
        assert_eq!(outer.id, "b");
    }
}
