//! Stores a KV secret in the items of a variable, and returns it in Vault's shapes.
//!
//! A string is stored as it is, so `stead var` and the UI can edit it. Any other value is stored as
//! JSON text, and is listed in the item [`META_ITEM`].
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{Secret, View};
use crate::{Items, VariableMetadata};

/// The item with everything that the other items cannot express. Absent if there is nothing.
const META_ITEM: &str = "stead.vault";
/// Vault's default lease of a KV v1 secret, in seconds.
const V1_LEASE_SECS: u64 = 768 * 3600;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Meta {
    /// 0 for the first version.
    version: u64,
    /// Names of the items that hold JSON.
    json: BTreeSet<String>,
    custom_metadata: Option<BTreeMap<String, String>>,
}

/// The current version of a KV secret, as `/v1/vault/secret/…` sends it. `Debug` hides its content.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KvSecret {
    /// The values.
    pub data: Map<String, Value>,
    /// Version number. In a write, 0 selects the next one.
    pub version: u64,
    /// The `custom_metadata` of KV v2. In a write, `None` keeps it.
    pub custom_metadata: Option<BTreeMap<String, String>>,
}

stead_sys::redacted_debug!(KvSecret);

impl KvSecret {
    /// Reads the items of a variable. An item that is no longer valid JSON becomes a string.
    pub fn from_items(Items(mut items): Items) -> Self {
        let meta = items.remove(META_ITEM).and_then(|text| stead_sys::json::from_str(&text).ok());
        let Meta { version, json, custom_metadata } = meta.unwrap_or_default();
        let data = items.into_iter().map(|(name, text)| {
            let parsed =
                json.contains(&name).then(|| stead_sys::json::from_str(&text).ok()).flatten();
            (name, parsed.unwrap_or(Value::String(text)))
        });
        Self { data: data.collect(), version: version.max(1), custom_metadata }
    }

    /// Returns the items of the variable, of which there is at least one.
    pub fn to_items(&self) -> Result<Items, String> {
        if self.data.contains_key(META_ITEM) {
            return Err(format!("invalid key `{META_ITEM}`: the name is reserved"));
        }
        let json = self.data.iter().filter(|(_, value)| !value.is_string());
        let meta = Meta {
            version: if self.version > 1 { self.version } else { 0 },
            json: json.map(|(name, _)| name.clone()).collect(),
            custom_metadata: self.custom_metadata.clone(),
        };
        let mut items = text_items(&self.data);
        if items.0.is_empty() || meta != Meta::default() {
            items.0.insert(META_ITEM.to_owned(), json!(meta).to_string());
        }
        Ok(items)
    }

    /// Returns the secret as Vault would. `variable` provides the timestamps.
    pub fn into_response(self, view: View, variable: &VariableMetadata) -> Secret {
        let Self { data, version, custom_metadata } = self;
        let modified = variable.modify_time.rfc3339();
        let shaped = match view {
            View::Values => {
                return Secret { data, lease_duration: V1_LEASE_SECS, ..Secret::default() };
            }
            View::Data => json!({
                "data": data,
                "metadata": {
                    "created_time": modified,
                    "custom_metadata": custom_metadata,
                    "deletion_time": "",
                    "destroyed": false,
                    "version": version,
                },
            }),
            View::Metadata => json!({
                "cas_required": false,
                "created_time": variable.create_time.rfc3339(),
                "current_version": version,
                "custom_metadata": custom_metadata,
                "delete_version_after": "0s",
                "max_versions": 1,
                "oldest_version": version,
                "updated_time": modified,
                "versions": {
                    (version.to_string()):
                        { "created_time": modified, "deletion_time": "", "destroyed": false },
                },
            }),
        };
        let data = if let Value::Object(data) = shaped { data } else { Map::new() };
        Secret { data, ..Secret::default() }
    }
}

/// Returns the values as text: a string as it is, and anything else as JSON.
pub fn text_items(data: &Map<String, Value>) -> Items {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Items(data.iter().map(|(name, value)| (name.clone(), text(value))).collect())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value() -> impl Strategy<Value = Value> {
        prop_oneof![
            "true|1|null|.{0,4}".prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any::<bool>().prop_map(|flag| json!({ "a": [flag, null] })),
        ]
    }

    proptest! {
        #[test]
        fn values_keep_their_types(
            data in prop::collection::btree_map(".{0,4}", value(), 0..4),
            version in 1..4_u64,
        ) {
            let data = data.into_iter().collect();
            let secret = KvSecret { data, version, custom_metadata: None };
            let items = secret.to_items().unwrap();
            prop_assert!(!items.0.is_empty());
            prop_assert_eq!(KvSecret::from_items(items), secret);
        }
    }

    #[test]
    fn a_plain_variable_is_a_secret() {
        let items = Items([("port".to_owned(), "5432".to_owned())].into());
        let secret = KvSecret::from_items(items.clone());
        assert_eq!(secret.to_items(), Ok(items));
        let data = secret.into_response(View::Data, &VariableMetadata::default()).data;
        assert_eq!(data["data"], json!({ "port": "5432" }));
        assert_eq!(data["metadata"]["version"], 1);
    }
}
