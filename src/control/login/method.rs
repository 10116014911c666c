//! Defaults and validation of auth methods.
//!
//! Pure: no I/O, clock or randomness.

use std::ops::RangeInclusive;

use serde_json::json;
use stead_model::acl::Secret;
use stead_model::acl::login::{AuthMethod, AuthMethodConfig, REDACTED};
use stead_model::{Nanos, Timestamp, duration};
use stead_sys::text::excerpt;
use url::Url;

use crate::identity::Identity;
use crate::jwt::{self, KeySet, MAX_KEYS};
use crate::oidc::DISCOVERY_PATH;
use crate::{check_all, content_hash, is_valid_name};

const DEFAULT_TOKEN_NAME_FORMAT: &str = "${auth_method_type}-${auth_method_name}";

/// A valid auth method.
#[derive(Debug)]
pub struct Admitted {
    /// The method to store, with its client secret redacted.
    pub method: AuthMethod,
    /// The submitted client secret. [`REDACTED`] stands for the stored one.
    pub client_secret: Secret,
}

/// Validates a submitted method. As in Nomad, empty fields other than `Default` keep the values of
/// the `existing` method.
pub fn admit(
    mut method: AuthMethod,
    existing: Option<&AuthMethod>,
    ttl: &RangeInclusive<Nanos>,
    now: Timestamp,
) -> Result<Admitted, String> {
    if let Some(existing) = existing {
        merge(&mut method, existing);
    }
    if method.token_name_format.is_empty() {
        DEFAULT_TOKEN_NAME_FORMAT.clone_into(&mut method.token_name_format);
    }
    let mut errors = errors(&method, ttl);
    let client_secret = method.config.as_mut().map(redact).unwrap_or_default();
    if client_secret.is(REDACTED) && !existing.is_some_and(has_client_secret) {
        errors.push(format!(
            "invalid config: OIDCClientSecret is \"{REDACTED}\", but no secret is stored; \
             hint: set the real secret"
        ));
    }
    check_all("auth method 0 invalid", &errors)?;
    method.hash = content_hash(&json!([
        method.name,
        method.kind,
        method.token_locality,
        method.token_name_format,
        method.max_token_ttl,
        method.default,
        method.config,
    ]));
    method.create_time = existing.map_or(now, |existing| existing.create_time);
    method.modify_time = now;
    Ok(Admitted { method, client_secret })
}

/// Whether a client secret is stored for `method`.
pub fn has_client_secret(method: &AuthMethod) -> bool {
    method.config.as_ref().is_some_and(|config| !config.oidc_client_secret.reveal().is_empty())
}

/// Redacts the client secret and returns it.
fn redact(config: &mut AuthMethodConfig) -> Secret {
    if config.oidc_client_secret.reveal().is_empty() {
        return Secret::default();
    }
    std::mem::replace(&mut config.oidc_client_secret, REDACTED.to_owned().into())
}

fn merge(method: &mut AuthMethod, existing: &AuthMethod) {
    for (field, old) in [
        (&mut method.kind, &existing.kind),
        (&mut method.token_locality, &existing.token_locality),
        (&mut method.token_name_format, &existing.token_name_format),
    ] {
        if field.is_empty() {
            field.clone_from(old);
        }
    }
    if method.max_token_ttl == Nanos::ZERO {
        method.max_token_ttl = existing.max_token_ttl;
    }
    if method.config.is_none() {
        method.config.clone_from(&existing.config);
    }
}

