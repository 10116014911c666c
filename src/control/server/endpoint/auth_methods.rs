//! Changes to auth methods and binding rules.
//!
//! A client secret is a variable in a namespace that no token can access, so key rotation and
//! snapshots cover it. Each version of a method has its own variable, which is written first. An
//! interrupted update therefore never pairs a provider with another provider's secret.

use std::ops::RangeInclusive;

use stead_login::method::{self, Admitted, has_client_secret};
use stead_login::rule;
use stead_model::acl::Secret;
use stead_model::acl::login::{AuthMethod, BindingRule, REDACTED, SECRETS_NAMESPACE};
use stead_model::{Index, Items, Nanos, VariableKey};
use stead_state::{Operation, State};
use stead_sys::ids;
use stead_sys::text::excerpt;

use crate::{Server, ServerError, now};

const MAX_AUTH_METHODS: usize = 32;
const MAX_BINDING_RULES: usize = 1000;
/// The variable's only item.
const SECRET_ITEM: &str = "client_secret";

fn secret_key(method: &AuthMethod) -> VariableKey {
    let path = format!("{}/{}", method.name, method.modify_time.0);
    VariableKey::new(SECRETS_NAMESPACE, path.as_str())
}

/// Checks `method` against the other methods.
fn check_others(state: &State, method: &AuthMethod) -> Result<(), ServerError> {
    let others = state.records::<AuthMethod>("").filter(|other| other.key != method.name);
    let others: Vec<AuthMethod> = others.map(|other| other.value).collect();
    if let Some(default) = others.iter().find(|other| other.default && method.default) {
        let text = format!("default ACL auth method already exists: {}", default.name);
        return Err(ServerError::Invalid(text));
    }
    if others.len() >= MAX_AUTH_METHODS {
        let text = format!("too many auth methods; the limit is {MAX_AUTH_METHODS}");
        return Err(ServerError::Invalid(text));
    }
    Ok(())
}

impl Server {
    /// Creates or updates an auth method. `ttl` bounds its `MaxTokenTTL`.
    pub async fn put_auth_method(
        &self,
        method: AuthMethod,
        ttl: RangeInclusive<Nanos>,
    ) -> Result<Index, ServerError> {
        let _lock = self.inner.auth_method_lock.lock().await;
        let state = self.state();
        let existing = state.record::<AuthMethod>(&method.name).map(|stored| stored.value);
        let Admitted { method, client_secret } =
            method::admit(method, existing.as_ref(), &ttl, now()).map_err(ServerError::Invalid)?;
        check_others(&state, &method)?;
        let client_secret = match &existing {
            Some(old) if client_secret.is(REDACTED) => self.client_secret(&state, old)?,
            Some(_) => client_secret,
            None => {
                // A rule whose request overlapped the deletion of a namesake must not apply.
                self.delete_binding_rules_of(&method.name).await?;
                client_secret
            }
        };
        if has_client_secret(&method) {
            let key = secret_key(&method);
            let items = Items([(SECRET_ITEM.to_owned(), client_secret.reveal().to_owned())].into());
            let intent = |sealed| Operation::PutVariable {
                key: key.clone(),
                sealed,
                check_index: None,
                lock_id: String::new(),
            };
            self.propose_encrypted(&key, &items, intent).await?;
        }
        let index = self.put_record(&method.name, &method, None).await?;
        self.delete_unused_client_secrets().await;
        Ok(index)
    }

    /// Deletes an auth method and its binding rules. Its tokens stay valid until they expire.
    pub async fn delete_auth_method(&self, name: &str) -> Result<Index, ServerError> {
        let _lock = self.inner.auth_method_lock.lock().await;
        // The method goes first: with only some of its rules, a login could miss a denying policy.
        let deleted = self.delete_record::<AuthMethod>(name).await;
        if matches!(deleted, Ok(_) | Err(ServerError::NotFound(_))) {
            self.inner.providers.remove(name);
            self.delete_binding_rules_of(name).await?;
            self.delete_unused_client_secrets().await;
        }
        deleted.map_err(|error| rename_not_found(error, "ACL auth method not found"))
    }

