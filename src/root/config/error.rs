//! Errors of the agent configuration. Pure: no I/O, clock or randomness.

use std::path::PathBuf;

use super::syntax::SourceLocation;

pub(crate) type Result<T, E = ConfigError> = std::result::Result<T, E>;

/// Failure to load or validate the configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A file or directory cannot be read.
    #[error("failed to read configuration {}", path.display())]
    Read {
        /// Path of the file or directory.
        path: PathBuf,
        /// Underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A file has a syntax error.
    #[error("{place}: {reason}")]
    Syntax {
        /// Location of the error.
        place: SourceLocation,
        /// Description of the error.
        reason: String,
    },
    /// A setting is not in the schema.
    #[error("{place}: unknown setting `{path}`{}", suggestion.as_ref().map(|s| format!("; did you mean `{s}`?")).unwrap_or_default())]
    Unknown {
        /// Location of the setting.
        place: SourceLocation,
        /// Dotted path of the setting.
        path: String,
        /// Known setting with a similar name.
        suggestion: Option<String>,
    },
    /// A value has the wrong type.
    #[error("{place}: `{path}` must be {wanted}")]
    Kind {
        /// Location of the setting.
        place: SourceLocation,
        /// Dotted path of the setting.
        path: String,
        /// Description of the expected type.
        wanted: &'static str,
    },
    /// A value has the right type but is invalid.
    #[error("{place}: `{path}`: {reason}")]
    Value {
        /// Location of the setting.
        place: SourceLocation,
        /// Dotted path of the setting.
        path: String,
        /// Description of the error.
        reason: String,
    },
    /// Settings conflict with each other, or a flag is invalid.
    #[error("{0}")]
    Settled(String),
}
