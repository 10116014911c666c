//! Maps a user's claims to `value.<name>` and `list.<name>`, which selectors and templates use.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};
use stead_api::filter::{FieldType, Filter};
use stead_model::acl::login::{AuthMethod, AuthMethodConfig};
use stead_sys::text::{escape_controls, excerpt};

use crate::Claims;

/// Maximum length of a token's name. Longer names are truncated.
const MAX_TOKEN_NAME_BYTES: usize = 256;
/// Maximum number of claims that a hint names.
const MAX_MISSING_CLAIMS: usize = 5;
/// Maximum length of an expanded template.
const MAX_EXPANDED_BYTES: usize = 64 << 10;

/// The mapped claims of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Identity {
    value: BTreeMap<String, String>,
    list: BTreeMap<String, Vec<String>>,
    /// Names in the claim mappings. In a template, one whose claim is missing is empty.
    #[serde(skip)]
    names: Vec<String>,
}

impl Identity {
    /// Applies the claim mappings of `config`. Missing and null claims are skipped.
    pub fn new(config: &AuthMethodConfig, claims: &Claims) -> Result<Self, String> {
        let claims = Value::Object(claims.clone());
        let find = |name: &str| {
            let found = if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) };
            found.filter(|value| !value.is_null())
        };
        let mut identity = Self::without_claims(config);
        for (claim, name) in &config.claim_mappings {
            let Some(value) = find(claim) else { continue };
            let text = scalar(value).ok_or_else(|| {
                format!(
                    "invalid claim \"{claim}\": expected a string, number or boolean; hint: map a \
                     list with ListClaimMappings"
                )
            })?;
            identity.value.insert(name.clone(), text);
        }
        for (claim, name) in &config.list_claim_mappings {
            let Some(value) = find(claim) else { continue };
            // Some providers send a single element without a list.
            let elements = match value {
                Value::Array(elements) => elements.iter().map(scalar).collect::<Option<Vec<_>>>(),
                _ => scalar(value).map(|text| vec![text]),
            };
            let mut elements = elements
                .ok_or_else(|| format!("invalid claim \"{claim}\": expected a list of strings"))?;
            elements.retain(|text| !text.is_empty());
            identity.list.insert(name.clone(), elements);
        }
        Ok(identity)
    }

    /// Returns a hint that names the mapped claims which the provider did not send, if there are any.
    pub fn missing_claims_hint(&self, config: &AuthMethodConfig) -> Option<String> {
        let values = config.claim_mappings.iter().filter(|(_, it)| !self.value.contains_key(*it));
        let lists =
            config.list_claim_mappings.iter().filter(|(_, it)| !self.list.contains_key(*it));
        let missing: Vec<String> = lists
            .chain(values)
            .take(MAX_MISSING_CLAIMS)
            .map(|(claim, _)| format!("\"{}\"", excerpt(claim)))
            .collect();
        (!missing.is_empty()).then(|| {
            format!(
                "the provider sent no claim {}; add the claim at the provider, or its scope to \
                 OIDCScopes",
                missing.join(" or ")
            )
        })
    }

    pub(crate) fn without_claims(config: &AuthMethodConfig) -> Self {
        Self { names: config.claim_mappings.values().cloned().collect(), ..Self::default() }
    }

    /// Evaluates a selector. An empty one matches.
    pub(crate) fn matches(&self, selector: &str) -> Result<bool, String> {
        if selector.is_empty() {
            return Ok(true);
        }
        let list = FieldType::List(Box::new(FieldType::Text));
        let shape = FieldType::Struct(BTreeMap::from([
            ("value".to_owned(), FieldType::Map(Box::new(FieldType::Text))),
            ("list".to_owned(), FieldType::Map(Box::new(list))),
        ]));
        let filter = Filter::parse(selector).map_err(|error| error.to_string())?;
        filter.matches(&json!(self), &shape).map_err(|error| error.to_string())
    }

    /// Returns the value of a template variable such as `value.email`.
    pub(crate) fn variable(&self, variable: &str) -> Option<String> {
        let name = variable.strip_prefix("value.")?;
        let is_mapped = self.names.iter().any(|mapped| mapped == name);
        is_mapped.then(|| self.value.get(name).cloned().unwrap_or_default())
    }

    /// Expands the `TokenNameFormat` of `method`.
    pub fn token_name(&self, method: &AuthMethod) -> Result<String, String> {
        let name = interpolate(&method.token_name_format, |variable| match variable {
            "auth_method_type" => Some(method.kind.clone()),
            "auth_method_name" => Some(method.name.clone()),
            _ => self.variable(variable),
        });
        let name = name.map_err(|error| format!("invalid TokenNameFormat: {error}"))?;
        let name = escape_controls(&name, &[]);
        Ok(name[..name.floor_char_boundary(MAX_TOKEN_NAME_BYTES)].to_owned())
    }
}

