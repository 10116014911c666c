//! The address of an SSH server.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

/// The prefix of an agent address that is reached through SSH.
pub const SCHEME: &str = "ssh://";
const MAX_NAME_BYTES: usize = 255;

/// `[ssh://][user@]host[:port]`. The SSH configuration supplies the omitted parts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Destination {
    user: Option<String>,
    host: String,
    port: Option<u16>,
}

impl Destination {
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Returns the name, the alias or the IP address, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self) -> Option<u16> {
        self.port
    }

    fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix(SCHEME).map_or(text, |rest| rest.trim_end_matches('/'));
        let (user, rest) = text.rsplit_once('@').map_or((None, text), |it| (Some(it.0), it.1));
        let is_ipv6 = |host: &&str| host.parse::<Ipv6Addr>().is_ok();
        let (host, port) = if is_ipv6(&rest) {
            (rest, "")
        } else if let Some(bracketed) = rest.strip_prefix('[') {
            bracketed.split_once(']').filter(|(host, _)| is_ipv6(host))?
        } else {
            Some(rest.split_at(rest.find(':').unwrap_or(rest.len()))).filter(|it| is_name(it.0))?
        };
        let port = match port {
            "" => None,
            port => Some(port.strip_prefix(':')?.parse::<u16>().ok().filter(|it| *it != 0)?),
        };
        user.is_none_or(is_name).then(|| Self {
            user: user.map(str::to_owned),
            host: host.to_owned(),
            port,
        })
    }
}

/// `ssh` puts names into the shell command of a `ProxyCommand` without quotes.
fn is_name(text: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&text.len())
        && !text.starts_with('-')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._+@".contains(c))
}

impl FromStr for Destination {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text).ok_or("expected [user@]host[:port], such as root@server")
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        if self.host.contains(':') {
            write!(f, "[{}]", self.host)?;
        } else {
            f.write_str(&self.host)?;
        }
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

/// Panics if `text` parses to an option or to shell syntax, or changes when it is printed.
#[doc(hidden)]
pub fn fuzz(text: &str) {
    let Some(parsed) = Destination::parse(text) else { return };
    for name in parsed.user.iter().chain([&parsed.host]) {
        assert!(!name.starts_with('-') && !name.contains([' ', '\n', '$', '`', ';', '\'', '%']));
    }
    assert_eq!(Destination::parse(&parsed.to_string()), Some(parsed));
}

#[cfg(test)]
mod tests {
    use proptest::test_runner::TestRunner;

    use super::*;

    #[test]
    fn user_and_port_are_optional() {
        for (text, expected) in [
            ("nas", (None, "nas", None)),
            ("ssh://root@10.0.0.1:2222/", (Some("root"), "10.0.0.1", Some(2222))),
            ("ann@corp@fd00::1", (Some("ann@corp"), "fd00::1", None)),
            ("[fd00::1]:22", (None, "fd00::1", Some(22))),
        ] {
            let parsed = Destination::parse(text).unwrap();
            assert_eq!((parsed.user(), parsed.host(), parsed.port()), expected);
        }
        for text in ["", "ssh://", "-v", "@a", "a:", "a:0", "a:65536", "a/b", "u:p@a", "[a]"] {
            assert_eq!(Destination::parse(text), None, "{text}");
        }
    }

    #[test]
    fn accepted_text_round_trips() {
        let texts = r"(ssh://)?([ab$ @-]{0,3}@)?([ab.;é-]{1,3}|\[?f?::1\]?)(:[0-9]{0,6})?";
        let result = TestRunner::deterministic().run(&texts, |text| {
            fuzz(&text);
            Ok(())
        });
        result.unwrap();
    }
}
