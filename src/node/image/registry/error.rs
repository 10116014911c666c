//! Registry errors, and classification of HTTP and transport failures.
//! Pure: no I/O, clock or randomness.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use stead_sys::ip_route::{NO_IPV4, NO_IPV4_HINT};

use super::retry::{Failure, Recovery};
use crate::credentials::CredentialsError;
use crate::digest::Digest;
use crate::go_json::{self, Go};

/// Default messages of the distribution specification, which add nothing to the error.
const GENERIC_MESSAGES: [&str; 5] = [
    "authentication required",
    "blob unknown to registry",
    "manifest unknown",
    "repository name not known to registry",
    "requested access to the resource is denied",
];

const RATE_LIMIT_DETAIL: &str = "too many pulls; hint: wait, or log in for a higher limit, under \
    Images > Registry logins in the web UI";

/// Failure of a registry request.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error("not found in registry `{registry}`")]
    NotFound { registry: String },
    #[error(
        "registry `{registry}` refuses access: the image is private or does not exist, or the \
         credentials are wrong (see Images > Registry logins in the web UI)"
    )]
    Unauthorized { registry: String },
    #[error("registry `{registry}` is not reachable")]
    Unreachable {
        registry: String,
        #[source]
        source: SanitizedText,
    },
    #[error(
        "registry `{registry}` is not trusted: add its certificate or its CA's to \
         `client.registry_ca_files`, or, to skip verification or if it has no TLS, set: client {{ insecure_registries = [\"{registry}\"] }}"
    )]
    Tls {
        registry: String,
        #[source]
        source: SanitizedText,
    },
    #[error("registry `{registry}` is busy: HTTP status {status}")]
    Busy { registry: String, status: u16 },
    #[error("registry `{registry}` sent content that does not match the requested digest")]
    Digest {
        registry: String,
        #[source]
        source: SanitizedText,
    },
    #[error("registry `{registry}` sent an invalid response")]
    Answer {
        registry: String,
        #[source]
        source: SanitizedText,
    },
    #[error("registry `{registry}` sent an oversized {what}: the limit is {most} bytes")]
    TooLong { registry: String, what: &'static str, most: u64 },
    #[error("failed to read credentials from Docker config `{path}`")]
    Credentials {
        path: PathBuf,
        #[source]
        source: CredentialsError,
    },
    #[error("failed to read `{path}`")]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to set up TLS")]
    Client(#[source] SanitizedText),
    /// Another error, followed by the registry's own message or a similar detail.
    #[error("{error}: {detail}")]
    Detailed { error: Box<RegistryError>, detail: SanitizedText },
}

impl RegistryError {
    /// Returns the error without the details of [`RegistryError::Detailed`].
    pub fn cause(&self) -> &Self {
        match self {
            Self::Detailed { error, .. } => error.cause(),
            error => error,
        }
    }

    pub(super) fn with_detail(self, detail: &str) -> Self {
        Self::Detailed { error: Box::new(self), detail: SanitizedText::from_text(detail) }
    }
}

/// Text from a library or a remote server, truncated and stripped of control characters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SanitizedText(String);

impl SanitizedText {
    pub(crate) fn mismatch(expected: &Digest, found: &Digest) -> Self {
        Self(format!("expected `{expected}`, got `{found}`"))
    }

    pub(super) fn new(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::from_text(&stead_sys::error::chain(error))
    }

    pub(super) fn from_text(text: &str) -> Self {
        Self(text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(400).collect())
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ErrorResponse {
    errors: Vec<Go<ErrorEntry>>,
    /// The message of Docker Hub's token service.
    details: String,
    /// The message of API gateways.
    message: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ErrorEntry {
    code: String,
    message: String,
}

/// Returns the first error of a response body. A body that is neither JSON nor HTML is the message.
fn error_entry(body: &[u8]) -> ErrorEntry {
    let message = match go_json::from_slice::<ErrorResponse>(body) {
        Ok(response) => match response.errors.into_iter().next() {
            Some(Go(entry)) => return entry,
            None if response.details.is_empty() => response.message,
            None => response.details,
        },
        Err(_) if body.trim_ascii_start().starts_with(b"<") => String::new(),
        Err(_) => String::from_utf8_lossy(body).into_owned(),
    };
    ErrorEntry { code: String::new(), message }
}

/// Classifies an error status and its response body.
pub(super) fn status_failure(
    registry: &str,
    status: u16,
    body: &[u8],
    retry_after: Option<Duration>,
) -> Failure {
    let registry = registry.to_owned();
    let ErrorEntry { code, message } = error_entry(body);
    // A mirror passes on Docker Hub's message.
    let has_pull_limit = registry.ends_with("docker.io") || message.contains("rate limit");
    let mut error = match (status, code.as_str()) {
        (400..=499, "TOOMANYREQUESTS") => RegistryError::Busy { registry, status: 429 },
        (408 | 429 | 500..=599, _) => RegistryError::Busy { registry, status },
        (400..=499, "UNAUTHORIZED" | "DENIED") | (401 | 403, _) => {
            RegistryError::Unauthorized { registry }
        }
        (
            400..=499,
            "MANIFEST_UNKNOWN"
            | "NAME_UNKNOWN"
            | "BLOB_UNKNOWN"
            | "MANIFEST_BLOB_UNKNOWN"
            | "NOT_FOUND",
        )
        | (404, _) => RegistryError::NotFound { registry },
        _ => {
            let text = format!("{status} {}", String::from_utf8_lossy(body));
            let source = SanitizedText::from_text(&text);
            return RegistryError::Answer { registry, source }.into();
        }
    };
    let is_busy = matches!(error, RegistryError::Busy { .. });
    let message = message.trim();
    if !message.is_empty() && !GENERIC_MESSAGES.contains(&message) {
        error = error.with_detail(message);
    }
    // 501 and 505 report a missing feature, not an overload.
    if !is_busy || matches!(status, 501 | 505) {
        return error.into();
    }
    if let Some(delay) = retry_after {
        error = error.with_detail(&format!("retry after {} s", delay.as_secs()));
    }
    if has_pull_limit && matches!(error.cause(), RegistryError::Busy { status: 429, .. }) {
        error = error.with_detail(RATE_LIMIT_DETAIL);
    }
    Failure { error, recovery: Recovery::After(retry_after.unwrap_or_default()) }
}

/// Classifies a transport failure: no response, or a truncated one.
pub(super) fn transport_failure(registry: &str, error: reqwest::Error) -> Failure {
    let registry = registry.to_owned();
    // The URL may contain a signature.
    let error = error.without_url();
    let source = SanitizedText::new(&error);
    if error.is_builder() {
        return RegistryError::Answer { registry, source }.into();
    }
    if error.is_connect() && is_tls(&error) {
        // An overloaded server can close the connection during the handshake.
        let error = RegistryError::Tls { registry, source };
        return Failure { error, recovery: Recovery::IfReachedBefore };
    }
    let is_transient = if error.is_connect() {
        has_kind(&error, io::ErrorKind::ConnectionReset)
    } else {
        !error.is_timeout()
    };
    let recovery =
        if is_transient { Recovery::After(Duration::ZERO) } else { Recovery::IfReachedBefore };
    Failure { error: RegistryError::Unreachable { registry, source }, recovery }
}

/// Like [`transport_failure`], and explains a missing route if the host has only IPv6.
pub(super) fn send_failure(registry: &str, error: reqwest::Error, is_ipv6_only: bool) -> Failure {
    let needs_ipv4 = is_ipv6_only && has_kind(&error, io::ErrorKind::NetworkUnreachable);
    let mut failure = transport_failure(registry, error);
    if needs_ipv4 && let RegistryError::Unreachable { source, .. } = &mut failure.error {
        *source = SanitizedText(format!("{NO_IPV4}; hint: {NO_IPV4_HINT}"));
    }
    failure
}

fn has_kind(error: &(dyn std::error::Error + 'static), kind: io::ErrorKind) -> bool {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.filter_map(|error| error.downcast_ref::<io::Error>()).any(|error| {
        error.kind() == kind || error.get_ref().is_some_and(|inner| has_kind(inner, kind))
    })
}

/// Whether any error in the chain is a certificate or TLS protocol failure.
fn is_tls(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        if error.is::<rustls::Error>() {
            return true;
        }
        if let Some(error) = error.downcast_ref::<io::Error>() {
            // `io::Error::source` skips the wrapped error, and wrapping can be nested.
            let is_eof = error.kind() == io::ErrorKind::UnexpectedEof;
            if is_eof && error.to_string().contains("tls handshake") {
                return true;
            }
            if error.get_ref().is_some_and(|inner| is_tls(inner)) {
                return true;
            }
        }
        next = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_message_is_reported_unless_it_is_generic() {
        let text = |status, body: &str| {
            status_failure("r", status, body.as_bytes(), None).error.to_string()
        };
        let limit = r#"{"errors":[{"code":"TOOMANYREQUESTS","message":"log in\u001b"}]}"#;
        assert_eq!(text(403, limit), "registry `r` is busy: HTTP status 429: log in ");
        assert!(text(401, r#"{"details":"wrong password"}"#).ends_with(": wrong password"));
        assert!(text(503, "maintenance\n").ends_with("503: maintenance"));
        assert!(text(502, "<html>Bad Gateway</html>").ends_with("502"));
        let unknown = r#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}"#;
        assert_eq!(text(404, unknown), "not found in registry `r`");
    }

    #[test]
    fn a_pull_limit_names_the_login() {
        let has_hint = |registry, status, body: &str| {
            status_failure(registry, status, body.as_bytes(), None)
                .error
                .to_string()
                .contains("Registry logins")
        };
        assert!(has_hint("docker.io", 429, ""));
        assert!(has_hint("mirror", 429, "You have reached your unauthenticated pull rate limit."));
        assert!(!has_hint("docker.io", 503, "") && !has_hint("r", 429, ""));
    }

    #[test]
    fn only_overload_is_retried() {
        let delay = Duration::from_secs(3);
        let recovery = |status| status_failure("r", status, b"", Some(delay)).recovery;
        assert_eq!([408, 429, 500, 503].map(recovery), [Recovery::After(delay); 4]);
        assert_eq!([400, 401, 404, 501].map(recovery), [Recovery::Never; 4]);
    }
}
