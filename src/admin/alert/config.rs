//! The channels and the heartbeat, as the API receives and the leader stores them.
//!
//! URLs, tokens, headers and templates are secrets: no error and no `Debug` output quotes a URL's
//! path or a credential.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use lettre::message::Mailbox;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use stead_model::{Nanos, duration};
use url::Url;

use crate::event::{Event, line};
use crate::message;

/// Maximum number of channels.
pub const MAX_CHANNELS: usize = 10;
/// The name of the heartbeat in test results, which no channel can have.
pub const HEARTBEAT: &str = "heartbeat";
const MAX_NAME_BYTES: usize = 64;
const MAX_URL_BYTES: usize = 2_048;
const MAX_CREDENTIAL_BYTES: usize = 2_048;
const MAX_TEMPLATE_BYTES: usize = 4_096;
const MAX_CA_BYTES: usize = 16_384;
const MAX_HEADERS: usize = 10;
const MAX_RECIPIENTS: usize = 10;
const HEARTBEAT_SECONDS: RangeInclusive<u64> = 1..=86_400;

/// A setting that is not valid, with the expected form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid {field}: {expected}")]
pub struct Invalid {
    field: String,
    expected: String,
}

pub(crate) fn invalid(field: impl Into<String>, expected: impl Into<String>) -> Invalid {
    Invalid { field: field.into(), expected: expected.into() }
}

/// All settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Config {
    /// The channels by name.
    pub channels: BTreeMap<String, Channel>,
    /// The heartbeat.
    pub heartbeat: Option<Heartbeat>,
}

stead_sys::text_enum! {
    /// The protocol of a channel.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum Kind {
        /// A topic of an ntfy server.
        Ntfy = "ntfy",
        /// An HTTP POST request.
        #[default]
        Webhook = "webhook",
        /// SMTP.
        Email = "email",
    }
    /// Returns the name in the API, which is also the default name of a channel.
    pub fn name;
}

/// A destination of alerts, and the body of `PUT /v1/alerts/channels`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Channel {
    /// Unique in the cluster.
    pub name: String,
    /// The protocol.
    #[serde(rename = "Type")]
    pub kind: Kind,
    /// The URL of the topic, the webhook or the mail server.
    #[serde(rename = "URL")]
    pub url: String,
    /// The names of the events to send. Empty for all.
    pub events: Vec<String>,
    /// Additional trusted CA certificates, in PEM.
    #[serde(rename = "CA")]
    pub ca: String,
    /// The access token of ntfy, or the password of the mail server.
    pub secret: String,
    /// The headers of a webhook, each as `Name: value`.
    pub headers: Vec<String>,
    /// The Go template of a webhook's body. Empty for the default body.
    pub template: String,
    /// The login of the mail server.
    pub user: String,
    /// The sender's address. Empty for the first recipient.
    pub from: String,
    /// The recipients' addresses.
    pub to: Vec<String>,
    /// Whether mail is sent without encryption.
    #[serde(rename = "NoTLS")]
    pub no_tls: bool,
}

stead_sys::redacted_debug!(Channel, name);

impl Channel {
    /// Checks all settings, and renders the template with sample alerts.
    pub fn validate(&self) -> Result<(), Invalid> {
        if !is_identifier(&self.name) || self.name == HEARTBEAT {
            let expected = "expected 1 to 64 letters, digits, `-` or `_`, other than `heartbeat`";
            return Err(invalid(format!("name `{}`", line(&self.name, 80)), expected));
        }
        let names = Event::ALL.map(Event::name);
        if let Some(unknown) = self.events.iter().find(|it| !names.contains(&it.as_str())) {
            let expected = format!("expected one of {}", names.join(", "));
            return Err(invalid(format!("event `{}`", line(unknown, 80)), expected));
        }
        check_length("template", &self.template, MAX_TEMPLATE_BYTES)?;
        check_ca(&self.ca)?;
        for (field, text) in [("token or password", &self.secret), ("user", &self.user)] {
            check_length(field, text, MAX_CREDENTIAL_BYTES)?;
            if text.contains(char::is_control) {
                return Err(invalid(field, "expected one line without control characters"));
            }
        }
        match self.kind {
            Kind::Ntfy => self.topic().map(drop),
            Kind::Webhook => {
                http_url(&self.url)?;
                message::check_template(&self.template, &self.header_map()?)
            }
            Kind::Email => self.mail_server().and_then(|_| self.mailboxes()).map(drop),
        }
    }

