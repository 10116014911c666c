//! Checks the registered claims of a JWT, with Nomad's defaults.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_model::acl::login::AuthMethodConfig;
use stead_model::{Nanos, Timestamp};
use stead_sys::text::excerpt;

use crate::Claims;

const DEFAULT_CLOCK_SKEW: Nanos = Nanos::from_secs(60);
/// Default of `ExpirationLeeway` and `NotBeforeLeeway`.
const DEFAULT_LEEWAY: Nanos = Nanos::from_secs(150);

/// Returns a leeway in seconds. Zero selects the default, and a negative value is no leeway.
fn leeway(configured: Nanos, default: Nanos) -> f64 {
    let nanos = if configured == Nanos::ZERO { default } else { configured.max(Nanos::ZERO) };
    nanos.to_std().as_secs_f64()
}

/// Checks `exp`, `nbf` and `iat`. A missing `exp` or `nbf` is derived from the others.
pub(crate) fn check_times(
    claims: &Claims,
    config: &AuthMethodConfig,
    now: Timestamp,
) -> Result<(), String> {
    let time = |name: &str| match claims.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => value
            .as_f64()
            .map(Some)
            .ok_or_else(|| format!("invalid {name} claim: expected a number")),
    };
    let (exp, nbf, iat) = (time("exp")?, time("nbf")?, time("iat")?);
    let lifetime = leeway(config.expiration_leeway, DEFAULT_LEEWAY);
    let derived_end = iat.into_iter().chain(nbf).reduce(f64::max).map(|start| start + lifetime);
    let end = exp
        .or(derived_end)
        .ok_or("no issued at (iat), not before (nbf), or expiration time (exp) claims in token")?;
    let derived_start = end - leeway(config.not_before_leeway, DEFAULT_LEEWAY);
    let start = nbf.or(iat).unwrap_or(derived_start);
    let skew = leeway(config.clock_skew_leeway, DEFAULT_CLOCK_SKEW);
    let now = Nanos(now.0).to_std().as_secs_f64();
    let error = if now + skew < start {
        "invalid not before (nbf) claim: token not yet valid"
    } else if now - skew > end {
        "invalid expiration time (exp) claim: token is expired"
    } else if iat.is_some_and(|issued| now + skew < issued) {
        "invalid issued at (iat) claim: token issued in the future"
    } else {
        return Ok(());
    };
    Err(error.to_owned())
}

/// Checks that `aud`, a string or a list, has one of `expected`. An empty `expected` accepts any.
pub(crate) fn check_audience(claims: &Claims, expected: &[String]) -> Result<(), String> {
    let is_expected = |audience: &Value| expected.iter().any(|one| audience == one);
    let matches = match claims.get("aud") {
        Some(Value::Array(audiences)) => audiences.iter().any(is_expected),
        other => other.is_some_and(is_expected),
    };
    if matches || expected.is_empty() {
        return Ok(());
    }
    Err("invalid audience (aud) claim: audience claim does not match any expected audience".into())
}

/// Checks that `iss` is one of `expected`. An empty `expected` accepts any.
pub(crate) fn check_issuer(claims: &Claims, expected: &[String]) -> Result<(), String> {
    match claims.get("iss").and_then(Value::as_str) {
        _ if expected.is_empty() => Ok(()),
        Some(issuer) if expected.iter().any(|one| one == issuer) => Ok(()),
        Some(issuer) => Err(format!("invalid JWT issuer: {}", excerpt(issuer))),
        None => Err("invalid JWT issuer: the token has no iss claim".to_owned()),
    }
}
