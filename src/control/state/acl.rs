//! ACL tables (policies, roles and tokens) and resolution of a token to its permissions.

use std::sync::Arc;

use imbl::OrdMap;
use sha2::Digest as _;
use stead_model::acl::{
    ANONYMOUS, Acl, AclPolicy, AclRole, AclToken, Denied, RoleLink, TokenType, WorkloadScope,
};
use stead_model::{Index, Timestamp};

use super::key::RowKey;
use super::tables::State;

type Hash = [u8; 32];

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct AclTables {
    pub(crate) policies: OrdMap<Arc<str>, Arc<AclPolicy>>,
    pub(crate) roles: OrdMap<Arc<str>, Arc<AclRole>>,
    tokens: OrdMap<Arc<str>, Arc<AclToken>>,
    /// Accessor IDs by the hash of their secret, so that lookup time leaks nothing about similar
    /// secrets.
    by_secret: OrdMap<Hash, Arc<str>>,
    /// Raft index of the ACL bootstrap, or 0 if it has not happened.
    pub(crate) bootstrap: Index,
}

fn hash(secret: &str) -> Hash {
    sha2::Sha256::digest(secret).into()
}

impl AclTables {
    pub(crate) fn put_policy(&mut self, policy: AclPolicy) -> Arc<AclPolicy> {
        let policy = Arc::new(policy);
        self.policies.insert(policy.name.as_str().into(), Arc::clone(&policy));
        policy
    }

    pub(crate) fn put_role(&mut self, role: AclRole) -> Arc<AclRole> {
        let role = Arc::new(role);
        self.roles.insert(role.id.as_str().into(), Arc::clone(&role));
        role
    }

    pub(crate) fn put_token(&mut self, token: AclToken) -> Arc<AclToken> {
        let accessor: Arc<str> = token.accessor_id.as_str().into();
        let token = Arc::new(token);
        self.by_secret.insert(hash(token.secret_id.reveal()), Arc::clone(&accessor));
        self.tokens.insert(accessor, Arc::clone(&token));
        token
    }

    pub(crate) fn remove_token(&mut self, accessor: &str) -> Option<Arc<AclToken>> {
        let token = self.tokens.remove(accessor)?;
        self.by_secret.remove(&hash(token.secret_id.reveal()));
        Some(token)
    }

    pub(crate) fn token(&self, accessor: &str) -> Option<&Arc<AclToken>> {
        self.tokens.get(accessor)
    }

    /// Returns the keys of all ACL rows.
    pub(crate) fn row_keys(&self) -> impl Iterator<Item = RowKey> + '_ {
        let bootstrap = (self.bootstrap > 0).then_some(RowKey::AclBootstrap);
        let policies = self.policies.keys().cloned().map(RowKey::AclPolicy);
        let roles = self.roles.keys().cloned().map(RowKey::AclRole);
        let tokens = self.tokens.keys().cloned().map(RowKey::AclToken);
        bootstrap.into_iter().chain(policies).chain(roles).chain(tokens)
    }
}

impl State {
    /// Returns a policy by name.
    pub fn acl_policy(&self, name: &str) -> Option<&Arc<AclPolicy>> {
        self.acl.policies.get(name)
    }

    /// Returns all policies, sorted by name.
    pub fn acl_policies(&self) -> impl Iterator<Item = &Arc<AclPolicy>> {
        self.acl.policies.values()
    }

    /// Returns a role by ID.
    pub fn acl_role(&self, id: &str) -> Option<&Arc<AclRole>> {
        self.acl.roles.get(id)
    }

    /// Returns a role by name.
    pub fn acl_role_named(&self, name: &str) -> Option<&Arc<AclRole>> {
        self.acl_roles().find(|role| role.name == name)
    }

    /// Returns all roles, sorted by ID.
    pub fn acl_roles(&self) -> impl Iterator<Item = &Arc<AclRole>> {
        self.acl.roles.values()
    }

    /// Returns a token by accessor ID.
    pub fn acl_token(&self, accessor: &str) -> Option<&Arc<AclToken>> {
        self.acl.token(accessor)
    }

    /// Returns all tokens, sorted by accessor ID.
    pub fn acl_tokens(&self) -> impl Iterator<Item = &Arc<AclToken>> {
        self.acl.tokens.values()
    }

    /// Returns a token by secret ID.
    pub fn acl_token_of(&self, secret: &str) -> Option<&Arc<AclToken>> {
        self.acl.by_secret.get(&hash(secret)).and_then(|accessor| self.acl.token(accessor))
    }

    /// Returns the Raft index of the ACL bootstrap, or 0 if it has not happened.
    pub fn acl_bootstrap(&self) -> Index {
        self.acl.bootstrap
    }

    /// Returns the token's roles that still exist, with their current names.
    pub fn roles_of(&self, token: &AclToken) -> Vec<&Arc<AclRole>> {
        token.roles.iter().filter_map(|RoleLink { id, .. }| self.acl_role(id)).collect()
    }

    /// Returns the token's policies, including those of its roles.
    pub fn policies_of(&self, token: &AclToken) -> Vec<Arc<AclPolicy>> {
        let roles = self.roles_of(token);
        let role_policies = roles.iter().flat_map(|role| &role.policies).map(|link| &link.name);
        let mut names: Vec<&String> = token.policies.iter().chain(role_policies).collect();
        names.sort();
        names.dedup();
        names.into_iter().filter_map(|name| self.acl_policy(name).cloned()).collect()
    }

    /// Resolves a secret ID to its ACL. Without a secret, returns the anonymous policy's ACL.
    pub fn access(&self, secret: Option<&str>, now: Timestamp) -> Result<Acl, Denied> {
        let Some(secret) = secret else {
            let policies = self.acl_policy(ANONYMOUS).cloned().into_iter().collect();
            return Ok(Acl::Limited { policies, own: None });
        };
        let token = self.acl_token_of(secret);
        let token = token.ok_or_else(|| Denied("no token has that secret ID".to_owned()))?;
        if token.is_over(now) {
            let expiry = token.expiration_time.rfc3339();
            return Err(Denied(format!("token {} expired at {expiry}", token.accessor_id)));
        }
        Ok(match token.kind {
            TokenType::Management => Acl::Everything,
            TokenType::Client => Acl::Limited { policies: self.policies_of(token), own: None },
        })
    }

    /// Returns the ACL of a task's workload identity. `names` is the job, group and task name.
    pub fn access_of_task(&self, own: WorkloadScope, names: [&str; 3]) -> Acl {
        let applies_to_task = |policy: &&Arc<AclPolicy>| {
            policy.job_acl.as_ref().is_some_and(|tasks| tasks.has(&own.namespace, names))
        };
        let policies = self.acl_policies().filter(applies_to_task).cloned().collect();
        Acl::Limited { policies, own: Some(Arc::new(own)) }
    }
}