/// Converts a claim to text. As in Nomad, a fraction is truncated.
fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Number(number) if number.is_f64() => {
            number.as_f64().map(|float| float.trunc().to_string())
        }
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Replaces each `${variable}` in `template`. The values are not expanded again.
pub(crate) fn interpolate(
    template: &str,
    lookup: impl Fn(&str) -> Option<String>,
) -> Result<String, String> {
    let (mut expanded, mut rest) = (String::new(), template);
    while let Some((before, after)) = rest.split_once("${") {
        let (variable, after) = after.split_once('}').ok_or("`${` has no closing `}`")?;
        let value = lookup(variable.trim()).ok_or_else(|| {
            format!(
                "unknown variable \"{}\"; hint: `value.<name>` needs an entry in ClaimMappings",
                excerpt(variable)
            )
        })?;
        expanded.extend([before, value.as_str()]);
        if expanded.len() > MAX_EXPANDED_BYTES {
            return Err(format!("the result is longer than {MAX_EXPANDED_BYTES} bytes"));
        }
        rest = after;
    }
    Ok(expanded + rest)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn identity(claims: &Value) -> Result<Identity, String> {
        let config = json!({
            "ClaimMappings": { "/org/a~1b": "team", "http://x/y": "url", "id": "id", "ok": "ok" },
            "ListClaimMappings": { "groups": "groups" },
        });
        Identity::new(&serde_json::from_value(config).unwrap(), claims.as_object().unwrap())
    }

    #[test]
    fn claims_are_mapped_by_name_or_pointer() {
        let claims = json!({ "org": { "a/b": "blue" }, "http://x/y": "u", "id": 7.9, "ok": true, "groups": "a" });
        let value = json!({ "team": "blue", "url": "u", "id": "7", "ok": "true" });
        let expected = json!({ "value": value, "list": { "groups": ["a"] } });
        assert_eq!(json!(identity(&claims).unwrap()), expected);
        assert!(identity(&json!({ "id": [1] })).unwrap_err().contains("ListClaimMappings"));
        assert!(identity(&json!({ "groups": [{}] })).unwrap_err().contains("list of strings"));
    }

    #[test]
    fn selectors_compare_whole_elements_and_missing_claims_do_not_match() {
        let user = identity(&json!({ "groups": ["admins-not", "staff"] })).unwrap();
        assert_eq!(user.matches("staff in list.groups"), Ok(true));
        assert_eq!(user.matches("admins in list.groups"), Ok(false));
        assert_eq!(user.matches("value.team == \"\""), Ok(false));
        assert!(user.matches("team == blue").is_err());
    }

    proptest! {
        #[test]
        fn token_names_are_short_and_have_no_control_characters(id in "(?s).{0,400}") {
            let method = AuthMethod {
                token_name_format: "${ value.id }${value.team}".to_owned(),
                ..AuthMethod::default()
            };
            let name = identity(&json!({ "id": id })).unwrap().token_name(&method).unwrap();
            prop_assert!(name.len() <= MAX_TOKEN_NAME_BYTES && !name.contains(char::is_control));
            prop_assert!(escape_controls(&id, &[]).starts_with(&name));
        }
    }
}
