//! The JSON documents of providers. Pure: no I/O, clock or randomness.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// A string. Providers deviate from the standards, so a value of another type counts as absent.
#[derive(Clone, Default, serde::Deserialize)]
#[serde(from = "Value")]
pub(crate) struct Text(pub(crate) Option<String>);

impl From<Value> for Text {
    fn from(value: Value) -> Self {
        Self(value.as_str().map(str::to_owned))
    }
}

stead_api_client::views! { "snake_case"
    struct Discovery {
        issuer: Text, jwks_uri: Text, authorization_endpoint: Text, token_endpoint: Text,
        userinfo_endpoint: Text, authorization_response_iss_parameter_supported: Value,
    }
    struct Tokens { id_token: Text, access_token: Text, error: Text, error_description: Text }
    struct Jwk {
        purpose as "use": Text, kty: Text, crv: Text, kid: Text, n: Text, e: Text, x: Text, y: Text,
    }
}

/// Reads an object, whose keys are case-sensitive. Any other value has no fields.
pub(crate) fn read<T: DeserializeOwned + Default>(json: &Value) -> T {
    stead_sys::json::from_ref::<T>(json).ok().filter(|_| json.is_object()).unwrap_or_default()
}