fn errors(method: &AuthMethod, ttl: &RangeInclusive<Nanos>) -> Vec<String> {
    let mut errors = Vec::new();
    if !is_valid_name(&method.name) {
        errors.push(format!("invalid name '{}'", excerpt(&method.name)));
    }
    if !matches!(method.token_locality.as_str(), "local" | "global") {
        errors.push(format!("invalid token locality '{}'", excerpt(&method.token_locality)));
    }
    if !matches!(method.kind.as_str(), AuthMethod::OIDC | AuthMethod::JWT) {
        errors.push(format!("invalid token type '{}'", excerpt(&method.kind)));
    }
    match &method.config {
        None => errors.push("invalid config: missing auth method Config".to_owned()),
        Some(config) => {
            let found = [missing(&method.kind, config), key_errors(config), url_errors(config)];
            errors.extend(found.iter().flatten().map(|error| format!("invalid config: {error}")));
            if let Err(error) = Identity::without_claims(config).token_name(method) {
                errors.push(error);
            }
        }
    }
    if !ttl.contains(&method.max_token_ttl) {
        let [given, min, max] =
            [method.max_token_ttl, *ttl.start(), *ttl.end()].map(duration::format);
        errors.push(format!(
            "invalid MaxTokenTTL value '{given}' (should be between {min} and {max})"
        ));
    }
    errors
}

/// Reports the settings that a method of type `kind` lacks, or that are not supported.
fn missing(kind: &str, config: &AuthMethodConfig) -> Vec<String> {
    let is_oidc = kind == AuthMethod::OIDC;
    let has_no_keys = config.oidc_discovery_url.is_empty()
        && config.jwks_url.is_empty()
        && config.jwt_validation_pub_keys.is_empty();
    let checks = [
        (is_oidc && config.oidc_discovery_url.is_empty(), "missing OIDCDiscoveryURL"),
        (is_oidc && config.oidc_client_id.is_empty(), "missing OIDCClientID"),
        (
            kind == AuthMethod::JWT && has_no_keys,
            "missing JWTValidationPubKeys, JWKSURL or OIDCDiscoveryURL",
        ),
        (
            config.oidc_client_assertion.as_ref().is_some_and(|assertion| !assertion.is_null()),
            "OIDCClientAssertion is not supported; hint: use OIDCClientSecret, or a public client \
             with OIDCEnablePKCE",
        ),
    ];
    checks.into_iter().filter(|(fails, _)| *fails).map(|(_, text)| text.to_owned()).collect()
}

fn key_errors(config: &AuthMethodConfig) -> Vec<String> {
    let mut errors = Vec::new();
    if config.jwt_validation_pub_keys.len() > MAX_KEYS {
        errors.push(format!("JWTValidationPubKeys has more than {MAX_KEYS} keys"));
    } else {
        errors.extend(KeySet::from_pem(&config.jwt_validation_pub_keys).err());
    }
    errors.extend(jwt::algorithms(&config.signing_algs).err());
    let discovery = config.discovery_ca_pem.iter().map(|pem| ("DiscoveryCaPem", pem));
    for (field, pem) in discovery.chain([("JWKSCACert", &config.jwks_ca_cert)]) {
        let is_valid = pem.contains("-----BEGIN CERTIFICATE-----") && !pem.contains("PRIVATE KEY");
        if !pem.is_empty() && !is_valid {
            errors.push(format!("invalid {field}: expected the text of PEM certificates"));
        }
    }
    errors
}

fn url_errors(config: &AuthMethodConfig) -> Vec<String> {
    let mut errors = Vec::new();
    let is_valid = |url: Url| matches!(url.scheme(), "http" | "https") && url.password().is_none();
    let urls = [("OIDCDiscoveryURL", &config.oidc_discovery_url), ("JWKSURL", &config.jwks_url)];
    for (field, url) in urls {
        if !url.is_empty() && !Url::parse(url).is_ok_and(is_valid) {
            errors
                .push(format!("invalid {field}: expected an https or http URL without a password"));
        }
    }
    if config.oidc_discovery_url.ends_with(DISCOVERY_PATH) {
        errors.push(format!("invalid OIDCDiscoveryURL: expected the URL without {DISCOVERY_PATH}"));
    }
    for uri in config.allowed_redirect_uris.iter().filter(|uri| !is_redirect_uri(uri)) {
        errors.push(format!("invalid redirect URI \"{}\": expected an absolute URL", excerpt(uri)));
    }
    errors
}

