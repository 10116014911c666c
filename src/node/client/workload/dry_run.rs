//! Resolves a task's `secret` blocks in a dry run.

use stead_model::vault::{Block, Response};

use super::{TaskCredentials, identity, secret};
use crate::dry_run::{DryRun, Found, Lookup};
use crate::task::prepare::{PrepareError, TaskRef};
use crate::upstream::{TaskIdentity, WatchQuery, WatchResult};
use crate::vault::task::uses_server;

/// Stands for the tokens, which are not issued.
const TOKEN: &str = "dry-run-token";

/// Returns the task's credentials, or `None` if a secret is not available.
pub(crate) fn credentials(run: &mut DryRun<'_>) -> Result<Option<TaskCredentials>, PrepareError> {
    let TaskRef { alloc, task, .. } = run.task_ref;
    let mut given = TaskCredentials::default();
    for shown in task.shown_identities().filter(|it| it.env) {
        given.tokens.insert(identity::variable(shown), TOKEN.to_owned());
    }
    if let Some(block) = Block::of(task) {
        given.tokens.extend(block.env.then(|| ("VAULT_TOKEN".to_owned(), TOKEN.to_owned())));
        if run.vault_paths().is_some_and(|paths| uses_server(task, &paths)) {
            run.unverified("its login to the Vault server was not tried");
        }
    }
    let by = TaskIdentity { alloc: alloc.id.clone(), task: task.name.clone(), is_from_job: true };
    let mut blocks = Vec::new();
    for block in secret::secrets(task, &alloc.namespace).map_err(PrepareError::Secret)? {
        let query = WatchQuery::Variable { by: by.clone(), key: block.variable.clone() };
        let items = run.look_up(Lookup::Native(query)).map(|found| {
            if let Found::Native(result) = &found
                && let WatchResult::Variable(Some(variable)) = &**result
            {
                return Ok(variable.items.clone());
            }
            Err(absence(found, &format!("variable `{}`", block.variable)))
        });
        blocks.push((block.name, items));
    }
    for block in secret::vault_secrets(task) {
        let items = run.look_up(Lookup::Vault(block.query.clone(), true)).map(|found| {
            if let Found::Vault(Response::Secret(Some(secret))) = &found {
                return Ok(block.items(secret));
            }
            Err(absence(found, &format!("`{}`", block.query.path())))
        });
        blocks.push((block.name, items));
    }
    let mut is_complete = true;
    for (name, items) in blocks {
        match items {
            Some(Ok(items)) => {
                let Some(key) = secret::missing_key(task, &name, &items) else {
                    given.secrets.extend(secret::named_values(&name, items));
                    continue;
                };
                run.problem(format!("secret `{name}` has no key `{key}`"));
            }
            Some(Err(cause)) => run.problem(format!("secret `{name}`: {cause}")),
            None => {}
        }
        is_complete = false;
    }
    Ok(is_complete.then_some(given))
}

fn absence(found: Found, subject: &str) -> String {
    if let Found::Refused(reason) = found { reason } else { format!("{subject} does not exist") }
}
