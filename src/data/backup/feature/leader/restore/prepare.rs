//! Writes the variables and claims that the jobs of a restore need in order to start. Each former
//! value is stored first, so that any leader can [`revert`] the change.

use serde_json::json;
use sha2::{Digest as _, Sha256};
use stead_feature::{Store, Variables, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_model::project::record_prefix;
use stead_model::volume_claim::VolumeClaims;
use stead_model::{Items, Job, JobKey, Node, VariableKey};
use stead_project::restore::{self, Saved};
use stead_server::PutVariable;
use stead_state::Operation;
use stead_state::volume_claims::{VOLUME_CLAIMS_TABLE, volume_claims_key};
use stead_sys::error::{Error, ErrorKind};

use super::saved::SavedState;
use super::variables;
use crate::RecoveryKey;
use crate::feature::Backups;

/// Returns the path of the job's former `kind` of data. A job's ID may be too long for a path.
fn former(job: &JobKey, kind: &str) -> String {
    let hash = Sha256::digest(format!("{}/{}", job.namespace, job.id));
    format!("backup/replaced/{}/{kind}", data_encoding::HEXLOWER.encode(&hash[..16]))
}

fn records(store: &Store) -> Variables<'_> {
    Variables::new(&store.0, MAINTENANCE_NAMESPACE)
}

fn current(store: &Store, key: &VariableKey) -> NodeApiResult<Option<Items>> {
    let variable = store.0.variable(&key.namespace, &key.path)?;
    Ok(variable.map(|variable| variable.items))
}

/// Returns the job's variables in the backup, and adds a warning for each that differs now. Fails if
/// the job needs a variable that neither the backup nor the cluster has.
pub(super) fn find_variables(
    store: &Store,
    job: &Job,
    saved: Option<&SavedState>,
    key: &RecoveryKey,
    warnings: &mut Vec<String>,
) -> NodeApiResult<Vec<(VariableKey, Items)>> {
    let named = variables::references(job);
    let is_selected = |key: &VariableKey| {
        variables::is_own(job, key) || (*key.namespace == *job.namespace && named.contains_key(key))
    };
    let found = saved.map(|it| it.variables(key, is_selected)).transpose()?.unwrap_or_default();
    for (key, _) in named.iter().filter(|(_, is_required)| **is_required && !job.stop) {
        if found.iter().all(|(known, _)| known != key) && current(store, key)?.is_none() {
            let text = format!(
                "job {} cannot start without the variable {key}, which the backup does not provide",
                job.id
            );
            return Err(Error::conflict(text).hint("create it with `stead var put`").into());
        }
    }
    for (key, items) in &found {
        let now = current(store, key)?;
        let merged = variables::merge(items, now.as_ref());
        // The values of an app are part of the version that is restored.
        if now.as_ref() != Some(&merged) && !stead_model::project::is_project(job) {
            warnings.push(format!("the variable {} is restored too", key.path));
        }
        if let Some((copy, _)) = variables::superseded(&job.key(), now.as_ref(), &merged) {
            warnings.push(format!("the current values of {} are kept in {}", key.path, copy.path));
        }
        if merged != *items {
            warnings.push(format!("the variable {} keeps its newer values", key.path));
        }
    }
    Ok(found)
}

/// Returns the definition of a project in the backup.
pub(super) fn find_record(
    job: &Job,
    saved: Option<&SavedState>,
    key: &RecoveryKey,
    backup_id: &str,
) -> NodeApiResult<Option<Saved>> {
    let prefix = record_prefix(&job.key());
    let is_selected = |key: &VariableKey| {
        *key.namespace == *MAINTENANCE_NAMESPACE && key.path.starts_with(&prefix)
    };
    let found = saved.map(|it| it.variables(key, is_selected)).transpose()?.unwrap_or_default();
    let found = found.into_iter().map(|(key, items)| (key.path.to_string(), items.0)).collect();
    Ok(Saved::find(job, &found, backup_id))
}

