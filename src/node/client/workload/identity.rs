//! Locations and renewal times of workload identity tokens. Pure: no I/O, clock or randomness.

use stead_model::jwt::Claims;
use stead_model::task::WorkloadIdentity;
use stead_model::{Nanos, Timestamp};

/// Returns the environment variable that holds the token.
pub fn variable(identity: &WorkloadIdentity) -> String {
    match identity.name.as_str() {
        "default" => "NOMAD_TOKEN".to_owned(),
        name => format!("NOMAD_TOKEN_{name}"),
    }
}

/// Returns the path of the token file, relative to the task directory.
pub fn file(identity: &WorkloadIdentity) -> String {
    match (identity.filepath.as_str(), identity.name.as_str()) {
        ("", "default") => "secrets/nomad_token".to_owned(),
        ("", name) => format!("secrets/nomad_{name}.jwt"),
        (path, _) => path.to_owned(),
    }
}

/// Returns the time to renew a token: after half its lifetime, plus up to 10 % jitter.
///
/// Returns `None` for a token that does not expire, and a time in the past for an unreadable one.
pub fn renewal(token: &str) -> Option<Timestamp> {
    let Some(claims) = Claims::of(token) else { return Some(Timestamp::NEVER) };
    let lifetime = Nanos::from_secs(claims.exp?.saturating_sub(claims.iat).clamp(0, 1 << 32));
    let jitter = claims.jti.bytes().fold(0, |sum, byte| (sum * 31 + i64::from(byte)) % 1_000);
    let issued_at = Timestamp(0).plus(Nanos::from_secs(claims.iat.clamp(0, 1 << 32)));
    Some(issued_at.plus(Nanos(lifetime.0 / 2 + lifetime.0 / 10_000 * jitter)))
}

#[cfg(test)]
mod tests {
    use stead_model::KeyId;
    use stead_model::jwt::{self, Algorithm};

    use super::*;

    #[test]
    fn a_token_is_renewed_after_half_of_its_life() {
        let due = |exp: Option<i64>, jti: &str| {
            let claims = Claims { iat: 1_000, exp, jti: jti.to_owned(), ..Claims::default() };
            let message = jwt::message(Algorithm::Ed25519, &KeyId::from("key"), &claims);
            renewal(&jwt::signed(&message, b"signature"))
        };
        assert_eq!(due(None, ""), None);
        assert_eq!(renewal("x"), Some(Timestamp::NEVER));
        let times: Vec<i64> =
            ["a", "b", "c", "d"].map(|id| due(Some(2_000), id).unwrap().0 / 1_000_000_000).into();
        assert!(times.iter().all(|time| (1_500..1_600).contains(time)), "{times:?}");
        assert!(due(Some(2_000), "a") != due(Some(2_000), "b"));
    }

    #[test]
    fn tokens_are_where_nomad_puts_them() {
        let identity = |name: &str, filepath: &str| WorkloadIdentity {
            name: name.to_owned(),
            filepath: filepath.to_owned(),
            ..WorkloadIdentity::default()
        };
        let locations = |identity: WorkloadIdentity| (variable(&identity), file(&identity));
        let pair = |a: &str, b: &str| (a.to_owned(), b.to_owned());
        assert_eq!(locations(identity("default", "")), pair("NOMAD_TOKEN", "secrets/nomad_token"));
        assert_eq!(
            locations(identity("aws", "")),
            pair("NOMAD_TOKEN_aws", "secrets/nomad_aws.jwt")
        );
        assert_eq!(locations(identity("aws", "local/t")), pair("NOMAD_TOKEN_aws", "local/t"));
    }
}
