//! Registry credentials from flags, the environment or a Docker `config.json`, and the commands
//! that store them for the cluster.

use std::io::IsTerminal as _;
use std::path::PathBuf;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_sys::text_file;

use crate::backup::secrets::read_hidden;
use crate::client::ClientError;
use crate::connection::{Connection, env};
use crate::exit::{Failure, Outcome};
use crate::{output, registry_auth};

/// Save a registry's login for all nodes, or list the logins
///
/// Every pull, update check and build uses it. The password or token is read from a prompt, stdin or
/// `STEAD_REGISTRY_PASSWORD`. It is stored encrypted, and never shown again.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Host name of the registry, such as `ghcr.io` or `docker.io`
    #[arg(requires = "username")]
    registry: Option<String>,
    /// Registry user name
    #[arg(long, short, value_name = "NAME", requires = "registry")]
    username: Option<String>,
    /// Read the password from stdin, even if `STEAD_REGISTRY_PASSWORD` is set
    #[arg(long)]
    password_stdin: bool,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let Some(registry) = args.registry else {
        let all = client.call(v1::registry_logins(), "Error listing the logins").await?;
        let mut rows = vec![output::row(["Registry", "User"])];
        rows.extend(all.iter().map(|it| output::row([it.registry.as_str(), it.username.as_str()])));
        let none = "No logins. Add one with `stead image login -username NAME REGISTRY`.";
        output::line(if all.is_empty() { none.to_owned() } else { output::table(&rows) });
        return Ok(0);
    };
    let password = match env("REGISTRY_PASSWORD").filter(|_| !args.password_stdin) {
        Some(password) => password,
        None if std::io::stdin().is_terminal() => read_hidden("Password or token: ")
            .map_err(|error| Failure::with_context("failed to read the password", &error))?,
        None => from_stdin()?,
    };
    connection.warn_if_unencrypted("the registry password");
    let password = password.trim_end_matches('\n');
    let login = json!({ "Registry": registry, "Username": args.username, "Password": password });
    let saved =
        client.call(v1::put_registry_login().body(&login), "Error saving the login").await?;
    output::line(format!("Saved the login for {registry}"));
    for warning in saved.warnings {
        output::note(format!("warning: {warning}"));
    }
    Ok(0)
}

pub(super) async fn remove(registry: &str, connection: &Connection) -> Outcome {
    let call = v1::remove_registry_login().with("registry", registry);
    connection.client().call(call, "Error removing the login").await?;
    output::line(format!("Removed the login for {registry}"));
    Ok(0)
}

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
            "log in with -username and -password-stdin, or for all nodes with `stead image login`",
        );
    }
    failure
}