    /// Returns whether the channel receives an event.
    pub fn accepts(&self, event: Event) -> bool {
        self.events.is_empty() || self.events.iter().any(|name| name == event.name())
    }

    /// Describes the destination without secrets.
    pub fn destination(&self) -> String {
        match self.kind {
            Kind::Ntfy | Kind::Webhook => origin(&self.url),
            Kind::Email => format!("{} through {}", self.to.join(", "), origin(&self.url)),
        }
    }

    /// Returns the URL of the ntfy server, and the topic.
    pub(crate) fn topic(&self) -> Result<(Url, String), Invalid> {
        let mut url = http_url(&self.url)?;
        let path = url.path().trim_end_matches('/').to_owned();
        let Some((base, topic)) = path.rsplit_once('/').filter(|(_, it)| is_identifier(it)) else {
            let expected = "expected a topic of 1 to 64 letters, digits, `-` or `_` at its end, \
                            as in https://ntfy.sh/my-topic";
            return Err(invalid("URL", expected));
        };
        url.set_path(&format!("{base}/"));
        Ok((url, topic.to_owned()))
    }

    /// Returns the headers of a webhook. The content type is JSON unless a header sets it.
    pub(crate) fn header_map(&self) -> Result<HeaderMap, Invalid> {
        if self.headers.len() > MAX_HEADERS {
            return Err(invalid("headers", format!("expected at most {MAX_HEADERS}")));
        }
        let mut map = HeaderMap::new();
        map.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        for (position, header) in self.headers.iter().enumerate() {
            let field = format!("header {}", position + 1);
            check_length(&field, header, MAX_CREDENTIAL_BYTES)?;
            let parsed = header.split_once(':').and_then(|(name, value)| {
                Some((name.parse::<HeaderName>().ok()?, value.trim().parse::<HeaderValue>().ok()?))
            });
            let Some((name, value)) = parsed else {
                return Err(invalid(field, "expected `Name: value` in one line"));
            };
            if matches!(name.as_str(), "content-length" | "transfer-encoding") {
                return Err(invalid(field, format!("`{name}` is set automatically")));
            }
            map.insert(name, value);
        }
        Ok(map)
    }

    /// Returns the mail server.
    pub(crate) fn mail_server(&self) -> Result<MailServer, Invalid> {
        check_length("URL", &self.url, MAX_URL_BYTES)?;
        let expected = "expected smtp://host[:port] for STARTTLS, or smtps://host[:port] for TLS";
        let url = Url::parse(&self.url).map_err(|_| invalid("URL", expected))?;
        let (security, default_port) = match (url.scheme(), self.no_tls) {
            ("smtps", false) => (Security::Tls, 465),
            ("smtp", false) => (Security::StartTls, 587),
            ("smtp", true) => (Security::None, 25),
            ("smtps", true) => return Err(invalid("URL", "expected smtp:// with -no-tls")),
            _ => return Err(invalid("URL", expected)),
        };
        if !url.username().is_empty() || url.password().is_some() {
            return Err(invalid("URL", "expected the login in -user and -password-file instead"));
        }
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        if host.is_empty() || url.path().len() > 1 || url.query().is_some() {
            return Err(invalid("URL", expected));
        }
        if self.user.is_empty() != self.secret.is_empty() {
            return Err(invalid("login", "expected both a user and a password"));
        }
        if self.no_tls && !self.user.is_empty() {
            return Err(invalid("login", "a password is only sent with TLS; remove -no-tls"));
        }
        Ok(MailServer { host, port: url.port().unwrap_or(default_port), security })
    }

