//! Registry credentials from flags, the environment or a Docker `config.json`.

use std::path::PathBuf;

use serde_json::{Value, json};
use stead_sys::text_file;

use crate::client::ClientError;
use crate::connection::env;
use crate::exit::Failure;
use crate::registry_auth;

/// Registry authentication flags.
#[derive(Debug, clap::Args)]
pub(crate) struct LoginArgs {
    /// Registry user name [env: `STEAD_REGISTRY_USERNAME`]
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// Read the registry password from stdin instead of `STEAD_REGISTRY_PASSWORD`
    #[arg(long)]
    password_stdin: bool,
    /// Docker config.json to read the credentials from
    #[arg(long, value_name = "FILE", conflicts_with_all = ["username", "password_stdin"])]
    auth: Option<PathBuf>,
}

impl LoginArgs {
    /// Returns the request's `Auth` field, or `None` to use the agent's configured credentials.
    pub(super) async fn auth(&self, image: &str) -> Result<Option<Value>, Failure> {
        if let Some(path) = &self.auth {
            let context = format!("failed to read {}", path.display());
            let config =
                text_file::read(path).map_err(|error| Failure::with_context(&context, &error))?;
            let found = registry_auth::resolve(config.as_bytes(), image)
                .await
                .map_err(|error| Failure::new(format!("{context}: {error:#}")))?;
            let missing = || {
                Failure::new(format!(
                    "{} has no credentials for the registry of {image}",
                    path.display()
                ))
            };
            let found = found.ok_or_else(missing)?;
            return Ok(Some(json!({
                "Username": found.username, "Password": found.password, "Token": found.token,
            })));
        }
        let Some(username) = self.username.clone().or_else(|| env("REGISTRY_USERNAME")) else {
            if self.password_stdin {
                return Err(Failure::new("-password-stdin requires -username"));
            }
            return Ok(None);
        };
        let password =
            if self.password_stdin { Some(from_stdin()?) } else { env("REGISTRY_PASSWORD") };
        let password = password.ok_or_else(|| {
            Failure::new(format!("missing registry password for {username}"))
                .hint("pass -password-stdin, or set STEAD_REGISTRY_PASSWORD")
        })?;
        Ok(Some(json!({ "Username": username, "Password": password })))
    }
}

/// Reads the password from stdin, without its trailing newline.
fn from_stdin() -> Result<String, Failure> {
    let text = text_file::read_from(std::io::stdin())
        .map_err(|error| Failure::with_context("failed to read the password from stdin", &error))?;
    let password = text.strip_suffix('\n').unwrap_or(&text);
    if password.is_empty() {
        return Err(Failure::new("the password read from stdin is empty"));
    }
    Ok(password.to_owned())
}

/// Converts the error, adding a login hint if the registry denied access.
pub(super) fn with_login_hint(
    failed: impl Fn(ClientError) -> Failure,
    error: ClientError,
) -> Failure {
    let is_denied = matches!(error, ClientError::Status { status: 403, .. });
    let failure = failed(error);
    if is_denied {
        return failure.hint(
            "log in with -username and -password-stdin, or with -auth ~/.docker/config.json",
        );
    }
    failure
}
