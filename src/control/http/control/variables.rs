//! Authorizes access to variables by the jobs that own or read them.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::acl::rules::VariableCapability;
use stead_model::acl::{Acl, AclPolicy, Denied, Permission};
use stead_model::{Job, VariableKey, consul};
use stead_server::secrets::implicit_acl;
use stead_state::State;

use super::host_access::policies;
use super::{Reserved, check_version, is_operator};

const KEY_FUNCTIONS: [&str; 6] = ["key", "keyOrDefault", "ls", "safeLs", "tree", "safeTree"];

/// Authorizes any access to a variable below the path of a job, which has that job's passwords.
pub(crate) fn check_owner(acl: &Acl, state: &State, key: &VariableKey) -> Result<(), Denied> {
    let Some(path) = key.path.strip_prefix("nomad/jobs/") else { return Ok(()) };
    let reserved = Reserved::new(acl, state, &key.namespace);
    // A job's ID may contain slashes.
    let mut ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
    ends.try_for_each(|end| reserved.check_job(&path[..end]))
}

/// Authorizes a change of a variable that tasks may read.
pub(crate) fn check_change(acl: &Acl, state: &State, key: &VariableKey) -> Result<(), Denied> {
    if !is_operator(acl) {
        return Ok(());
    }
    check_owner(acl, state, key)?;
    let (namespace, path): (&str, &str) = (&key.namespace, &key.path);
    let is_consul_key = path.starts_with(consul::KV_PREFIX);
    let is_granted = |policy: &Arc<AclPolicy>| {
        let alone = Acl::Limited { policies: vec![Arc::clone(policy)], own: None };
        alone.allows(Permission::Variable(key, VariableCapability::Read))
    };
    for job in state.jobs() {
        let mut own = job.task_groups.iter().flat_map(|group| {
            group
                .tasks
                .iter()
                .flat_map(move |task| implicit_acl::paths(job, &group.name, &task.name))
        });
        if (job.namespace == namespace && own.any(|it| it == path))
            || (is_consul_key && may_read_keys(job))
            || policies(state, job).any(is_granted)
        {
            check_version(acl, state, job).map_err(|Denied(cause)| {
                Denied(format!("the job {:?} can read this variable, and {cause}", job.id))
            })?;
        }
    }
    Ok(())
}

/// Whether a template may read the Consul-compatible store, which needs no policy.
fn may_read_keys(job: &Job) -> bool {
    let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    tasks.flat_map(|task| &task.templates).any(|template| {
        let actions = template.embedded_tmpl.split(template.left_delim.as_str()).skip(1);
        let actions = actions.filter_map(|it| it.split(template.right_delim.as_str()).next());
        let mut words =
            actions.flat_map(|it| it.split(|c: char| !c.is_alphanumeric() && !"$._".contains(c)));
        !template.source_path.is_empty() || words.any(|word| KEY_FUNCTIONS.contains(&word))
    })
}
