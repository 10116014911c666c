//! Reads a CLI user's registry credentials from docker's `config.json`, with the same lookup as the
//! agent. Pure: no I/O, clock or randomness.

use anyhow::Context as _;
use stead_image::{Auth, Reference, docker_login};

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

impl std::fmt::Debug for RegistryCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegistryCredentials")
            .field("username", &self.username)
            .finish_non_exhaustive()
    }
}

/// Returns the credentials in docker's `config.json` for the registry of `image`. Returns `None` if
/// there is no entry or the image is not from a registry.
pub fn from_docker_config(
    config: &[u8],
    image: &str,
) -> anyhow::Result<Option<RegistryCredentials>> {
    let reference: Reference = image.parse()?;
    let Reference::Registry(name) = reference else { return Ok(None) };
    let found = docker_login(config, name.registry());
    Ok(match found.with_context(|| format!("registry {}", name.registry()))? {
        Auth::Configured | Auth::Anonymous => None,
        Auth::Basic { username, password } => {
            Some(RegistryCredentials { username, password, token: String::new() })
        }
        Auth::Bearer(token) => {
            Some(RegistryCredentials { token, ..RegistryCredentials::default() })
        }
    })
}
