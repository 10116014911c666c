//! Decides which ACL policies a job gets, so that each task reads what it read from Vault.
//!
//! | Case | Result |
//! |---|---|
//! | The translated policies of its logins can be combined | They are granted to the job |
//! | Otherwise, all its tasks log in alike | One policy for the job, with the merged rules |
//! | Otherwise | One such policy attached to each task |
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use stead_model::acl::JobAcl;
use stead_model::vault::{Block, acl_name, job_acl_name};
use stead_model::{Job, Task};

use super::login::{self, Claims};
use super::rules::Rules;
use super::translate::{Store, Translation};
use crate::source::vault::Role;

/// The access control of a Vault server.
#[derive(Debug, Default)]
pub(super) struct Access {
    pub(super) stores: Vec<Store>,
    /// The rules about KV mounts, by policy. `None` for a policy that cannot be read.
    pub(super) policies: BTreeMap<String, Option<Rules>>,
    /// Whether `policies` has all of Vault's policies.
    pub(super) has_all_policies: bool,
    /// The translations of the policies that have such rules and no templates.
    pub(super) shared: BTreeMap<String, Translation>,
    /// The roles of Nomad's auth method.
    pub(super) roles: BTreeMap<String, Role>,
    pub(super) default_role: String,
    /// Accessor of that auth method.
    pub(super) accessor: String,
}

/// The outcome of one task's login.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Login {
    /// The role, or empty for a block with `policies`.
    role: String,
    /// The policies that have rules about KV mounts.
    policies: Vec<String>,
    translation: Translation,
}

/// A policy with the merged rules of one login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OwnPolicy {
    pub(super) name: String,
    pub(super) translation: Translation,
    /// The task that it is attached to. Without one, it is granted to the job.
    pub(super) task: Option<JobAcl>,
    /// The role that must link to it, or empty.
    pub(super) role: String,
}

/// The policies of one job.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct JobAccess {
    /// Names of the ACL policies that are granted to it.
    pub(super) grants: BTreeSet<String>,
    pub(super) policies: Vec<OwnPolicy>,
    /// Reasons why Vault would reject a task's login.
    pub(super) rejections: Vec<String>,
}

impl Access {
    /// Returns the policies of `job`. Fails if its access in Vault cannot be determined.
    pub(super) fn of_job(&self, job: &Job) -> Result<JobAccess, String> {
        let (mut access, mut logins) = (JobAccess::default(), Vec::new());
        for group in &job.task_groups {
            for task in &group.tasks {
                let Some(block) = Block::of(task) else { continue };
                let login = self.login(job, &group.name, task, &block, &mut access.rejections)?;
                logins.push((group.name.clone(), task.name.clone(), login));
            }
        }
        let all: Vec<&Login> = logins.iter().map(|(.., login)| login).collect();
        if self.can_share(&all) {
            let names = all.iter().flat_map(|login| &login.policies);
            access.grants = names.map(String::as_str).map(acl_name).collect();
            return Ok(access);
        }
        let is_uniform = all.windows(2).all(|two| two[0] == two[1]);
        logins.truncate(if is_uniform { 1 } else { logins.len() });
        for (group, task, login) in logins {
            if login.translation.allows_anything() {
                let (namespace, job_id) = (job.namespace.clone(), job.id.clone());
                let task = (!is_uniform).then_some(JobAcl { namespace, job_id, group, task });
                access.add(job, task, login)?;
            }
        }
        Ok(access)
    }

    fn login(
        &self,
        job: &Job,
        group: &str,
        task: &Task,
        block: &Block,
        rejections: &mut Vec<String>,
    ) -> Result<Login, String> {
        if !block.policies.is_empty() {
            return self.merge(String::new(), block.policies.clone(), &BTreeMap::new());
        }
        let name = if block.role.is_empty() { &self.default_role } else { &block.role };
        let (claims, task) = (Claims::new(job, group, task, block), &task.name);
        let Some(role) = self.roles.get(&name.to_lowercase()) else {
            return Err(format!(
                "task {task:?} uses the role {name:?}, which was not found in Vault"
            ));
        };
        if let Err(reason) = claims.check(role) {
            rejections.push(format!("the role {name:?} rejects task {task:?}: {reason}"));
            return Ok(Login { role: name.clone(), ..Login::default() });
        }
        let values = claims.template_values(role, &self.accessor);
        self.merge(name.clone(), login::policies_of(role), &values)
    }

    fn merge(
        &self,
        role: String,
        names: Vec<String>,
        values: &BTreeMap<String, String>,
    ) -> Result<Login, String> {
        let (mut rules, mut policies) = (Rules::default(), Vec::new());
        for name in names {
            match self.policies.get(&name.to_lowercase()) {
                Some(Some(policy)) if !policy.0.is_empty() => {
                    login::expand(policy, values, &mut rules)
                        .map_err(|reason| format!("policy {name:?}: {reason}"))?;
                    policies.push(name);
                }
                Some(Some(_)) => {}
                None if self.has_all_policies => {}
                Some(None) | None => return Err(format!("the policy {name:?} cannot be read")),
            }
        }
        Ok(Login { role, policies, translation: Translation::new(&rules, &self.stores) })
    }

