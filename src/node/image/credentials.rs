//! Registry credentials, from a job or from Docker's `config.json`.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use super::go_json::{self, Go};
use super::reference::canonical_registry;

/// Docker's user name for a password that is an OAuth 2 refresh token.
pub(crate) const IDENTITY_TOKEN_USER: &str = "<token>";

/// Authentication method for a registry.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub enum Auth {
    /// Use the registry's entry in the store's Docker `config.json`, or anonymous access if there
    /// is none.
    #[default]
    Configured,
    /// Use anonymous access, even if credentials are configured.
    Anonymous,
    /// User name and password. Sent directly, or exchanged for a token if the registry requires
    /// one.
    Basic { username: String, password: String },
    /// A bearer token for the registry.
    Bearer(String),
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Configured => f.write_str("Configured"),
            Self::Anonymous => f.write_str("Anonymous"),
            Self::Basic { username, .. } => write!(f, "Basic({username})"),
            Self::Bearer(_) => f.write_str("Bearer"),
        }
    }
}

/// Failure to read credentials from Docker's `config.json`.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("invalid Docker config JSON")]
    Json(#[source] serde_json::Error),
    #[error("`auths` entry `{0}`: invalid `auth`: expected base64 of `user:password`")]
    Auth(String),
    #[error(
        "`auths` entry `{0}` has an identity token, which is not supported: log in with a user name and a password or access token"
    )]
    IdentityToken(String),
}

/// Source of the credentials for a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Login {
    /// The credentials themselves, or `Anonymous` if there are none.
    Stored(Auth),
    /// The name of the credential helper that has them.
    Helper(String),
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Raw {
    auths: BTreeMap<String, Option<Go<Entry>>>,
    #[serde(deserialize_with = "go_json::string_map")]
    cred_helpers: BTreeMap<String, String>,
    creds_store: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Entry {
    auth: String,
    username: String,
    password: String,
    registrytoken: String,
    identitytoken: String,
}

/// Returns the password or bearer token for `registry` in Docker's `config.json`, or `Anonymous` if
/// there is none. [`find_login`] also supports credential helpers and identity tokens.
pub fn lookup(config: &[u8], registry: &str) -> Result<Auth, CredentialsError> {
    match find_login(config, registry)? {
        Login::Stored(Auth::Basic { username, .. }) if username == IDENTITY_TOKEN_USER => {
            Err(CredentialsError::IdentityToken(registry.to_owned()))
        }
        Login::Stored(auth) => Ok(auth),
        Login::Helper(_) => Ok(Auth::Anonymous),
    }
}

/// Finds the login for `registry` in Docker's `config.json`. As in Nomad, `auths` takes precedence
/// over `credHelpers`, and that over `credsStore`.
pub fn find_login(config: &[u8], registry: &str) -> Result<Login, CredentialsError> {
    let raw: Raw = go_json::from_slice(config).map_err(CredentialsError::Json)?;
    for (key, entry) in raw.auths.into_iter().filter(|(key, _)| host(key) == registry) {
        let auth = stored_auth(key, entry.unwrap_or_default().0)?;
        if auth != Auth::Anonymous {
            return Ok(Login::Stored(auth));
        }
    }
    let helper = raw.cred_helpers.into_iter().find(|(key, _)| host(key) == registry);
    let helper = helper.map_or(raw.creds_store, |(_, helper)| helper);
    Ok(if helper.is_empty() { Login::Stored(Auth::Anonymous) } else { Login::Helper(helper) })
}

fn stored_auth(key: String, entry: Entry) -> Result<Auth, CredentialsError> {
    if !entry.registrytoken.is_empty() {
        return Ok(Auth::Bearer(entry.registrytoken));
    }
    if !entry.identitytoken.is_empty() {
        let username = IDENTITY_TOKEN_USER.to_owned();
        return Ok(Auth::Basic { username, password: entry.identitytoken });
    }
    if !entry.auth.is_empty() {
        let decoded =
            STANDARD.decode(entry.auth.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let text = decoded.ok_or_else(|| CredentialsError::Auth(key.clone()))?;
        let (username, password) = text.split_once(':').ok_or(CredentialsError::Auth(key))?;
        let password = password.trim_end_matches('\0');
        return Ok(Auth::Basic { username: username.to_owned(), password: password.to_owned() });
    }
    if entry.username.is_empty() {
        // A credential helper stores the secret elsewhere and leaves an empty entry.
        return Ok(Auth::Anonymous);
    }
    Ok(Auth::Basic { username: entry.username, password: entry.password })
}

/// Extracts the host from an `auths` key. Older Docker versions wrote URLs as keys.
pub(crate) fn host(key: &str) -> &str {
    let rest = key.strip_prefix("https://").or_else(|| key.strip_prefix("http://")).unwrap_or(key);
    canonical_registry(rest.split('/').next().unwrap_or(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"{"auths":{
        "https://index.docker.io/v1/":{"auth":"dTpw"},
        "host:5000":{"username":"a","password":"b:c"},
        "token.example":{"registrytoken":"t"},
        "helper.example":{},
        "identity.example":{"identitytoken":"x"},
        "broken.example":{"auth":"%"}},"credsStore":"pass",
        "credHelpers":{"cloud.example":"cloud","host:5000":"unused","public.example":""},"HttpHeaders":{"a":"b"}}"#;

    fn basic(username: &str, password: &str) -> Auth {
        Auth::Basic { username: username.to_owned(), password: password.to_owned() }
    }

    #[test]
    fn credentials_are_found_by_registry() {
        let found = |registry| lookup(CONFIG.as_bytes(), registry).unwrap();
        assert_eq!(found("docker.io"), basic("u", "p"));
        assert_eq!(found("host:5000"), basic("a", "b:c"));
        assert_eq!(found("token.example"), Auth::Bearer("t".to_owned()));
        assert_eq!(found("helper.example"), Auth::Anonymous);
        assert_eq!(found("elsewhere.example"), Auth::Anonymous);
    }

    #[test]
    fn helpers_cover_registries_without_stored_credentials() {
        let found = |registry| find_login(CONFIG.as_bytes(), registry).unwrap();
        assert_eq!(found("host:5000"), Login::Stored(basic("a", "b:c")));
        assert_eq!(found("identity.example"), Login::Stored(basic("<token>", "x")));
        assert_eq!(found("cloud.example"), Login::Helper("cloud".to_owned()));
        assert_eq!(found("helper.example"), Login::Helper("pass".to_owned()));
        assert_eq!(found("public.example"), Login::Stored(Auth::Anonymous));
    }

    #[test]
    fn unusable_entries_are_reported() {
        let refused = |registry| lookup(CONFIG.as_bytes(), registry).unwrap_err().to_string();
        assert!(refused("identity.example").contains("`identity.example` has an identity token"));
        assert!(refused("broken.example").contains("base64"));
        assert!(lookup(b"[", "x").is_err());
    }

    #[test]
    fn debug_output_redacts_secrets() {
        let shown = format!("{:?} {:?}", basic("me", "hidden"), Auth::Bearer("hidden".to_owned()));
        assert!(!shown.contains("hidden"), "{shown}");
    }
}
