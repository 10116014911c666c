//! Decodes JSON objects as Go's `encoding/json` does, because Go programs wrote and accepted nearly
//! all images: keys match in any case, `null` leaves a field unset, and the last duplicate wins.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::MapDeserializer;
use serde::de::{Error as _, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// A struct that is decoded with Go's rules. They apply to its own fields; wrap nested structs too.
#[derive(Debug, Default)]
pub(crate) struct Go<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Go<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(StructDeserializer(deserializer)).map(Self)
    }
}

/// Decodes a struct with Go's rules.
pub(crate) fn from_slice<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> serde_json::Result<T> {
    serde_json::from_slice(bytes).map(|Go(value)| value)
}

/// Decodes a map of strings in which `null` is the empty string.
pub(crate) fn string_map<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let map = BTreeMap::<String, Option<String>>::deserialize(deserializer)?;
    Ok(map.into_iter().map(|(key, value)| (key, value.unwrap_or_default())).collect())
}

struct StructDeserializer<D>(D);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for StructDeserializer<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        let found = self.0.deserialize_map(KnownFields(fields))?;
        let found = MapDeserializer::<_, serde_json::Error>::new(found.into_iter());
        visitor.visit_map(found).map_err(D::Error::custom)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// Collects the unparsed values of the named fields.
struct KnownFields(&'static [&'static str]);

impl<'de> Visitor<'de> for KnownFields {
    type Value = BTreeMap<&'static str, &'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = BTreeMap::new();
        while let Some(key) = map.next_key::<String>()? {
            let Some(field) = self.0.iter().find(|field| field.eq_ignore_ascii_case(&key)) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let value: &RawValue = map.next_value()?;
            if value.get() != "null" {
                found.insert(*field, value);
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Sample {
        name: String,
        #[serde(deserialize_with = "string_map")]
        labels: BTreeMap<String, String>,
        inner: Option<Box<Go<Sample>>>,
    }

    #[test]
    fn keys_nulls_and_duplicates_follow_go() {
        let text = br#"{"name":"a","NAME":"b","Name":null,"other":"\ud800",
            "labels":{"Key":null},"inner":{"nAmE":"c","labels":null}}"#;
        let sample: Sample = from_slice(text).unwrap();
        assert_eq!((sample.name.as_str(), sample.labels["Key"].as_str()), ("b", ""));
        assert_eq!(sample.inner.unwrap().0.name, "c");
        assert!(from_slice::<Sample>(br#"{"name":1}"#).is_err());
        assert!(from_slice::<Sample>(b"[]").is_err());
    }

    proptest! {
        #[test]
        fn key_case_never_matters(key in "[nN][aA][mM][eE]", value in "[a-z]{0,8}") {
            let text = format!(r#"{{"{key}":"{value}"}}"#);
            prop_assert_eq!(from_slice::<Sample>(text.as_bytes()).unwrap().name, value);
        }
    }
}
