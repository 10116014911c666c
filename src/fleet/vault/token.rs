//! Login, and the renewal and revocation of tokens and leases.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::client::view;
use crate::{Client, Error};

/// A Vault token. The `Debug` output hides it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Token(String);

impl Token {
    /// Returns the token in plaintext.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Token {
    fn from(token: String) -> Self {
        Self(token)
    }
}

stead_sys::redacted_debug!(Token = "Token");

/// Lifetime of a token or lease after it was issued or renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Renewal {
    /// Remaining lifetime, in seconds.
    pub ttl_secs: u64,
    /// Whether it can be renewed again.
    pub renewable: bool,
}

stead_api_client::views! { "snake_case"
    struct Login { auth: Grant }
    struct Grant { client_token: String, lease_duration: Option<u64>, renewable: bool }
}

impl Renewal {
    fn of(lease: &Grant) -> Result<Self, Error> {
        let missing = || Error::Response("the lease duration is missing".to_owned());
        let ttl_secs = lease.lease_duration.ok_or_else(missing)?;
        Ok(Self { ttl_secs, renewable: lease.renewable })
    }
}

impl Client {
    /// Logs in to the JWT auth method at `auth/<mount>`. An empty `role` selects its default.
    pub async fn login(
        &self,
        mount: &str,
        role: &str,
        jwt: &str,
    ) -> Result<(Token, Renewal), Error> {
        let (path, request) = (format!("auth/{mount}/login"), json!({ "role": role, "jwt": jwt }));
        let Login { auth } = view(self.put(&path, &request).await?.unwrap_or_default())?;
        let token = Some(auth.client_token.as_str()).filter(|token| !token.is_empty());
        let token = token.ok_or_else(|| Error::Response("the token is missing".to_owned()))?;
        Ok((Token(token.to_owned()), Renewal::of(&auth)?))
    }

    /// Renews this client's token.
    pub async fn renew_token(&self) -> Result<Renewal, Error> {
        let body = self.put("auth/token/renew-self", &json!({})).await?.unwrap_or_default();
        Renewal::of(&view::<Login>(body)?.auth)
    }

    /// Revokes this client's token, with the leases and tokens that it created.
    pub async fn revoke_token(&self) -> Result<(), Error> {
        self.put("auth/token/revoke-self", &json!({})).await.map(drop)
    }

    /// Renews the lease of a dynamic secret.
    pub async fn renew_lease(&self, lease_id: &str) -> Result<Renewal, Error> {
        let body = self.put("sys/leases/renew", &json!({ "lease_id": lease_id })).await?;
        Renewal::of(&view(body.unwrap_or_default())?)
    }
}
