//! Entry point for the fuzz tests.

use crate::identity::interpolate;
use crate::jwt::{KeySet, Unverified};
use crate::oidc::Metadata;

/// Passes `text` to each parser of this crate, and returns the number that accept it. For the JWT
/// parser, the first line is the token and the rest is its key set.
pub fn parse(text: &str) -> usize {
    let (token, jwks) = text.split_once('\n').unwrap_or((text, ""));
    let keys = KeySet::from_jwks(jwks.as_bytes()).unwrap_or_default();
    let algorithms = ["RS256", "PS256", "ES256", "ES384", "EdDSA"].map(str::to_owned);
    let accepted = [
        Unverified::parse(token, &algorithms).and_then(|token| token.verify(&keys)).is_ok(),
        KeySet::from_pem(&[text.to_owned()]).is_ok(),
        Metadata::parse(text.as_bytes(), "https://a").is_ok(),
        interpolate(text, |name| Some(name.to_owned())).is_ok(),
    ];
    accepted.into_iter().filter(|is_accepted| *is_accepted).count()
}