    /// Creates a binding rule, or updates the one with its ID. Returns the ID.
    pub async fn put_binding_rule(
        &self,
        mut rule: BindingRule,
    ) -> Result<(Index, String), ServerError> {
        let _lock = self.inner.auth_method_lock.lock().await;
        let state = self.state();
        let existing = state.record::<BindingRule>(&rule.id).map(|stored| stored.value);
        if rule.id.is_empty() {
            if state.records::<BindingRule>("").count() >= MAX_BINDING_RULES {
                let text = format!("too many binding rules; the limit is {MAX_BINDING_RULES}");
                return Err(ServerError::Invalid(text));
            }
            rule.id = ids::uuid();
        } else if existing.is_none() {
            let text = format!("cannot find binding rule {}", excerpt(&rule.id));
            return Err(ServerError::Invalid(text));
        }
        let rule = rule::admit(rule, existing.as_ref(), now()).map_err(ServerError::Invalid)?;
        if existing.is_some_and(|existing| existing.auth_method != rule.auth_method) {
            let text = "cannot update auth method for binding rule, create a new rule instead";
            return Err(ServerError::Invalid(text.to_owned()));
        }
        if state.record::<AuthMethod>(&rule.auth_method).is_none() {
            let text = format!("ACL auth method {} not found", excerpt(&rule.auth_method));
            return Err(ServerError::Invalid(text));
        }
        let index = self.put_record(&rule.id, &rule, None).await?;
        Ok((index, rule.id))
    }

    /// Deletes a binding rule.
    pub async fn delete_binding_rule(&self, id: &str) -> Result<Index, ServerError> {
        let _lock = self.inner.auth_method_lock.lock().await;
        let deleted = self.delete_record::<BindingRule>(id).await;
        deleted.map_err(|error| rename_not_found(error, "ACL binding rule not found"))
    }

    /// Decrypts the client secret of a method of `state`. It is empty if the method has none.
    pub(super) fn client_secret(
        &self,
        state: &State,
        method: &AuthMethod,
    ) -> Result<Secret, ServerError> {
        if !has_client_secret(method) {
            return Ok(Secret::default());
        }
        let sealed = state.variable(&secret_key(method)).ok_or_else(|| {
            ServerError::Conflict(format!(
                "the client secret of auth method {} is missing; hint: update the method with its \
                 OIDCClientSecret",
                method.name
            ))
        })?;
        let Items(mut items) = self.open_variable(state, sealed)?.items;
        Ok(items.remove(SECRET_ITEM).unwrap_or_default().into())
    }

    async fn delete_binding_rules_of(&self, method: &str) -> Result<(), ServerError> {
        let rules = binding_rules_of(&self.state(), method);
        for rule in rules {
            self.delete_record::<BindingRule>(&rule.id).await?;
        }
        Ok(())
    }

    /// Deletes the secrets of earlier versions, and those that an interrupted request left behind.
    async fn delete_unused_client_secrets(&self) {
        let used: Vec<VariableKey> =
            self.state().records::<AuthMethod>("").map(|one| secret_key(&one.value)).collect();
        for variable in self.variables(SECRETS_NAMESPACE, "") {
            if used.contains(&variable.key) {
                continue;
            }
            let intent = Operation::DeleteVariable { key: variable.key, check_index: None };
            if let Err(error) = self.propose(intent).await {
                tracing::warn!(%error, "failed to delete an unused OIDC client secret");
            }
        }
    }
}

pub(super) fn binding_rules_of(state: &State, method: &str) -> Vec<BindingRule> {
    let rules = state.records::<BindingRule>("").map(|stored| stored.value);
    rules.filter(|rule| rule.auth_method == method).collect()
}

/// Replaces the state's message, which names a row, with Nomad's.
fn rename_not_found(error: ServerError, text: &str) -> ServerError {
    match error {
        ServerError::NotFound(_) => ServerError::NotFound(text.to_owned()),
        other => other,
    }
}
