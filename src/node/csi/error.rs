//! Failures of calls to a plugin. Pure: no I/O, clock or randomness.

use std::error::Error as _;
use std::time::Duration;

use stead_model::csi::REDACTED;
use stead_model::volume_call::CallError;
use stead_sys::sort::Order as _;
use stead_sys::text;
use tonic::{Code, Status};

/// Maximum number of characters that are kept of a plugin's error message.
const MAX_MESSAGE_CHARS: usize = 1000;
/// Shorter secrets are not redacted, because they occur in any text.
const MIN_SECRET_BYTES: usize = 4;

/// Failure of a call to a plugin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("CSI plugin `{plugin}`: {call} failed: {cause}")]
pub struct CsiError {
    /// ID of the plugin.
    pub plugin: String,
    /// Name of the call in the specification.
    pub call: &'static str,
    /// Cause of the failure.
    pub cause: Cause,
}

/// Cause of a [`CsiError`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The socket is missing, or the plugin does not listen on it.
    #[error("failed to connect to its socket: {0}")]
    Unreachable(String),
    /// The connection broke. The call may have taken effect.
    #[error("the connection broke, so the plugin may have crashed: {0}")]
    Disconnected(String),
    /// The deadline passed. The call may still take effect.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The plugin returned an error.
    #[error("{code:?}: {message}")]
    Status {
        /// gRPC status code.
        code: Code,
        /// The plugin's message: one bounded line, without the secrets of the request.
        message: String,
    },
    /// The response violates the specification, or rejects the request.
    #[error("{0}")]
    Response(String),
}

impl Cause {
    /// Converts the result of a call whose request contained the credentials `hidden`.
    pub(crate) fn of(status: &Status, hidden: &[&str]) -> Self {
        // Only a status that the client's transport created has a source.
        match status.source() {
            Some(source) => Self::Disconnected(stead_sys::error::chain(source)),
            None => Self::Status { code: status.code(), message: clean(status.message(), hidden) },
        }
    }

    /// Returns whether the same call may succeed shortly.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Disconnected(_) => true,
            // `Aborted` means that another operation on the volume is in progress.
            Self::Status { code, .. } => matches!(
                code,
                Code::Unavailable
                    | Code::Aborted
                    | Code::ResourceExhausted
                    | Code::DeadlineExceeded
            ),
            Self::Timeout(_) | Self::Response(_) => false,
        }
    }

    /// Returns the gRPC code if the plugin returned an error.
    pub(crate) fn code(&self) -> Option<Code> {
        if let Self::Status { code, .. } = self { Some(*code) } else { None }
    }
}

/// Makes a plugin's text fit for an event. Plugins often quote the command that failed, with the
/// credentials in it.
pub(crate) fn clean(message: &str, hidden: &[&str]) -> String {
    let mut hidden: Vec<&str> =
        hidden.iter().copied().filter(|secret| secret.len() >= MIN_SECRET_BYTES).collect();
    // One secret may contain another.
    hidden.order_by_key(|secret| std::cmp::Reverse(secret.len()));
    let redact = |message: String, secret: &&str| message.replace(secret, REDACTED);
    let redacted = hidden.iter().fold(message.to_owned(), redact);
    let line = redacted.split_whitespace().collect::<Vec<_>>().join(" ");
    let short: String = line.chars().take(MAX_MESSAGE_CHARS).collect();
    text::escape_controls(&short, &[]).into_owned()
}

impl From<CsiError> for CallError {
    fn from(error: CsiError) -> Self {
        let text = error.to_string();
        match &error.cause {
            Cause::Unreachable(_) | Cause::Disconnected(_) | Cause::Timeout(_) => {
                Self::Unavailable(text)
            }
            Cause::Response(_) => Self::Failed(text),
            Cause::Status { code, .. } => match code {
                Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented => {
                    Self::Invalid(text)
                }
                Code::NotFound => Self::NotFound(text),
                Code::AlreadyExists | Code::FailedPrecondition => Self::Conflict(text),
                Code::Unavailable | Code::DeadlineExceeded => Self::Unavailable(text),
                _ => Self::Failed(text),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugins_message_is_one_bounded_line_without_secrets() {
        let status = Status::internal("mount -o pass=hunter2,key=hunter22\n\u{1b}[2J failed");
        let cause = Cause::of(&status, &["hunter2", "hunter22", "o"]);
        let error = CsiError { plugin: "nfs".to_owned(), call: "NodeStageVolume", cause };
        assert_eq!(
            error.to_string(),
            "CSI plugin `nfs`: NodeStageVolume failed: Internal: mount -o \
             pass=[REDACTED],key=[REDACTED] \\u001b[2J failed"
        );
        assert_eq!(clean(&"é".repeat(5000), &[]).chars().count(), MAX_MESSAGE_CHARS);
    }
}
