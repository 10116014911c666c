//! The provider settings of an auth method: checks the JSON of `-config`, and formats the settings.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::Value;
use stead_api::{decode, duration};
use stead_model::Nanos;
use stead_view::AuthMethodConfig;

use crate::exit::Failure;
use crate::format::or_none;
use crate::output::pairs;

/// Parses the settings in `text`. Returns them with a warning for each unknown key. Messages start
/// with `name` and the position.
pub(super) fn parse(name: &str, text: &str) -> Result<(Value, Vec<String>), Failure> {
    let invalid = |position: String, reason: &str| {
        Failure::new(format!("Unable to parse config: {name}{position}: {reason}"))
    };
    let json: Value = serde_json::from_str(text).map_err(|error| {
        let message = error.to_string();
        let reason = message.split(" at line ").next().unwrap_or_default();
        invalid(format!(":{}:{}", error.line(), error.column()), reason)
            .hint("-config takes a JSON object, `@FILE` to read it from a file, or `-` for stdin")
    })?;
    if !json.is_object() {
        return Err(invalid(String::new(), "expected a JSON object"));
    }
    let (_, unknown) = decode::from_value_with_unknown_keys::<AuthMethodConfig>(json.clone())
        .map_err(|error| {
            let reason = error.to_string();
            invalid(position(text, &reason), &reason)
        })?;
    let warn =
        |key: &String| format!("{name}{}: unknown key `{key}` is ignored", position(text, key));
    Ok((json, unknown.iter().map(warn).collect()))
}

/// Returns `:<line>:<column>` of the top-level key with which `path` starts, or an empty string.
fn position(text: &str, path: &str) -> String {
    let key = path.split(['.', '[', ':']).next().unwrap_or_default().to_ascii_lowercase();
    let Some(offset) = text.to_ascii_lowercase().find(&format!("\"{key}\"")) else {
        return String::new();
    };
    let before = &text[..offset];
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    format!(":{}:{column}", before.matches('\n').count() + 1)
}

fn leeway(value: &Value) -> String {
    match value.as_str() {
        Some(text) if !text.is_empty() => text.to_owned(),
        _ => duration::format(Nanos(value.as_i64().unwrap_or_default())),
    }
}

fn mappings(map: &BTreeMap<String, String>) -> String {
    map.iter().map(|(key, value)| format!("{{{key}: {value}}}")).collect::<Vec<_>>().join("; ")
}

/// Formats the settings with Nomad's labels.
pub(super) fn detail(config: AuthMethodConfig) -> String {
    let mut rows = vec![
        ("JWT Validation Public Keys", config.public_keys.join(",")),
        ("JWKS URL", config.jwks_url),
        ("OIDC Discovery URL", config.discovery_url),
        ("OIDC Client ID", config.client_id),
        ("OIDC Client Secret", config.client_secret.reveal().to_owned()),
    ];
    if let Some(assertion) = config.client_assertion {
        rows.extend([
            ("OIDC Client Assertion KeySource", assertion.key_source),
            ("OIDC Client Assertion Algorithm", assertion.key_algorithm),
            ("OIDC Client Assertion Audience", assertion.audience.join(",")),
            ("OIDC Client Assertion Headers", mappings(&assertion.extra_headers)),
        ]);
    }
    rows.extend([
        ("OIDC Enable PKCE", config.enable_pkce.to_string()),
        ("OIDC Disable UserInfo", config.disable_user_info.to_string()),
        ("OIDC Scopes", config.scopes.join(",")),
        ("Bound audiences", config.bound_audiences.join(",")),
        ("Bound issuer", config.bound_issuer.join(",")),
        ("Allowed redirects URIs", config.allowed_redirect_uris.join(",")),
        ("Discovery CA pem", config.discovery_ca_pem.join(",")),
        ("JWKS CA cert", config.jwks_ca_cert),
        ("Signing algorithms", config.signing_algs.join(",")),
        ("Expiration Leeway", leeway(&config.expiration_leeway)),
        ("NotBefore Leeway", leeway(&config.not_before_leeway)),
        ("ClockSkew Leeway", leeway(&config.clock_skew_leeway)),
        ("Claim mappings", mappings(&config.claim_mappings)),
        ("List claim mappings", mappings(&config.list_claim_mappings)),
    ]);
    let rows: Vec<_> = rows.into_iter().map(|(key, value)| (key, or_none(value.trim()))).collect();
    pairs(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_their_position() {
        for (text, expected) in [
            ("{\n  \"JWKSURL\": \"a\",\n}", "m.json:3:1: trailing comma"),
            ("{\n  \"BoundAudiences\": \"a\"\n}", "m.json:2:3: BoundAudiences: "),
            ("{\"é\": 1, \"oidcscopes\": [1]}", "m.json:1:10: "),
            ("[]", "m.json: expected a JSON object"),
        ] {
            let failure = parse("m.json", text).unwrap_err();
            assert!(failure.text.contains(expected), "{}", failure.text);
        }
    }

    #[test]
    fn only_unknown_keys_get_a_warning() {
        let text = "{\n\"jwksurl\": \"a\", \"ClockSkewLeeway\": \"1m\",\n\"Scopes\": []}";
        let (json, warnings) = parse("m.json", text).unwrap();
        assert_eq!(json["jwksurl"], "a");
        assert_eq!(warnings, ["m.json:3:1: unknown key `Scopes` is ignored"]);
    }
}
