//! Decides which secrets of the built-in store a task may read, and explains a denial.
//!
//! A policy counts if the task's `vault` block names it and the operator granted it to the job.
//! Granted policies that the block leaves out can still deny, so that a submitter cannot escape a
//! `deny` rule by naming only the other policies of a role.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::acl::rules::VariableCapability;
use stead_model::acl::{Acl, AclPolicy, Permission};
use stead_model::vault::{Block, DEFAULT_ROLE, Query, acl_name, job_acl_name, shell_word};
use stead_model::{Job, VariableKey};
use stead_state::State;
use stead_sys::sort::{CollectMap as _, Order as _};

use super::store::variable_key;
use crate::secrets::implicit_acl;

/// Returns the ACL policies that `name` refers to in a block's `policies`.
fn policies_named(state: &State, name: &str) -> Vec<Arc<AclPolicy>> {
    [name, &acl_name(name)].into_iter().filter_map(|name| state.acl_policy(name)).cloned().collect()
}

/// Returns the ACL policies that `name` refers to as a block's `role`: the policies of that name,
/// and those of the ACL roles of that name.
pub fn policies_of_role(state: &State, name: &str) -> Vec<Arc<AclPolicy>> {
    let roles = [state.acl_role_named(name), state.acl_role_named(&acl_name(name))];
    let links = roles.into_iter().flatten().flat_map(|role| &role.policies);
    let mut policies = policies_named(state, name);
    policies.extend(links.filter_map(|link| state.acl_policy(&link.name)).cloned());
    policies.order_by(|a, b| a.name.cmp(&b.name));
    policies.dedup_by(|a, b| a.name == b.name);
    policies
}

/// The access of one task.
#[derive(Debug, Clone)]
pub struct TaskAccess {
    namespace: String,
    job_id: String,
    /// The block's role and policies as written, each with the ACL policies that it refers to.
    named: Vec<(String, Vec<Arc<AclPolicy>>)>,
    /// All policies granted to the task, by name.
    granted: BTreeMap<String, Arc<AclPolicy>>,
    /// The named policies that are granted.
    effective: Acl,
    /// All granted policies.
    limit: Acl,
}

impl TaskAccess {
    /// Resolves the `block` of the task with the given group and task name. `default_role` is the
    /// agent's setting, and may be empty.
    pub(super) fn new(
        state: &State,
        job: &Job,
        [group, task]: [&str; 2],
        block: &Block,
        default_role: &str,
    ) -> Self {
        let (namespace, job_id) = (job.namespace.as_str(), implicit_acl::owner(job));
        let mut named = Vec::new();
        if !block.role.is_empty() || block.policies.is_empty() {
            let stored = state.vault_config().default_role;
            let mut roles = [block.role.as_str(), default_role, stored.as_str()].into_iter();
            let role = roles.find(|role| !role.is_empty()).unwrap_or(DEFAULT_ROLE);
            named.push((role.to_owned(), policies_of_role(state, role)));
        }
        named.extend(block.policies.iter().map(|name| (name.clone(), policies_named(state, name))));
        for (name, policies) in &mut named {
            policies.extend(state.acl_policy(&job_acl_name(name, namespace, job_id)).cloned());
        }
        let is_granted = |policy: &&Arc<AclPolicy>| {
            policy.job_acl.as_ref().is_some_and(|tasks| tasks.has(namespace, [job_id, group, task]))
                || state.has_vault_grant(&policy.name, namespace, job_id)
        };
        let granted = state.acl_policies().filter(is_granted);
        let granted: BTreeMap<_, _> =
            granted.map(|policy| (policy.name.clone(), Arc::clone(policy))).collect_map();
        let effective = named.iter().flat_map(|(_, policies)| policies);
        let effective = acl(effective.filter(|policy| granted.contains_key(&policy.name)));
        let (namespace, job_id) = (namespace.to_owned(), job_id.to_owned());
        Self { namespace, job_id, named, effective, limit: acl(granted.values()), granted }
    }

    /// Returns the names of the policies that count.
    pub fn policy_names(&self) -> BTreeSet<String> {
        let named = self.named.iter().flat_map(|(_, policies)| policies);
        let names = named.map(|policy| &policy.name);
        names.filter(|name| self.granted.contains_key(*name)).cloned().collect()
    }

    pub(super) fn allows(&self, key: &VariableKey, capability: VariableCapability) -> bool {
        let permission = Permission::Variable(key, capability);
        self.effective.allows(permission) && self.limit.allows(permission)
    }

    /// Returns the reason why `query` of the secret or folder at `path` is denied, with the command
    /// that allows it.
    pub(super) fn explain(&self, query: &Query, path: &str) -> String {
        let (key, capability, pattern) = if matches!(query, Query::List { .. }) {
            (variable_key(&format!("{path}/")), VariableCapability::List, format!("{path}/*"))
        } else {
            (variable_key(path), VariableCapability::Read, path.to_owned())
        };
        let permission = Permission::Variable(&key, capability);
        let allows = |policy: &&Arc<AclPolicy>| acl([*policy]).allows(permission);
        let mut named = self.named.iter().flat_map(|(_, policies)| policies);
        let flags = self.job_flags();
        let (cause, hint) = match named.find(allows) {
            Some(policy) if self.granted.contains_key(&policy.name) => (
                "another policy of the job denies it".to_owned(),
                "`stead vault grants` and `stead acl policy list` list the policies".to_owned(),
            ),
            Some(policy) => (
                format!("the policy `{}` is not granted to the job", policy.name),
                format!("an operator can run `stead vault grant {flags} {}`", policy.name),
            ),
            None => {
                let names: Vec<&str> = self.named.iter().map(|(name, _)| name.as_str()).collect();
                let name = names.first().copied().unwrap_or_default();
                (
                    format!("no policy of the `vault` block (`{}`) covers it", names.join("`, `")),
                    format!(
                        "an operator can run `stead vault allow {flags} {} {}`",
                        shell_word(name),
                        shell_word(&pattern)
                    ),
                )
            }
        };
        format!("permission denied: {cause}; hint: {hint}")
    }

    /// Returns the flags that select the job.
    fn job_flags(&self) -> String {
        let job = format!("-job {}", shell_word(&self.job_id));
        match self.namespace.as_str() {
            "default" => job,
            namespace => format!("-namespace {} {job}", shell_word(namespace)),
        }
    }
}

fn acl<'a>(policies: impl IntoIterator<Item = &'a Arc<AclPolicy>>) -> Acl {
    Acl::Limited { policies: policies.into_iter().cloned().collect(), own: None }
}