/// Keeps the definition of a restored project for [`commit_record`].
pub(super) async fn stage_record(
    store: &Store,
    job: &JobKey,
    saved: Option<&Saved>,
) -> NodeApiResult<()> {
    let Some(saved) = saved else { return Ok(()) };
    saved.stage(store, job, &former(job, "record/"), None).await
}

pub(super) async fn write_variables(
    store: &Store,
    job: &JobKey,
    saved: &[(VariableKey, Items)],
) -> NodeApiResult<()> {
    for (key, items) in saved {
        let now = current(store, key)?;
        let merged = variables::merge(items, now.as_ref());
        if now.as_ref() != Some(&merged) {
            if let Some((copy, items)) = variables::superseded(job, now.as_ref(), &merged) {
                put_variable(store, copy, items).await?;
            }
            // A record without items stands for a variable that did not exist.
            let path = former(job, &format!("variables/{}", key.path));
            records(store).create(&path, now.unwrap_or_default().0).await?;
            put_variable(store, key.clone(), merged).await?;
        }
    }
    Ok(())
}

/// Without items, deletes the variable.
async fn put_variable(store: &Store, key: VariableKey, items: Items) -> NodeApiResult<()> {
    let locked = fail(ErrorKind::Conflict, format!("failed to write {key}: it is locked"));
    let is_written = if items.0.is_empty() {
        store.0.delete_variable(&key, None).await.map(|it| it.is_ok())
    } else {
        let put = PutVariable { key, items, ..PutVariable::default() };
        store.0.restore_variable(put).await.map(|it| it.is_ok())
    };
    is_written?.then_some(()).ok_or(locked)
}

/// Passes the job's claims on the lost node with the ID `from` to the node `to`.
pub(super) async fn move_claims(
    store: &Store,
    job: &JobKey,
    from: &str,
    to: &Node,
) -> NodeApiResult<()> {
    let (before, index) = (store.0.state().volume_claims(job).0, store.0.state().index());
    let mut after = before.clone();
    for claim in after.claims.iter_mut().filter(|claim| claim.node_id.as_str() == from) {
        (claim.node_id, claim.node_name) = (to.id.clone(), to.name.clone());
        claim.alloc_index = index;
    }
    if after == before {
        return Ok(());
    }
    store.create(&former(job, "claims"), &before).await?;
    put_claims(store, job, &after).await
}

async fn put_claims(store: &Store, job: &JobKey, claims: &VolumeClaims) -> NodeApiResult<()> {
    let (table, key) = (VOLUME_CLAIMS_TABLE, volume_claims_key(job));
    let put = Operation::PutRow { table, key, row: json!(claims), check_index: None };
    Ok(store.0.propose(put).await.map(drop)?)
}

/// Gives a job its former variables and claims. Can be repeated.
pub(super) async fn revert(store: &Store, job: &JobKey) -> NodeApiResult<()> {
    let prefix = former(job, "variables/");
    for (path, items) in records(store).list(&prefix)? {
        let key = VariableKey::new(job.namespace.to_string(), &path[prefix.len()..]);
        put_variable(store, key, Items(items)).await?;
    }
    if let Some(claims) = store.get(&former(job, "claims"))? {
        put_claims(store, job, &claims).await?;
    }
    forget(store, job).await
}

/// Makes the staged definition the project's current version. Can be repeated.
pub(super) async fn commit_record(cx: &Backups, store: &Store, job: &JobKey) -> NodeApiResult<()> {
    Box::pin(restore::commit(&cx.projects, store, job, &former(job, "record/"))).await
}

/// Deletes the records for [`revert`] and [`commit_record`].
pub(super) async fn forget(store: &Store, job: &JobKey) -> NodeApiResult<()> {
    for record in store.0.variables(MAINTENANCE_NAMESPACE, &former(job, "")) {
        store.delete(&record.key.path).await?;
    }
    Ok(())
}
