//! Checks the Vault queries of a submitted job against the built-in store, and adds the identity
//! with which tasks log in to a Vault server.
//!
//! The checks only inform the submitter. The servers authorize each read when it happens.

use stead_api::admission::MultiError;
use stead_model::acl::rules::VariableCapability;
use stead_model::acl::{Capability, Permission};
use stead_model::vault::{Block, IDENTITY, Query as VaultQuery, ServerPaths, View, shell_word};
use stead_model::{Job, Task};
use stead_server::Server;
use stead_server::vault::{Target, TaskAccess, variable_key};
use stead_state::State;

use crate::context::Context;
use crate::preflight::VaultUse;
use crate::query::Query;

/// Maximum number of queries that are checked per job.
const MAX_CHECKED: usize = 256;
/// Maximum number of errors, and of warnings.
const MAX_MESSAGES: usize = 16;

/// Gives each task with a `vault` block the agent's `default_identity`, unless it has its own.
pub(super) fn add_identities(server: &Server, job: &mut Job) {
    let Some(identity) = &server.vault_settings().default_identity else { return };
    for group in &mut job.task_groups {
        for task in &mut group.tasks {
            if task.vault.is_some() && task.identities.iter().all(|own| own.name != IDENTITY) {
                task.identities.push(identity.clone());
            }
        }
    }
}

/// Reports the queries that need a real Vault as errors, and those that will wait as warnings.
pub(super) fn check(
    cx: &Context,
    query: &Query,
    job: &Job,
    errors: &mut MultiError,
    warnings: &mut MultiError,
) {
    let Ok(server) = cx.server() else { return };
    let groups = job.task_groups.iter();
    let tasks = groups.flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
    let mut tasks =
        tasks.filter_map(|(group, task)| Some((group, task, Block::of(task)?))).peekable();
    if tasks.peek().is_none() {
        return;
    }
    let (state, mut remaining) = (server.state(), MAX_CHECKED);
    let served = server_paths(server, &state);
    let is_external = served.iter().any(ServerPaths::is_all);
    let capabilities = [Capability::SubmitJob, Capability::RegisterJob, Capability::PlanJob];
    let sees_grants =
        server.has_acl() && query.allows(Permission::In(&job.namespace, &capabilities));
    let (mut refused, mut warned) = (Vec::new(), Vec::new());
    for (group, task, block) in tasks {
        let add = |list: &mut Vec<String>, text: String| {
            let text = format!("group {:?}, task {:?}: {text}", group.name, task.name);
            if list.len() < MAX_MESSAGES && !list.contains(&text) {
                list.push(text);
            }
        };
        if is_external && !block.policies.is_empty() {
            let text = "the `policies` of its `vault` block are ignored, because a Vault server \
                takes them from the role; hint: set `role`";
            add(&mut warned, text.to_owned());
        }
        if is_external || remaining == 0 {
            continue;
        }
        let mut uses = uses(cx, task);
        uses.retain(|(found, _)| !served.iter().any(|paths| may_serve(paths, found)));
        uses.truncate(remaining);
        remaining -= uses.len();
        let access = (sees_grants && !uses.is_empty())
            .then(|| server.vault_access(&state, job, [&group.name, &task.name], &block));
        for (found, expects_v2) in uses {
            match Target::of(&state, &found.query) {
                Err(error) if found.is_conditional => add(&mut warned, error.to_string()),
                Err(error) => add(&mut refused, error.to_string()),
                Ok(target) => {
                    let denial = access.as_ref().and_then(|it| denial(&state, &target, &found, it));
                    let missing = missing(&state, query, &target, &found);
                    let shape = wrong_shape(&target).filter(|_| expects_v2);
                    [denial, missing, shape]
                        .into_iter()
                        .flatten()
                        .for_each(|it| add(&mut warned, it));
                }
            }
        }
    }
    for text in refused {
        errors.push(text);
    }
    for text in warned {
        warnings.push(text);
    }
}

/// Returns the paths of each node's Vault server. A server's own setting stands for nodes to come.
fn server_paths(server: &Server, state: &State) -> Vec<ServerPaths> {
    let all: Vec<_> = state.nodes().filter_map(|node| ServerPaths::of(node)).collect();
    if all.is_empty() && server.has_external_vault(state) {
        vec![ServerPaths::default()]
    } else {
        all
    }
}

fn may_serve(paths: &ServerPaths, found: &VaultUse) -> bool {
    let path = found.query.path();
    if found.is_computed {
        paths.may_contain(path.strip_suffix('*').unwrap_or_default())
    } else {
        paths.contains(path)
    }
}

/// Returns the task's queries, each with whether its template expects the shape of KV v2.
fn uses(cx: &Context, task: &Task) -> Vec<(VaultUse, bool)> {
    let blocks = task.secrets.iter().filter_map(VaultQuery::of_secret_block);
    let mut uses: Vec<_> = blocks
        .map(|query| (VaultUse { query, is_computed: false, is_conditional: false }, false))
        .collect();
    for template in &task.templates {
        let found = cx.facts.vault_uses(template);
        // A template that mixes both versions is not reported.
        let expects_v2 = template.embedded_tmpl.contains(".Data.data")
            && found.iter().all(|one| !one.query.path().contains("/data/"));
        let is_read = |one: &VaultUse| matches!(one.query, VaultQuery::Read { .. });
        uses.extend(found.into_iter().map(|one| {
            let expects_v2 = expects_v2 && is_read(&one);
            (one, expects_v2)
        }));
    }
    uses
}

fn denial(state: &State, target: &Target, found: &VaultUse, access: &TaskAccess) -> Option<String> {
    // Any policy might cover a computed path.
    if found.is_computed && !access.policy_names().is_empty() {
        return None;
    }
    target
        .authorize(state, &found.query, access)
        .err()
        .map(|error| format!("{}: {error}", found.query))
}

/// Reports a secret that does not exist, to a caller who could list it.
fn missing(state: &State, query: &Query, target: &Target, found: &VaultUse) -> Option<String> {
    let (path, key) = (&target.location.path, variable_key(&target.location.path));
    let is_missing = matches!(found.query, VaultQuery::Read { .. })
        && !found.is_computed
        && !found.is_conditional
        && query.allows(Permission::Variable(&key, VariableCapability::List))
        && state.variable(&key).is_none();
    is_missing.then(|| {
        format!(
            "the task will wait for the secret {path:?}, which does not exist; hint: run `stead \
             vault kv put {} KEY=VALUE`",
            shell_word(path)
        )
    })
}

fn wrong_shape(target: &Target) -> Option<String> {
    (target.mount_index == 0 && target.location.view == View::Values).then(|| {
        format!(
            "a template uses `.Data.data`, but paths without `data/` below {:?} are read as KV v1; \
             hint: an operator can run `stead vault mount -version 2 {}`",
            target.mount.path,
            shell_word(&target.mount.path)
        )
    })
}
