//! Converts diagnostics and errors for callers that have no command line.
//!
//! Pure: no I/O, clock or randomness.

use stead_compose::Diagnostic;
use stead_compose::deploy::{self, ApiError};
use stead_compose::record::Problem;
use stead_feature::fail;
use stead_http::node_api::NodeApiError;
use stead_sys::error::{ErrorKind, split_hint};

/// The phrases of the conversion that suit only the command line, each with its replacement.
const REWORDED: &[(&str, &str)] = &[
    (", or name the file with `-f`", ""),
    (" with `-profile`", " with the value COMPOSE_PROFILES"),
    ("add `-public PORT`", "make the port public"),
    (" and run `stead compose up`,", ","),
    ("set it in `.env`", "add it to the app's environment"),
    ("run `stead compose up` in that directory", "add the file to the app"),
    ("run `stead compose up` in the project's directory", "deploy it from git or a directory"),
    ("use a named volume, or an absolute path", "keep this path, because another one starts empty"),
    ("run the command again", "try again"),
    ("another command changed", "another request changed"),
    (", or with -undo", ""),
    (": `stead compose up -node NAME`", ", or delete the other copies"),
    ("; in a project, `-no-domain` does that", ""),
    (" (`-domain SERVICE=HOST`)", ""),
    (" with `stead compose up -take-ingress-ports`", ""),
    ("pass a full node ID with -node", "use a token that may read nodes"),
    ("pass `-domain ", "use the domain `"),
    ("`-domain`", "a domain"),
    ("`-domain ", "the domain `"),
    ("`-public`", "a public port"),
    ("`-public ", "the public port `"),
];

fn reword(text: &str) -> String {
    REWORDED.iter().fold(text.to_owned(), |text, (old, new)| text.replace(old, new))
}

/// Creates a problem without a location from a text that may end with `; hint: …`.
pub fn plain(text: &str) -> Problem {
    let (message, hint) = split_hint(text);
    Problem { message: reword(message), hint: hint.map(reword), ..Problem::default() }
}

pub(crate) fn located(diagnostic: &Diagnostic) -> Problem {
    Problem {
        file: diagnostic.location.file.to_string(),
        line: diagnostic.location.line,
        column: diagnostic.location.column,
        message: reword(&diagnostic.message),
        hint: diagnostic.hint.as_deref().map(reword),
    }
}

/// Splits the warnings of a job submission.
pub(crate) fn of_admission(text: &str) -> Vec<Problem> {
    text.lines().filter_map(|line| line.trim().strip_prefix("* ")).map(plain).collect()
}

pub(crate) fn of_api(error: ApiError) -> NodeApiError {
    let kind = match error.status {
        Some(400) => ErrorKind::Invalid,
        Some(401 | 403) => ErrorKind::Denied,
        Some(404) => ErrorKind::NotFound,
        Some(409) => ErrorKind::Conflict,
        Some(429) => ErrorKind::Busy,
        Some(503) | None => ErrorKind::Unavailable,
        Some(_) => ErrorKind::Internal,
    };
    fail(kind, with_hint(error.message, error.hint))
}

fn with_hint(message: String, hint: Option<String>) -> String {
    hint.map(|hint| format!("{message}; hint: {hint}")).unwrap_or(message)
}

/// The reasons why an edit cannot be applied.
#[derive(Debug)]
#[non_exhaustive]
pub struct Rejection {
    pub kind: ErrorKind,
    pub problems: Vec<Problem>,
}

impl From<NodeApiError> for Rejection {
    fn from(error: NodeApiError) -> Self {
        Self { kind: error.kind, problems: vec![plain(&error.text)] }
    }
}

impl From<Vec<Diagnostic>> for Rejection {
    fn from(found: Vec<Diagnostic>) -> Self {
        let problems = found.iter().filter(|it| it.is_error()).map(located).collect();
        Self { kind: ErrorKind::Invalid, problems }
    }
}

impl From<deploy::Error> for Rejection {
    fn from(error: deploy::Error) -> Self {
        match error {
            deploy::Error::Invalid(found) => found.into(),
            deploy::Error::Failed(error) => of_api(error).into(),
        }
    }
}

impl From<Rejection> for NodeApiError {
    fn from(rejection: Rejection) -> Self {
        let describe = |Problem { file, line, column, message, hint }: Problem| {
            let text = with_hint(message, hint);
            match line {
                _ if file.is_empty() => text,
                0 => format!("{file}: {text}"),
                _ => format!("{file}:{line}:{column}: {text}"),
            }
        };
        let lines: Vec<String> = rejection.problems.into_iter().map(describe).collect();
        fail(rejection.kind, lines.join("\n"))
    }
}