    /// Makes the login of a new channel its sender, if it is an address and no sender is set. Most
    /// providers reject other senders.
    pub(crate) fn default_sender_to_login(&mut self) {
        if self.from.is_empty() && self.user.parse::<lettre::Address>().is_ok() {
            self.from.clone_from(&self.user);
        }
    }

    /// Returns the sender and the recipients.
    pub(crate) fn mailboxes(&self) -> Result<(Mailbox, Vec<Mailbox>), Invalid> {
        let parse = |text: &String| {
            let is_plain = text.len() <= 254 && !text.contains(char::is_control);
            is_plain.then(|| text.parse::<Mailbox>().ok()).flatten().ok_or_else(|| {
                invalid(format!("address `{}`", line(text, 80)), "expected name@example.com")
            })
        };
        let Some(first) = self.to.first().filter(|_| self.to.len() <= MAX_RECIPIENTS) else {
            return Err(invalid("recipients", format!("expected 1 to {MAX_RECIPIENTS}")));
        };
        let from = parse(if self.from.is_empty() { first } else { &self.from })?;
        Ok((from, self.to.iter().map(parse).collect::<Result<_, _>>()?))
    }
}

/// The address of a mail server.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MailServer {
    pub host: String,
    pub port: u16,
    pub security: Security,
}

/// The encryption of an SMTP connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Security {
    Tls,
    StartTls,
    None,
}

/// Requests to an outside monitor, and the body of `PUT /v1/alerts/heartbeat`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Heartbeat {
    /// The URL that gets a GET request.
    #[serde(rename = "URL")]
    pub url: String,
    /// Time between requests.
    pub interval_seconds: u64,
    /// Additional trusted CA certificates, in PEM.
    #[serde(rename = "CA")]
    pub ca: String,
}

stead_sys::redacted_debug!(Heartbeat);

impl Heartbeat {
    /// Checks all settings.
    pub fn validate(&self) -> Result<(), Invalid> {
        if !HEARTBEAT_SECONDS.contains(&self.interval_seconds) {
            return Err(invalid("interval", "expected 1s to 24h"));
        }
        check_ca(&self.ca)?;
        http_url(&self.url).map(drop)
    }

    /// Describes the destination without secrets.
    pub fn destination(&self) -> String {
        origin(&self.url)
    }
}

/// Parses a duration such as `5m` as whole seconds.
pub fn parse_interval(text: &str) -> Result<u64, Invalid> {
    let parsed = duration::parse(text).map(|it| Nanos::to_std(it).as_secs());
    let valid = parsed.ok().filter(|seconds| HEARTBEAT_SECONDS.contains(seconds));
    valid.ok_or_else(|| invalid("interval", "expected a duration from 1s to 24h, such as 5m"))
}

pub(crate) fn http_url(text: &str) -> Result<Url, Invalid> {
    check_length("URL", text, MAX_URL_BYTES)?;
    // The parser would silently remove line breaks.
    if text.contains(|it: char| it.is_control() || it == ' ') {
        return Err(invalid("URL", "expected one line without spaces"));
    }
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| invalid("URL", "expected https://host/path or http://host/path"))
}

/// Returns the scheme, host and port of a URL. Its other parts can be secrets.
fn origin(url: &str) -> String {
    let Ok(url) = Url::parse(url) else { return String::new() };
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}://{}{port}", url.scheme(), url.host_str().unwrap_or_default())
}

