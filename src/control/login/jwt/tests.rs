//! Tests of signatures and registered claims. The end-to-end tests cover the RSA algorithms.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use proptest::prelude::*;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use stead_model::Timestamp;

use super::*;

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn jwk(seed: u8) -> Value {
    let x = URL_SAFE_NO_PAD.encode(key(seed).public_key());
    json!({ "kty": "OKP", "crv": "Ed25519", "kid": seed.to_string(), "x": x })
}

fn sign(seed: u8, header: &Value) -> String {
    let parts = [header, &json!({ "sub": "a" })].map(|one| URL_SAFE_NO_PAD.encode(one.to_string()));
    let message = parts.join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(key(seed).sign(message.as_bytes())))
}

fn is_accepted(token: &str) -> bool {
    let mut encryption = jwk(3);
    encryption["use"] = "enc".into();
    let set = json!({ "keys": [{ "kty": "oct", "k": "YQ" }, 7, jwk(1), jwk(2), encryption] });
    let keys = KeySet::from_jwks(set.to_string().as_bytes()).unwrap();
    let token = Unverified::parse(token, &["EdDSA".to_owned(), "RS256".to_owned()]);
    matches!(token.and_then(|token| token.verify(&keys)), Ok(Some(_)))
}

#[test]
fn only_signing_keys_of_the_set_verify() {
    assert!(is_accepted(&sign(2, &json!({ "alg": "EdDSA" }))));
    assert!(is_accepted(&sign(2, &json!({ "alg": "EdDSA", "kid": "2" }))));
    for (seed, header) in [
        (2, json!({ "alg": "EdDSA", "kid": "1" })),
        (3, json!({ "alg": "EdDSA" })),
        (4, json!({ "alg": "EdDSA", "jwk": jwk(4) })),
        (1, json!({ "alg": "EdDSA", "crit": ["x"], "x": 1 })),
        (1, json!({ "alg": "RS256" })),
        (1, json!({ "alg": "HS256" })),
        (1, json!({ "alg": "none" })),
    ] {
        assert!(!is_accepted(&sign(seed, &header)), "{header}");
    }
}

#[test]
fn missing_times_are_derived_and_the_clock_may_differ() {
    let no_skew = json!({ "ClockSkewLeeway": "-1s", "ExpirationLeeway": "10s" });
    for (claims, config, expected) in [
        (json!({ "iat": 0, "exp": 941 }), json!({}), None),
        (json!({ "iat": 0, "exp": 939.5 }), json!({}), Some("expired")),
        (json!({ "iat": 0, "exp": 999 }), no_skew.clone(), Some("expired")),
        (json!({ "iat": 791 }), json!({}), None),
        (json!({ "iat": 789 }), json!({}), Some("expired")),
        (json!({ "nbf": 989 }), no_skew, Some("expired")),
        (json!({ "exp": 1209 }), json!({}), None),
        (json!({ "exp": 1211 }), json!({}), Some("not yet valid")),
        (json!({ "nbf": 1061, "exp": 2000 }), json!({}), Some("not yet valid")),
        (json!({ "nbf": 0, "iat": 1061, "exp": 2000 }), json!({}), Some("in the future")),
        (json!({ "iat": 1000, "exp": "2000" }), json!({}), Some("expected a number")),
        (json!({}), json!({}), Some("no issued at")),
    ] {
        let config = serde_json::from_value(config).unwrap();
        let now = Timestamp(1_000_000_000_000);
        match (claims::check_times(claims.as_object().unwrap(), &config, now), expected) {
            (Err(error), Some(expected)) => assert!(error.contains(expected), "{claims}: {error}"),
            (result, expected) => assert_eq!(result.err().as_deref(), expected, "{claims}"),
        }
    }
}

proptest! {
    #[test]
    fn any_changed_character_invalidates_a_token(
        at in any::<prop::sample::Index>(),
        new in "[A-Za-z0-9._=-]",
    ) {
        let token = sign(1, &json!({ "alg": "EdDSA" }));
        let (mut changed, at) = (token.clone(), at.index(token.len()));
        changed.replace_range(at..=at, &new);
        prop_assert_eq!(is_accepted(&changed), changed == token);
    }
}
