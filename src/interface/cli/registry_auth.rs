//! Reads a CLI user's registry credentials from docker's `config.json`, with the same lookup as the
//! agent.

use anyhow::Context as _;
use stead_image::{Auth, Login, Reference, docker_login, find_login, helper_login};

/// Registry credentials: a username and password, or a token.
#[derive(Default)]
pub struct RegistryCredentials {
    /// Username for basic authentication.
    pub username: String,
    /// Password for basic authentication.
    pub password: String,
    /// Bearer token, used instead of a username and password.
    pub token: String,
}

stead_sys::redacted_debug!(RegistryCredentials, username);

/// Returns the credentials in docker's `config.json` for the registry of `image`. Returns `None` if
/// there is no entry or the image is not from a registry.
pub fn from_docker_config(
    config: &[u8],
    image: &str,
) -> anyhow::Result<Option<RegistryCredentials>> {
    let reference: Reference = image.parse()?;
    let Reference::Registry(name) = reference else { return Ok(None) };
    let found = docker_login(config, name.registry());
    Ok(credentials(found.with_context(|| format!("registry {}", name.registry()))?))
}

/// Like [`from_docker_config`], but also runs the credential helper that the file names.
pub(crate) async fn resolve(
    config: &[u8],
    image: &str,
) -> anyhow::Result<Option<RegistryCredentials>> {
    let Reference::Registry(name) = image.parse()? else { return Ok(None) };
    let found = find_login(config, name.registry());
    Ok(credentials(match found.with_context(|| format!("registry {}", name.registry()))? {
        Login::Stored(auth) => auth,
        Login::Helper(helper) => helper_login(&helper, name.registry()).await?,
    }))
}

fn credentials(auth: Auth) -> Option<RegistryCredentials> {
    match auth {
        Auth::Configured | Auth::Anonymous => None,
        Auth::Basic { username, password } => {
            Some(RegistryCredentials { username, password, token: String::new() })
        }
        Auth::Bearer(token) => {
            Some(RegistryCredentials { token, ..RegistryCredentials::default() })
        }
    }
}