fn is_redirect_uri(uri: &str) -> bool {
    Url::parse(uri).is_ok_and(|url| !url.cannot_be_a_base())
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn submit(mut fields: Value, existing: Option<&AuthMethod>) -> Result<Admitted, String> {
        fields["Name"] = "sso".into();
        let method = stead_api::decode::from_value(fields).unwrap();
        admit(method, existing, &(Nanos::from_secs(60)..=Nanos::from_secs(3600)), Timestamp(1))
    }

    fn oidc(field: &str, value: Value) -> Value {
        let mut method = json!({
            "Type": "OIDC", "TokenLocality": "local", "MaxTokenTTL": 600_000_000_000_u64,
            "Config": {
                "OIDCDiscoveryURL": "https://id.example.com", "OIDCClientID": "stead",
                "AllowedRedirectURIs": ["http://localhost:4649/oidc/callback"],
                "OIDCClientAssertion": null, "ClockSkewLeeway": "", "OIDCScopes": null,
            },
        });
        method["Config"][field] = value;
        method
    }

    #[test]
    fn redirect_uris_can_be_added_later() {
        let config = json!({ "OIDCDiscoveryURL": "https://id.example", "OIDCClientID": "a" });
        assert!(missing(AuthMethod::OIDC, &serde_json::from_value(config).unwrap()).is_empty());
    }

    #[test]
    fn client_secret_is_in_neither_the_method_nor_its_hash() {
        let with = |secret: &str| submit(oidc("OIDCClientSecret", secret.into()), None).unwrap();
        let (one, other) = (with("hunter2"), with("hunter3"));
        assert!(one.client_secret.is("hunter2"));
        assert_eq!(one.method, other.method);
        assert_eq!(json!(one.method)["Config"]["OIDCClientSecret"], REDACTED);
    }

    #[test]
    fn update_keeps_omitted_fields_and_the_secret() {
        let old = submit(oidc("OIDCClientSecret", "hunter2".into()), None).unwrap().method;
        let new = submit(json!({ "MaxTokenTTL": "5m" }), Some(&old)).unwrap();
        assert!(new.client_secret.is(REDACTED));
        assert_eq!((&new.method.config, &new.method.kind), (&old.config, &old.kind));
        assert_eq!(json!(new.method)["MaxTokenTTL"], "5m0s");
    }

    #[test]
    fn settings_that_cannot_work_are_refused() {
        for (field, value, expected) in [
            ("OIDCClientID", json!(""), "missing OIDCClientID"),
            ("OIDCClientSecret", json!(REDACTED), "no secret is stored"),
            ("OIDCClientAssertion", json!({ "KeySource": "nomad" }), "not supported"),
            ("OIDCDiscoveryURL", json!("id.example.com"), "expected an https or http URL"),
            ("OIDCDiscoveryURL", json!(format!("https://a{DISCOVERY_PATH}")), "URL without /.well"),
            ("AllowedRedirectURIs", json!(["localhost:4649/oidc"]), "expected an absolute URL"),
            ("SigningAlgs", json!(["HS256"]), "unsupported signing algorithm \"HS256\""),
            ("SigningAlgs", json!(["none"]), "unsupported signing algorithm \"none\""),
            ("JWTValidationPubKeys", json!(["key.pem"]), "invalid JWTValidationPubKeys[0]"),
            ("DiscoveryCaPem", json!(["/etc/ca.pem"]), "invalid DiscoveryCaPem"),
        ] {
            let error = submit(oidc(field, value), None).unwrap_err();
            assert!(error.contains("1 error occurred") && error.contains(expected), "{error}");
        }
        let mut method = oidc("ClaimMappings", json!({ "email": "email" }));
        method["TokenNameFormat"] = "${value.mail}".into();
        assert!(submit(method, None).unwrap_err().contains("unknown variable \"value.mail\""));
    }
}
