//! The server's part of a login: it supplies the provider, and turns verified claims into a token.

use std::sync::Arc;

use serde_json::json;
use stead_login::rule::{self, Bindings};
use stead_login::{Claims, FlowKey, Identity, Provider};
use stead_model::acl::login::AuthMethod;
use stead_model::acl::{AclToken, RoleLink, TokenType};
use stead_model::duration;
use stead_state::State;
use stead_sys::ids;
use stead_sys::text::excerpt;

use super::auth_methods::binding_rules_of;
use crate::{Server, ServerError, now};

impl Server {
    /// Returns the provider of the auth method `name`.
    pub fn identity_provider(&self, name: &str) -> Result<Arc<Provider>, ServerError> {
        let state = self.state();
        let missing =
            || ServerError::Invalid(format!("auth-method \"{}\" not found", excerpt(name)));
        let method = state.record::<AuthMethod>(name).ok_or_else(missing)?.value;
        let client_secret = self.client_secret(&state, &method)?;
        Ok(self.inner.providers.get(method, client_secret, &self.inner.tasks))
    }

    /// Returns the key that authenticates OIDC login attempts. It is the same on every server.
    pub fn login_flow_key(&self) -> FlowKey {
        FlowKey::new(self.keyring().login_secret().as_ref())
    }

    /// Applies the binding rules of `method` to verified claims. The token is not stored yet.
    pub fn token_for_claims(
        &self,
        method: &AuthMethod,
        claims: &Claims,
    ) -> Result<AclToken, ServerError> {
        let state = self.state();
        let current = state.record::<AuthMethod>(&method.name).map(|stored| stored.value);
        let Some(config) = method.config.as_ref().filter(|_| current.as_ref() == Some(method))
        else {
            let text = "the auth method changed during the login; hint: log in again";
            return Err(ServerError::Invalid(text.to_owned()));
        };
        let auth_method = method.name.as_str();
        let identity = Identity::new(config, claims);
        if config.verbose_logging {
            let (claims, mapped) = (json!(claims), json!(identity.as_ref().ok()));
            tracing::info!(auth_method, %claims, %mapped, "login claims verified");
        }
        let identity = identity.map_err(ServerError::Invalid)?;
        let bindings = rule::bind(&binding_rules_of(&state, auth_method), &identity);
        let bindings = bindings.map_err(ServerError::Invalid)?;
        for (rule, error) in &bindings.failures {
            tracing::warn!(
                auth_method,
                rule,
                error,
                "failed to evaluate a binding rule's selector"
            );
        }
        let unmatched = || {
            let hint = identity.missing_claims_hint(config).filter(|_| method.kind == "OIDC");
            let hint = hint.map(|hint| format!("; hint: {hint}")).unwrap_or_default();
            ServerError::Invalid(format!("no role or policy bindings matched{hint}"))
        };
        let now = now();
        Ok(AclToken {
            accessor_id: ids::uuid(),
            secret_id: ids::uuid().into(),
            name: identity.token_name(method).map_err(ServerError::Invalid)?,
            global: method.token_locality == "global",
            create_time: now,
            expiration_time: now.plus(method.max_token_ttl),
            expiration_ttl: duration::format(method.max_token_ttl),
            ..grants(&state, bindings).ok_or_else(unmatched)?
        })
    }
}

/// Returns a token with the bound roles and policies that exist, or `None` if it would have none.
fn grants(state: &State, bindings: Bindings) -> Option<AclToken> {
    if bindings.is_management {
        return Some(AclToken { kind: TokenType::Management, ..AclToken::default() });
    }
    let roles = bindings.roles.iter().filter_map(|name| state.acl_role_named(name));
    let roles: Vec<RoleLink> =
        roles.map(|role| RoleLink { id: role.id.clone(), name: role.name.clone() }).collect();
    let policies: Vec<String> =
        bindings.policies.into_iter().filter(|name| state.acl_policy(name).is_some()).collect();
    let has_grants = !roles.is_empty() || !policies.is_empty();
    has_grants.then(|| AclToken { roles, policies, ..AclToken::default() })
}
