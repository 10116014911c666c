//! Parses `WWW-Authenticate` challenges (RFC 9110 §11.6.1 and Docker's token protocol).
//! Pure: no I/O, clock or randomness.

/// Authentication scheme that a registry requires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Challenge {
    /// User name and password.
    Basic,
    /// A bearer token for `service` and `scope`, issued at the URL `realm`.
    Bearer { realm: String, service: Option<String>, scope: Option<String> },
}

impl Challenge {
    /// Picks a challenge from the headers, preferring `Bearer` to `Basic`.
    pub(super) fn choose<'a>(headers: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut found: Option<Self> = None;
        for challenge in headers.filter_map(Self::parse) {
            match challenge {
                Self::Bearer { .. } => return Some(challenge),
                Self::Basic => found = Some(challenge),
            }
        }
        found
    }

    /// Parses one header. Only its first challenge is read, because registries send one per header.
    fn parse(header: &str) -> Option<Self> {
        let header = header.trim();
        let (scheme, rest) = header.split_once(' ').unwrap_or((header, ""));
        if scheme.eq_ignore_ascii_case("basic") {
            return Some(Self::Basic);
        }
        if !scheme.eq_ignore_ascii_case("bearer") {
            return None;
        }
        let (mut realm, mut service, mut scope) = (None, None, None);
        for (key, value) in parameters(rest) {
            match key.to_ascii_lowercase().as_str() {
                "realm" => realm = Some(value),
                "service" => service = Some(value),
                "scope" => scope = Some(value),
                _ => {}
            }
        }
        Some(Self::Bearer { realm: realm?, service, scope })
    }
}

/// Parses comma-separated `key=value` and `key="value"` pairs.
fn parameters(text: &str) -> Vec<(&str, String)> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some((key, after)) = rest.split_once('=') {
        let key = key.trim_matches([' ', ',', '\t']);
        let (value, after) = if let Some(quoted) = after.strip_prefix('"') {
            unquoted(quoted)
        } else {
            let (value, after) = after.split_once(',').unwrap_or((after, ""));
            (value.trim().to_owned(), after)
        };
        found.push((key, value));
        rest = after;
    }
    found
}

/// Returns the unescaped text up to the closing quote, and the remaining input.
fn unquoted(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((at, char)) = chars.next() {
        match char {
            '"' => return (value, &text[at + 1..]),
            '\\' => value.extend(chars.next().map(|(_, char)| char)),
            other => value.push(other),
        }
    }
    (value, "")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bearer(realm: &str, service: Option<&str>) -> Challenge {
        Challenge::Bearer {
            realm: realm.to_owned(),
            service: service.map(str::to_owned),
            scope: None,
        }
    }

    #[test]
    fn challenges_are_read_as_registries_send_them() {
        let parse = |text: &str| Challenge::choose([text].into_iter());
        let hub = r#"Bearer realm="https://auth.example/token",service="registry.example",scope="repository:a/b:pull,push""#;
        let expected = Challenge::Bearer {
            realm: "https://auth.example/token".to_owned(),
            service: Some("registry.example".to_owned()),
            scope: Some("repository:a/b:pull,push".to_owned()),
        };
        assert_eq!(parse(hub), Some(expected));
        let bare = r"bearer Realm=https://a.example/t";
        assert_eq!(parse(bare), Some(bearer("https://a.example/t", None)));
        let odd = r#"Bearer realm="a\"b" , service="c, d=e""#;
        assert_eq!(parse(odd), Some(bearer("a\"b", Some("c, d=e"))));
        assert_eq!(parse(r#"Basic realm="Registry""#), Some(Challenge::Basic));
        assert_eq!(parse("Bearer service=x"), None);
        assert_eq!(parse("Negotiate"), None);
        assert_eq!(parse(""), None);
        let both = ["Basic realm=x", "Bearer realm=y"];
        assert_eq!(Challenge::choose(both.into_iter()), Some(bearer("y", None)));
    }

    proptest! {
        #[test]
        fn arbitrary_headers_never_panic(text in "(Bearer )?[a-z=\",\\\\ é]{0,40}") {
            drop(Challenge::choose([text.as_str()].into_iter()));
        }
    }
}
