//! The variables from which a project's tasks read their values. Each task has the digest of its
//! variable, which identifies the values of any version of the job.

use std::collections::{BTreeMap, BTreeSet};

use stead_compose::convert::{DIGEST_META, SALT_ITEM, values_digest, variable_prefix};
use stead_compose::record::Definition;
use stead_feature::{api_error, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Items, Job, VariableKey};
use stead_server::PutVariable;
use stead_sys::error::ErrorKind;
use stead_sys::sort::CollectMap as _;

use crate::Record;

/// Variables that a conversion has written, by path.
pub(crate) type Managed = BTreeMap<String, Items>;

/// Decrypts the project's variables as they are now.
pub(crate) fn read(record: &Record) -> NodeApiResult<Managed> {
    let mut found = read_all(record)?;
    found.retain(|_, items| items.0.contains_key(SALT_ITEM));
    Ok(found)
}

/// Like [`read`], with the variables that have no salt.
pub(crate) fn read_all(record: &Record) -> NodeApiResult<Managed> {
    let (server, prefix) = (&record.store.0, variable_prefix(&record.key.id));
    let (state, mut found) = (server.state(), Managed::new());
    for sealed in state.variables_by_prefix(&record.key.namespace, &prefix) {
        let items = server.open_variable(&state, sealed).map_err(|it| api_error(&it))?.items;
        found.insert(sealed.metadata.key.path.to_string(), items);
    }
    Ok(found)
}

/// Writes or deletes a variable with the server's permissions.
pub(crate) async fn set(record: &Record, path: &str, items: Option<&Items>) -> NodeApiResult<()> {
    let (server, key) = (&record.store.0, VariableKey::new(&*record.key.namespace, path));
    let is_done = match items.cloned() {
        Some(items) => {
            let put = PutVariable { key, items, ..PutVariable::default() };
            server.restore_variable(put).await.map(|result| result.is_ok())
        }
        None => server.delete_variable(&key, None).await.map(|result| result.is_ok()),
    };
    if is_done.map_err(|error| api_error(&error))? {
        return Ok(());
    }
    Err(fail(ErrorKind::Conflict, format!("the variable {path} is locked")))
}

/// Returns the digests that the job's tasks expect, each with the name of its task.
pub(crate) fn expected(job: &Job) -> BTreeMap<String, String> {
    let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    tasks
        .filter_map(|task| Some((task.meta.get(DIGEST_META)?.clone(), task.name.clone())))
        .collect_map()
}

/// Like [`expected`], without the digests of the `stored` variables.
pub(crate) fn unmet(job: &Job, stored: &Managed) -> BTreeMap<String, String> {
    let mut digests = expected(job);
    for items in stored.values() {
        digests.remove(&values_digest(items));
    }
    digests
}

/// Returns the `stored` variables without the direct edits that `job` lacks, as after the `up` of
/// another service. [`absorb`] would no longer find an edit that a version has recorded.
pub(crate) fn baseline(record: &Record, job: &Job, stored: &Managed) -> NodeApiResult<Managed> {
    let (unmet, mut found) = (unmet(job, stored), stored.clone());
    if let Some(entry) = record.current().filter(|_| !unmet.is_empty()) {
        let recorded = record.load::<Managed>(&entry.variables)?.into_iter();
        found.extend(recorded.filter(|(_, items)| unmet.contains_key(&values_digest(items))));
    }
    Ok(found)
}

/// Finds the variables with these `digests` in the history. Fails if one is missing, or if writing
/// it would destroy values that the history lacks.
pub(crate) fn recover(
    record: &Record,
    mut digests: BTreeMap<String, String>,
    stored: &Managed,
) -> NodeApiResult<Managed> {
    let (mut found, mut known) = (Managed::new(), BTreeSet::new());
    for blob in record.head.entries.iter().map(|it| &it.variables).collect::<BTreeSet<_>>() {
        for (path, items) in record.load::<Managed>(blob)? {
            let digest = values_digest(&items);
            if digests.remove(&digest).is_some() {
                found.insert(path, items);
            }
            known.insert(digest);
        }
    }
    let state = record.store.0.state();
    let is_edited = |path: &&String| {
        state.variable(&VariableKey::new(&*record.key.namespace, path.as_str())).is_some()
            && stored.get(*path).is_none_or(|items| !known.contains(&values_digest(items)))
    };
    let text = match (digests.values().next(), found.keys().find(is_edited)) {
        (None, None) => return Ok(found),
        (Some(service), _) => format!(
            "the values that `{service}` had in that version are not stored; hint: revert to one \
             of the project's versions, or edit the project"
        ),
        (None, Some(path)) => format!(
            "the variable {path} was edited directly, and would be overwritten; hint: save the \
             project first, which keeps the edit in its history"
        ),
    };
    Err(fail(ErrorKind::Conflict, text))
}

/// Copies into `definition` the values that were edited directly since the `recorded` variables
/// were written. Returns the path and the item of each edit that has no value to go to.
pub(crate) fn absorb(
    definition: &mut Definition,
    recorded: &Managed,
    stored: &Managed,
) -> Vec<(String, String)> {
    let mut others = Vec::new();
    for (path, items) in stored {
        for (name, value) in items.0.iter().filter(|(name, _)| *name != SALT_ITEM) {
            let old = recorded.get(path).and_then(|old| old.0.get(name));
            match definition.values.0.get_mut(name) {
                _ if old == Some(value) => {}
                Some(own) if old == Some(&*own) || *own == *value => own.clone_from(value),
                _ => others.push((path.clone(), name.clone())),
            }
        }
    }
    others
}