    /// Returns whether granting the translations of the policies gives each login its access.
    fn can_share(&self, logins: &[&Login]) -> bool {
        let names: BTreeSet<&String> = logins.iter().flat_map(|login| &login.policies).collect();
        let is_combinable = |name: &&String| {
            self.shared.get(*name).is_some_and(|policy| names.len() == 1 || policy.is_additive())
        };
        // A role reaches all of its granted policies, and also a policy of its own name.
        let is_confined = |login: &&Login| {
            let is_alike = |other: &&Login| other.role != login.role || other == login;
            login.role.is_empty()
                || (logins.iter().all(is_alike)
                    && (login.policies.contains(&login.role) || !names.contains(&login.role))
                    && (!login.policies.is_empty() || names.is_empty()))
        };
        names.iter().all(is_combinable) && logins.iter().all(is_confined)
    }
}

impl JobAccess {
    /// Adds a policy under a name that the login's `vault` block refers to.
    fn add(&mut self, job: &Job, task: Option<JobAcl>, login: Login) -> Result<(), String> {
        let Login { role, policies, translation } = login;
        let name_for = |name: &str| job_acl_name(name, &job.namespace, &job.id);
        let (name, role) = match &task {
            Some(JobAcl { group, task, .. }) if !role.is_empty() => {
                (name_for(&format!("{role}\0{group}\0{task}")), role)
            }
            None if !role.is_empty() => (name_for(&role), String::new()),
            Some(_) | None => {
                let mut names = policies.iter().map(String::as_str).map(name_for);
                let free = names.find(|name| self.policies.iter().all(|own| own.name != *name));
                (free.ok_or("its tasks combine the same policies in different ways")?, role)
            }
        };
        self.grants.extend(task.is_none().then(|| name.clone()));
        self.policies.push(OwnPolicy { name, translation, task, role });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use stead_model::TaskGroup;
    use stead_model::vault::Mount;

    use super::*;

    fn access() -> Access {
        let mount = Mount { path: "kv".to_owned(), ..Mount::default() };
        let stores = vec![Store { mount, secrets: Vec::new() }];
        let mut access = Access { stores, has_all_policies: true, ..Access::default() };
        for (name, path, capability) in
            [("a", "kv/a/*", "read"), ("b", "kv/b/*", "read"), ("not-a", "kv/a/x", "deny")]
        {
            let text = format!("path {path:?} {{ capabilities = [{capability:?}] }}");
            let rules = Rules::parse(&text).unwrap();
            access.shared.insert(name.to_owned(), Translation::new(&rules, &access.stores));
            access.policies.insert(name.to_owned(), Some(rules));
        }
        access.policies.insert("hidden".to_owned(), None);
        let bound = json!({ "nomad_task": "t0" });
        let role = json!({ "role_type": "jwt", "token_policies": ["a"], "bound_claims": bound });
        access.roles.insert("first".to_owned(), crate::api::decode(role).unwrap());
        access
    }

    fn of(blocks: &[Value]) -> Result<JobAccess, String> {
        let task = |(at, block): (usize, &Value)| Task {
            name: format!("t{at}"),
            vault: Some(block.clone()),
            ..Task::default()
        };
        let tasks = blocks.iter().enumerate().map(task).collect();
        let task_groups = vec![TaskGroup { tasks, ..TaskGroup::default() }].into();
        access().of_job(&Job { task_groups, ..Job::default() })
    }

    #[test]
    fn additive_policies_are_shared_and_others_merged() {
        let shared =
            of(&[json!({ "Policies": ["a", "b", "absent"] }), json!({ "Policies": ["a"] })]);
        assert_eq!(shared.unwrap().grants, ["vault-a", "vault-b"].map(str::to_owned).into());
        let merged = of(&[json!({ "Policies": ["a", "not-a"] })]).unwrap();
        assert_eq!(merged.grants, [job_acl_name("a", "", "")].into());
        assert!(merged.policies[0].translation.hcl().contains("deny"));
        assert!(of(&[json!({ "Policies": ["a", "hidden"] })]).is_err());
    }

    #[test]
    fn a_role_that_is_bound_to_one_task_is_attached_to_that_task() {
        let block = json!({ "Role": "first" });
        let found = of(&[block.clone(), block]).unwrap();
        assert!(found.grants.is_empty() && found.rejections[0].contains("\"t1\""), "{found:?}");
        let [policy] = &found.policies[..] else { panic!("{found:?}") };
        assert_eq!((policy.task.as_ref().unwrap().task.as_str(), &*policy.role), ("t0", "first"));
    }
}
