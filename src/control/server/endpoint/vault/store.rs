//! Finds the variables that a query of the built-in store refers to, and authorizes it.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::acl::rules::VariableCapability;
use stead_model::reason::Refusal;
use stead_model::vault::{Location, Mount, Query, SECRET_PREFIX, clean_path};
use stead_model::{Index, VariableKey};
use stead_state::State;

use super::access::TaskAccess;
use crate::ServerError;

const NAMESPACE: &str = "default";

/// Returns the variable of the secret `<mount>/<path>`.
pub fn variable_key(path: &str) -> VariableKey {
    VariableKey::new(NAMESPACE, format!("{SECRET_PREFIX}{path}"))
}

/// What a query refers to.
#[derive(Debug, Clone)]
pub struct Target {
    /// The secret or folder.
    pub location: Location,
    /// The mount.
    pub mount: Mount,
    /// Index of the mount's record, or 0 if the mount was inferred.
    pub mount_index: Index,
}

impl Target {
    /// Resolves a query. Fails if only a Vault server can answer it.
    pub fn of(state: &State, query: &Query) -> Result<Self, ServerError> {
        let path = clean_path(query.path()).map_err(ServerError::Invalid)?;
        let (mount, mount_index) = state.vault_mount(&path).map_or_else(
            || {
                let first = path.split('/').next().unwrap_or_default();
                let prefix = format!("{SECRET_PREFIX}{first}/");
                let has_secrets = state.variables_by_prefix(NAMESPACE, &prefix).next().is_some();
                (Mount::infer(query, &path, has_secrets), 0)
            },
            |stored| (stored.value, stored.modify_index),
        );
        let cause = match query {
            Query::Write { .. } => "it is a write".to_owned(),
            _ if mount.is_kv() => {
                return Ok(Self { location: mount.locate(query, &path), mount, mount_index });
            }
            _ => format!("`{}` is not a KV mount", mount.path),
        };
        Err(ServerError::Invalid(format!(
            "{query} {}: {cause}, and the built-in store only reads KV secrets; \
             hint: set `vault {{ address = \"https://…\" }}` in the agent configuration, and add {:?} \
             to its `paths` to use Vault for those paths only",
            Refusal::NeedsVault,
            mount.path
        )))
    }

    /// Fails unless `access` allows the query. A list needs access to the folder or to a secret in
    /// it. The result does not depend on whether a secret that the task cannot read exists.
    pub fn authorize(
        &self,
        state: &State,
        query: &Query,
        access: &TaskAccess,
    ) -> Result<(), ServerError> {
        let path = &self.location.path;
        let is_allowed = if matches!(query, Query::List { .. }) {
            access.allows(&variable_key(&format!("{path}/")), VariableCapability::List)
                || !self.names(state, Some(access)).is_empty()
        } else {
            access.allows(&variable_key(path), VariableCapability::Read)
        };
        if is_allowed { Ok(()) } else { Err(ServerError::Denied(access.explain(query, path))) }
    }

    /// Returns the sorted names in the folder that `access` may list. `None` may list all.
    pub(super) fn names(&self, state: &State, access: Option<&TaskAccess>) -> Vec<String> {
        let prefix = format!("{SECRET_PREFIX}{}/", self.location.path);
        let keys = state.variables_by_prefix(NAMESPACE, &prefix).map(|found| &found.metadata.key);
        let visible = keys
            .filter(|key| access.is_none_or(|access| access.allows(key, VariableCapability::List)));
        let names = visible.filter_map(|key| key.path[prefix.len()..].split_inclusive('/').next());
        names.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect()
    }
}
