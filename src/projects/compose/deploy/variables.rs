//! Reads, writes and restores the variables of a project.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use stead_api::variable::Variable;
use stead_api_client::v1;
use stead_model::Items;

use super::api::{Namespace, failed_to};
use super::groups::{set_meta, tasks_mut};
use super::{Api, ApiError, Error};
use crate::convert::{DIGEST_META, SALT_ITEM, values_digest, variable_prefix};

/// A stored variable.
#[derive(Debug, Clone)]
pub(super) struct Stored {
    pub(super) items: Items,
    pub(super) index: u64,
}

impl Stored {
    /// Whether `up` wrote the variable, and not the operator.
    pub(super) fn is_managed(&self) -> bool {
        self.items.0.contains_key(SALT_ITEM)
    }
}

/// Lists the variables below `prefix`, or none if the token may not.
pub(super) async fn list(
    api: &Namespace<'_>,
    prefix: &str,
    action: &str,
) -> Result<Vec<Variable>, Error> {
    let call = v1::variables().with("prefix", prefix).read_as();
    Ok(api.get(call, &[403], action).await?.unwrap_or_default())
}

/// Reads the variables below the project's prefix that the token may list.
pub(super) async fn read(
    api: &Namespace<'_>,
    project: &str,
) -> Result<BTreeMap<String, Stored>, Error> {
    let (action, mut stored) = ("read the project's variables", BTreeMap::new());
    for Variable { path, .. } in list(api, &variable_prefix(project), action).await? {
        let variable = api.get(v1::variable(&path).read_as(), &[404], action).await?;
        if let Some(Variable { items, modify_index: index, .. }) = variable {
            stored.insert(path, Stored { items: items.unwrap_or_default(), index });
        }
    }
    Ok(stored)
}

/// Deletes the variables that `up` wrote for a project, and returns their number.
pub async fn remove_variables<A: Api>(
    api: &A,
    namespace: &str,
    project: &str,
) -> Result<usize, Error> {
    let api = Namespace::new(api, namespace);
    let mut stored = read(&api, project).await?;
    stored.retain(|_, variable| variable.is_managed());
    for (path, variable) in &stored {
        let action = format!("delete the variable {path}");
        set(&api, path, None, variable.index).await.map_err(failed_to(&action))?;
    }
    Ok(stored.len())
}

/// Writes or deletes a variable whose modify index is `index`, and returns the new index.
pub(super) async fn set(
    api: &Namespace<'_>,
    path: &str,
    items: Option<&Items>,
    index: u64,
) -> Result<u64, ApiError> {
    let call = match items {
        Some(items) => v1::put_variable(path).body(&json!({ "Items": items })).read_as(),
        None => v1::delete_variable(path).read_as(),
    };
    match api.send::<Variable>(call.with("cas", &index.to_string())).await {
        Ok(written) => Ok(written.modify_index),
        // The body of a conflict is the variable with its secrets, unless a lease has caused it.
        Err(error) if error.status == Some(409) && error.message.contains('{') => Err(ApiError {
            message: "another command changed it, or the token cannot list it".to_owned(),
            hint: Some("run the command again".to_owned()),
            ..error
        }),
        Err(error) => Err(error),
    }
}

/// Drops each write that would only add a salt, and its digest, which would replace the service.
pub(super) fn keep_unsalted(writes: &mut Vec<Write>, job: &mut Value) {
    writes.retain(|write| {
        let Some((old, mut new)) = write.old.as_ref().zip(write.new.clone()) else { return true };
        let digest = values_digest(&new);
        new.0.remove(SALT_ITEM);
        let is_same = old.items == new;
        for task in tasks_mut(job).filter(|task| is_same && task["Meta"][DIGEST_META] == digest) {
            set_meta(task, DIGEST_META, "");
        }
        !is_same
    });
}

/// The change to one variable.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) path: String,
    pub(super) old: Option<Stored>,
    pub(super) new: Option<Items>,
}

impl Write {
    /// Whether the write would destroy an item that the operator has stored.
    pub(super) fn is_destructive(&self) -> bool {
        let is_kept = |(key, value): (&String, &String)| {
            self.new.as_ref().is_some_and(|new| new.0.get(key) == Some(value))
        };
        self.old.as_ref().is_some_and(|old| !old.is_managed() && !old.items.0.iter().all(is_kept))
    }

    pub(super) async fn apply(&self, api: &Namespace<'_>) -> Result<u64, ApiError> {
        set(api, &self.path, self.new.as_ref(), self.old.as_ref().map_or(0, |old| old.index)).await
    }

    /// Reverts the write, which has returned `index`.
    pub(super) async fn undo(&self, api: &Namespace<'_>, index: u64) -> Result<u64, ApiError> {
        set(api, &self.path, self.old.as_ref().map(|old| &old.items), index).await
    }
}
