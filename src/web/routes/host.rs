//! Validates the host names in tags and settings.
//!
//! Pure: no I/O, clock or randomness.

use std::net::Ipv4Addr;

/// Returns a fully qualified name, a wildcard or an IPv4 address in its canonical form: in lower
/// case, in Punycode, and without a trailing dot.
pub fn parse(text: &str) -> Result<String, String> {
    let (wildcard, name) = text.strip_prefix("*.").map_or(("", text), |name| ("*.", name));
    let name = name.strip_suffix('.').unwrap_or(name);
    let host = match url::Host::parse(name) {
        Ok(url::Host::Domain(name)) if name.contains('.') || name == "localhost" => {
            Some(format!("{wildcard}{name}")).filter(|host| is_dns_name(host))
        }
        _ => text.parse::<Ipv4Addr>().ok().map(|address| address.to_string()),
    };
    host.ok_or_else(|| {
        format!("invalid host name {text:?}: expected a name such as app.example.com, without scheme and port")
    })
}

/// Whether `host` is a DNS name or a wildcard.
pub(crate) fn is_dns_name(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    host.len() <= 253 && host.strip_prefix("*.").unwrap_or(host).split('.').all(is_label)
}
