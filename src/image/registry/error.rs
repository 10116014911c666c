//! Registry errors, and classification of HTTP and transport failures.
//! Pure: no I/O, clock or randomness.

use std::io;
use std::path::PathBuf;

use serde::Deserialize;

use crate::credentials::CredentialsError;
use crate::digest::Digest;

/// Failure of a registry request.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error("not found in registry `{registry}`")]
    NotFound { registry: String },
    #[error(
        "registry `{registry}` refuses access: the image is private or does not exist, or the \
         credentials are wrong"
    )]
    Unauthorized { registry: String },
    #[error("registry `{registry}` is not reachable")]
    Unreachable {
        registry: String,
        #[source]
        source: SanitizedText,
    },
    #[error(
        "registry `{registry}` is not trusted: add its CA certificate to the agent, or, if it \
         has no TLS, set: client {{ insecure_registries = [\"{registry}\"] }}"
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

#[derive(Deserialize)]
struct ErrorResponse {
    errors: Vec<ErrorEntry>,
}

#[derive(Deserialize)]
struct ErrorEntry {
    #[serde(default)]
    code: String,
}

/// Converts an error status and its response body to a `RegistryError`.
pub(super) fn status_error(registry: &str, status: u16, text: &[u8]) -> RegistryError {
    let registry = registry.to_owned();
    let body = serde_json::from_slice::<ErrorResponse>(text).ok();
    let code = body.and_then(|body| Some(body.errors.into_iter().next()?.code));
    match (status, code.as_deref().unwrap_or_default()) {
        (400..=499, "TOOMANYREQUESTS") => RegistryError::Busy { registry, status: 429 },
        (429 | 500..=599, _) => RegistryError::Busy { registry, status },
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
            let text = String::from_utf8_lossy(text);
            RegistryError::Answer {
                registry,
                source: SanitizedText::from_text(&format!("{status} {text}")),
            }
        }
    }
}

/// Converts a transport failure (no response, or a truncated one) to a `RegistryError`.
pub(super) fn transport_error(registry: &str, error: reqwest::Error) -> RegistryError {
    let registry = registry.to_owned();
    // The URL may contain a signature.
    let error = error.without_url();
    let source = SanitizedText::new(&error);
    if is_tls(&error) {
        RegistryError::Tls { registry, source }
    } else if error.is_redirect() || error.is_builder() {
        RegistryError::Answer { registry, source }
    } else {
        RegistryError::Unreachable { registry, source }
    }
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
