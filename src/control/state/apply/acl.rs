//! Applies changes to ACL policies, roles and tokens.

use stead_model::Index;
use stead_model::acl::{AclPolicy, AclRole, AclToken, RoleLink};

use super::transaction::Transaction;
use crate::command::{AclChange, ApplyError, Reply};
use crate::tables::State;

/// Applies an ACL change. The error texts are Nomad's where it has one.
pub(super) fn apply(tx: &mut Transaction<'_>, change: &AclChange) -> Result<Reply, ApplyError> {
    let created = |existing: Option<Index>, tx: &Transaction<'_>| existing.unwrap_or(tx.index);
    match change {
        AclChange::Bootstrap { token, reset } => bootstrap(tx, token, *reset)?,
        AclChange::PutPolicy(policy) => {
            let existing = tx.state.acl_policy(&policy.name).map(|policy| policy.create_index);
            let create_index = created(existing, tx);
            tx.put_acl_policy(AclPolicy { create_index, ..AclPolicy::clone(policy) });
        }
        AclChange::DeletePolicy(name) => tx.remove_acl_policy(name),
        AclChange::PutRole(role) => {
            check_role(tx.state, role)?;
            let existing = tx.state.acl_role(&role.id).map(|role| role.create_index);
            let create_index = created(existing, tx);
            tx.put_acl_role(AclRole { create_index, ..AclRole::clone(role) });
        }
        AclChange::DeleteRole(id) => {
            let missing = || ApplyError::NotFound("ACL role not found".to_owned());
            tx.state.acl_role(id).ok_or_else(missing)?;
            tx.remove_acl_role(id);
        }
        AclChange::AddToken(token) => add(tx, token)?,
        AclChange::UpdateToken(token) => update(tx, token)?,
        AclChange::DeleteTokens(accessors) => {
            let unknown = accessors.iter().filter(|id| tx.state.acl_token(id).is_none());
            let unknown: Vec<&str> = unknown.map(String::as_str).collect();
            if !unknown.is_empty() {
                let text = format!("Cannot delete nonexistent tokens: {}", unknown.join(", "));
                return Err(ApplyError::Invalid(text));
            }
            for accessor in accessors {
                tx.remove_acl_token(accessor);
            }
        }
    }
    Ok(Reply::Done)
}

/// Returns Nomad's event type for an ACL change.
pub(super) fn event_kind(change: &AclChange) -> &'static str {
    match change {
        AclChange::PutPolicy(_) => "ACLPolicyUpserted",
        AclChange::DeletePolicy(_) => "ACLPolicyDeleted",
        AclChange::PutRole(_) => "ACLRoleUpserted",
        AclChange::DeleteRole(_) => "ACLRoleDeleted",
        AclChange::Bootstrap { .. } | AclChange::AddToken(_) | AclChange::UpdateToken(_) => {
            "ACLTokenUpserted"
        }
        AclChange::DeleteTokens(_) => "ACLTokenDeleted",
    }
}

fn bootstrap(tx: &mut Transaction<'_>, token: &AclToken, reset: Index) -> Result<(), ApplyError> {
    let last = tx.state.acl_bootstrap();
    if last != 0 && reset != last {
        let text = format!("ACL bootstrap already done (reset index: {last})");
        return Err(ApplyError::Invalid(text));
    }
    add(tx, token)?;
    tx.set_acl_bootstrap();
    Ok(())
}

fn check_role(state: &State, role: &AclRole) -> Result<(), ApplyError> {
    if state.acl_role_named(&role.name).is_some_and(|other| other.id != role.id) {
        let text = format!("role with name {} already exists", role.name);
        return Err(ApplyError::Invalid(text));
    }
    match role.policies.iter().find(|link| state.acl_policy(&link.name).is_none()) {
        Some(unknown) => Err(ApplyError::Invalid(format!("cannot find policy {}", unknown.name))),
        None => Ok(()),
    }
}

/// Resolves a token's role links, each given by ID or by name.
fn roles(state: &State, links: &[RoleLink]) -> Result<Vec<RoleLink>, ApplyError> {
    let find = |link: &RoleLink| {
        let role = if link.id.is_empty() {
            state.acl_role_named(&link.name)
        } else {
            state.acl_role(&link.id)
        };
        let name = if link.id.is_empty() { &link.name } else { &link.id };
        let missing = || ApplyError::Invalid(format!("cannot find role {name}"));
        role.map(|role| RoleLink { id: role.id.clone(), name: role.name.clone() })
            .ok_or_else(missing)
    };
    links.iter().map(find).collect()
}

fn add(tx: &mut Transaction<'_>, token: &AclToken) -> Result<(), ApplyError> {
    let taken = tx.state.acl_token(&token.accessor_id).is_some()
        || tx.state.acl_token_of(token.secret_id.reveal()).is_some();
    if taken {
        let text = "a token with that accessor ID or secret ID already exists";
        return Err(ApplyError::Invalid(text.to_owned()));
    }
    let roles = roles(tx.state, &token.roles)?;
    tx.put_acl_token(AclToken { create_index: tx.index, roles, ..token.clone() });
    Ok(())
}

fn update(tx: &mut Transaction<'_>, token: &AclToken) -> Result<(), ApplyError> {
    let Some(existing) = tx.state.acl_token(&token.accessor_id).cloned() else {
        return Err(ApplyError::Invalid(format!("cannot find token {}", token.accessor_id)));
    };
    let roles = roles(tx.state, &token.roles)?;
    tx.put_acl_token(AclToken {
        name: token.name.clone(),
        kind: token.kind,
        policies: token.policies.clone(),
        roles,
        global: token.global,
        hash: token.hash.clone(),
        ..AclToken::clone(&existing)
    });
    Ok(())
}