fn is_identifier(text: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn check_ca(pem: &str) -> Result<(), Invalid> {
    if !pem.is_empty() && !pem.contains("-----BEGIN CERTIFICATE-----") {
        return Err(invalid("CA file", "expected certificates in PEM format"));
    }
    check_length("CA file", pem, MAX_CA_BYTES)
}

fn check_length(field: &str, text: &str, max_bytes: usize) -> Result<(), Invalid> {
    if text.len() > max_bytes {
        return Err(invalid(field, format!("expected at most {max_bytes} bytes")));
    }
    Ok(())
}

/// Validates `text` as each setting of a channel, for the fuzzer.
#[doc(hidden)]
pub fn fuzz(text: &str) {
    for (kind, url) in [(Kind::Ntfy, text), (Kind::Email, text), (Kind::Email, "smtp://a")] {
        let to = vec![text.to_owned()];
        let channel = Channel { name: "a".into(), kind, url: url.into(), to, ..Channel::default() };
        drop((channel.validate(), channel.destination()));
    }
    drop(Channel { headers: vec![text.to_owned()], ..Channel::default() }.header_map());
    drop(parse_interval(text));
    crate::send::reply::fuzz(text);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn channel(kind: Kind, url: &str) -> Channel {
        let to = vec!["me@example.com".to_owned()];
        Channel { name: "a".to_owned(), kind, url: url.to_owned(), to, ..Channel::default() }
    }

    #[test]
    fn urls_are_split_and_shown_without_their_secrets() {
        let ntfy = channel(Kind::Ntfy, "https://me:s3cret@example.com:8443/ntfy/s3cret/?auth=x");
        let (url, topic) = ntfy.topic().unwrap();
        assert_eq!((url.path(), url.query(), &*topic), ("/ntfy/", Some("auth=x"), "s3cret"));
        assert_eq!(ntfy.destination(), "https://example.com:8443");
        assert!(!format!("{ntfy:?}").contains("s3cret"));
        let server = |url| channel(Kind::Email, url).mail_server().unwrap();
        assert_eq!((server("smtp://a").port, server("smtps://a").port), (587, 465));
        let expected = MailServer { host: "::1".into(), port: 25, security: Security::StartTls };
        assert_eq!(server("smtp://[::1]:25"), expected);
    }

    #[test]
    fn invalid_settings_are_named_without_their_secrets() {
        let hook = || channel(Kind::Webhook, "https://example.com/s3cret");
        let mail = || channel(Kind::Email, "smtp://example.com");
        let login = || Channel { user: "me".into(), secret: "s3cret".into(), ..mail() };
        let cases = [
            (channel(Kind::Ntfy, "https://example.com"), "expected a topic"),
            (channel(Kind::Ntfy, "example.com/s3cret"), "expected https://"),
            (channel(Kind::Webhook, "https://example.com/s3cret\nb"), "one line"),
            (channel(Kind::Email, "smtp://me:s3cret@example.com"), "-password-file"),
            (Channel { name: "heartbeat".into(), ..hook() }, "invalid name"),
            (Channel { events: vec!["crash".into()], ..hook() }, "crash-loop"),
            (Channel { headers: vec!["A: s3cret\r\nB: c".into()], ..hook() }, "header 1"),
            (Channel { ca: "s3cret".into(), ..hook() }, "PEM"),
            (Channel { to: vec!["a@b.c\r\nBcc: d@e.f".into()], ..mail() }, "invalid address"),
            (Channel { to: Vec::new(), ..mail() }, "recipients"),
            (Channel { user: String::new(), ..login() }, "both"),
            (Channel { no_tls: true, ..login() }, "only sent with TLS"),
        ];
        for (channel, expected) in cases {
            let error = channel.validate().unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
        assert_eq!((hook().validate(), login().validate()), (Ok(()), Ok(())));
        assert_eq!(parse_interval("5m"), Ok(300));
        assert!(["0s", "-1m", "25h", "5"].iter().all(|text| parse_interval(text).is_err()));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn no_setting_causes_a_panic(text in "(https?://|smtps?://)?[a:/@\\[\\]%?<>\"é\\n ]{0,12}") {
            fuzz(&text);
        }
    }
}
