//! Runs Docker credential helpers: programs named `docker-credential-<name>` that read a registry's
//! address from stdin and print its credentials as JSON.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use stead_sys::command::command;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};

use super::error::SanitizedText;
use crate::credentials::Auth;
use crate::go_json;
use crate::reference::DEFAULT_REGISTRY;

const HELPER_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// The address under which `docker login` stores the credentials for Docker Hub.
pub(super) const DOCKER_HUB_ADDRESS: &str = "https://index.docker.io/v1/";
/// Prefixes of the environment variables that are meant for this process alone.
const PRIVATE_VARIABLES: [&str; 3] = ["STEAD_", "NOMAD_", "NOTIFY_SOCKET"];

/// Failure of a credential helper.
#[derive(Debug, Clone, thiserror::Error)]
#[error("credential helper `docker-credential-{name}` failed: {reason}")]
pub struct HelperError {
    name: SanitizedText,
    reason: SanitizedText,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Output {
    username: String,
    secret: String,
}

/// Returns the credentials that the helper `name` has for `registry`, or `Anonymous` if it has
/// none. The helper inherits the environment, in which cloud helpers find their keys.
pub async fn helper_login(name: &str, registry: &str) -> Result<Auth, HelperError> {
    let failed = |reason: &str| HelperError {
        name: SanitizedText::from_text(name),
        reason: SanitizedText::from_text(reason.trim()),
    };
    if name.contains('/') {
        return Err(failed("expected a name, not a path"));
    }
    let address = if registry == DEFAULT_REGISTRY { DOCKER_HUB_ADDRESS } else { registry };
    let output = match tokio::time::timeout(HELPER_TIMEOUT, run(name, address)).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
            return Err(failed("the program is not in PATH"));
        }
        Ok(Err(error)) => return Err(failed(&error.to_string())),
        Err(_) => return Err(failed(&format!("no result within {HELPER_TIMEOUT:?}"))),
    };
    if !output.status.success() {
        // The protocol reports errors on stdout.
        let message = if output.stdout.is_empty() { &output.stderr } else { &output.stdout };
        let message = String::from_utf8_lossy(message);
        if message.contains("credentials not found") {
            return Ok(Auth::Anonymous);
        }
        let message = if message.contains("\"Secret\"") { "" } else { message.trim() };
        return Err(failed(&format!("{message} ({})", output.status)));
    }
    // The parser's message could quote the secret.
    let Output { username, secret } = go_json::from_slice(&output.stdout)
        .map_err(|_| failed("expected JSON with `Username` and `Secret`"))?;
    Ok(if secret.is_empty() { Auth::Anonymous } else { Auth::Basic { username, password: secret } })
}

async fn run(name: &str, address: &str) -> io::Result<std::process::Output> {
    let mut helper = command(format!("docker-credential-{name}"));
    let inherited = std::env::vars_os().filter(|(name, _)| {
        !PRIVATE_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix))
    });
    helper.arg("get").envs(inherited);
    helper.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = tokio::process::Command::from(helper).kill_on_drop(true).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A helper may exit without reading.
        stdin.write_all(address.as_bytes()).await.unwrap_or_default();
    }
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let (stdout, stderr) = tokio::try_join!(read_limited(stdout), read_limited(stderr))?;
    Ok(std::process::Output { status: child.wait().await?, stdout, stderr })
}

async fn read_limited(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}
