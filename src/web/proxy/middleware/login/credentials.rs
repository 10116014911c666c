//! Keeps stead's cookies and headers from the instances.

use http::header::COOKIE;
use http::{HeaderMap, HeaderValue};

use crate::body::Request;
use crate::middleware::request::{is_alias, remove_where};

/// Browsers accept a `__Host-` cookie only from the host itself, over HTTPS.
pub(super) const SESSION_COOKIE: &str = "__Host-stead-session";
pub(super) const STATE_COOKIE: &str = "__Host-stead-state";
const COOKIE_PREFIX: &[u8] = b"__Host-stead-";
/// Request header with a token's secret ID.
const TOKEN_HEADER: &str = "x-stead-token";
/// The header in which an instance gets the user's name.
pub(super) const USER_HEADER: &str = "x-stead-user";

/// The credentials that were removed from a request. Missing ones are empty.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Credentials {
    pub(super) session: String,
    pub(super) state: String,
    pub(super) token: String,
}

/// Moves the login's cookies and token header out of the headers, and removes a forged user name.
/// Call it for every request, because an instance may also have routes without a login.
pub fn take_credentials(request: &mut Request) {
    let headers = request.headers_mut();
    let is_reserved = |name: &str| name == TOKEN_HEADER || is_alias(name, USER_HEADER);
    let has_own_cookie =
        |cookies: &HeaderValue| memchr::memmem::find(cookies.as_bytes(), COOKIE_PREFIX).is_some();
    let is_relevant = |(name, value): (&http::HeaderName, &HeaderValue)| {
        if name == COOKIE { has_own_cookie(value) } else { is_reserved(name.as_str()) }
    };
    if !headers.iter().any(is_relevant) {
        return;
    }
    let mut credentials = take_cookies(headers);
    if let Some(token) = headers.get(TOKEN_HEADER) {
        credentials.token = String::from_utf8_lossy(token.as_bytes()).into_owned();
    }
    remove_where(headers, is_reserved);
    request.extensions_mut().insert(credentials);
}

fn take_cookies(headers: &mut HeaderMap) -> Credentials {
    let (mut credentials, mut others) = (Credentials::default(), Vec::new());
    let fields = headers.get_all(COOKIE).iter();
    let pairs = fields.flat_map(|field| field.as_bytes().split(|byte| *byte == b';'));
    for pair in pairs.map(<[u8]>::trim_ascii).filter(|pair| !pair.is_empty()) {
        match std::str::from_utf8(pair).ok().and_then(|pair| pair.split_once('=')) {
            Some((SESSION_COOKIE, value)) => value.clone_into(&mut credentials.session),
            Some((STATE_COOKIE, value)) => value.clone_into(&mut credentials.state),
            _ => others.push(pair),
        }
    }
    match HeaderValue::from_bytes(&others.join(b"; ".as_slice())) {
        Ok(others) if !others.is_empty() => headers.insert(COOKIE, others),
        _ => headers.remove(COOKIE),
    };
    credentials
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn no_other_cookie_hides_the_session(before in r#"[a=;" é]{0,8}"#, after in r#"[a=;" é]{0,8}"#) {
            let cookies = format!("{before}; {SESSION_COOKIE}=secret; {after}");
            let mut request = Request::default();
            request.headers_mut().insert(COOKIE, HeaderValue::try_from(cookies).unwrap());
            take_credentials(&mut request);
            let rest = format!("{:?}", request.headers());
            prop_assert!(!rest.contains("secret"), "{rest}");
            prop_assert_eq!(&request.extensions().get::<Credentials>().unwrap().session, "secret");
        }
    }
}
