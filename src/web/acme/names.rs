//! Rules for the names in certificates. All names are in lower case, without a final dot.
//!
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

const MAX_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// Returns whether `name` is an address, a host name, or a host name with a leading `*.`.
pub fn is_valid(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
    };
    is_address(name) || name.len() <= MAX_NAME_BYTES && base(name).split('.').all(is_label)
}

/// Returns whether a certificate for `pattern` is valid for `name`.
pub fn covers(pattern: &str, name: &str) -> bool {
    pattern == name || pattern.strip_prefix("*.").is_some_and(|above| parent(name) == Some(above))
}

/// Returns whether `name` starts with `*.`.
pub fn is_wildcard(name: &str) -> bool {
    name.starts_with("*.")
}

/// Returns `name` without a leading `*.`.
pub fn base(name: &str) -> &str {
    name.strip_prefix("*.").unwrap_or(name)
}

/// Returns `name` without its first label. An address has no parent.
pub fn parent(name: &str) -> Option<&str> {
    name.split_once('.').map(|(_, parent)| parent).filter(|_| !is_address(name))
}

/// Converts a name as a user or a DNS server writes it.
pub fn normalize(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

fn is_address(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use stead_routes::acme_settings::{AcmeSettings, ChallengeKind};

    use super::*;

    #[test]
    fn only_names_that_cannot_be_public_are_local() {
        let settings = AcmeSettings {
            directory: Some("https://ca.test".to_owned()),
            local_domains: vec!["fritz.box".to_owned()],
            ..AcmeSettings::default()
        };
        let local = "nas a.lan *.lan a.b.internal a.home.arpa a.local a.test localhost \
            a.localhost 10.0.0.1 203.0.113.9 ::1 nas.fritz.box *.nas";
        for name in local.split(' ') {
            assert!(is_valid(name) && settings.is_local(name), "{name}");
        }
        for name in ["example.com", "*.example.com", "lan.example.com", "a.plan", "a.box"] {
            assert!(!settings.is_local(name), "{name}");
            assert!(AcmeSettings::default().is_local(name), "{name}");
        }
    }

    #[test]
    fn only_public_names_need_port_80() {
        let mut settings = AcmeSettings {
            directory: Some("https://ca.test".to_owned()),
            challenges: ChallengeKind::ALL.to_vec(),
            ..AcmeSettings::default()
        };
        assert!(settings.needs_http_challenge("example.com"));
        assert!(!settings.needs_http_challenge("nas.lan"));
        settings.challenges = vec![ChallengeKind::TlsAlpn];
        assert!(!settings.needs_http_challenge("example.com"));
    }

    #[test]
    fn a_wildcard_covers_one_label() {
        assert!(covers("*.example.com", "a.example.com"));
        assert!(covers("*.example.com", "*.example.com"));
        for name in ["example.com", "a.b.example.com", "*.b.example.com", "aexample.com"] {
            assert!(!covers("*.example.com", name), "{name}");
        }
        assert!(!covers("*.0.0.1", "10.0.0.1"));
        for name in ["", "*", "*.", "a..b", "a.*.b", "a b", "A.b", "é.com", "a/b"] {
            assert!(!is_valid(name), "{name}");
        }
    }
}
