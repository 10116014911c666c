//! Plans the import from Vault: KV secrets, policies, the roles of Nomad's auth method, and the
//! grants of the jobs that were imported from Nomad.

mod grants;
mod login;
mod rules;
pub(crate) mod secrets;
mod translate;

use std::collections::BTreeSet;

use serde::Deserialize as _;
use serde_json::{Value, json};
use stead_model::Job;
use stead_model::acl::JobAcl;
use stead_model::vault::{Block, Grant, StoreConfig, acl_name};

use self::grants::{Access, JobAccess};
use self::rules::Rules;
use self::translate::Translation;
use crate::api::{self, ApiError, Reader, items, segment, text};
use crate::ledger::Ledger;
use crate::nomad::{self, copy_policy, qualified};
use crate::plan::{self, Conflicts, Current, Object, Plan, Write};

const POLICY: &str = "ACL policy";
const ROLE: &str = "ACL role";
const GRANT: &str = "grant";

/// Options of the import from Vault.
#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    /// Treatment of objects that were changed in stead.
    pub conflicts: Conflicts,
    /// Path of the JWT auth method that Nomad's tasks log in to.
    pub auth_path: &'a str,
    /// Whether jobs that were submitted to stead get grants too.
    pub grants_all_jobs: bool,
}

/// Compares Vault with stead.
pub async fn plan(
    vault: Reader<'_>,
    stead: Reader<'_>,
    options: Options<'_>,
) -> Result<Plan, ApiError> {
    let mut plan = Plan::new(stead, "vault", options.conflicts).await?;
    // Unlike `sys/mounts`, this route serves every token, with the mounts that it can use.
    let mounts = vault.get("/v1/sys/internal/ui/mounts").await?;
    let all = plan.listed("mount", vault.get("/v1/sys/mounts").await)?;
    let engines = if all["data"].is_object() { &all["data"] } else { &mounts["data"]["secret"] };
    let stores = secrets::plan(vault, stead, engines, &mut plan).await?;
    let existing = match api::reached(stead.list("/v1/acl/policies").await)? {
        Err(error) if error.is_acl_disabled() => {
            let note = "stead has ACLs disabled, so policies and grants are not copied, and every \
                        job with a `vault` block can read every secret";
            plan.notes.push(note.to_owned());
            return Ok(plan);
        }
        other => other?,
    };
    let mut access = Access { stores, ..Access::default() };
    read_policies(vault, &mut access, &mut plan).await?;
    let path = options.auth_path.trim_matches('/');
    read_roles(vault, &mounts["data"]["auth"], path, &mut access, &mut plan).await?;

    // A translation lacks the rules about the mounts and secrets that were not seen.
    plan.protection = plan.has_gaps().then_some(
        "it differs, but the token cannot list everything; hint: repeat the import with a root token",
    );

    let mut jobs = Vec::new();
    for job in read_jobs(stead, options, &mut plan).await? {
        match access.of_job(&job) {
            Ok(found) => jobs.push((job, found)),
            Err(reason) => {
                let hint = "hint: grant its access with `stead vault allow`";
                plan.fail(GRANT, qualified(&job.namespace, &job.id), format!("{reason}; {hint}"));
            }
        }
    }
    add_policies(stead, &access, &jobs, &mut plan).await?;
    add_roles(stead, &access, &jobs, &existing, &mut plan).await?;
    add_grants(stead, &jobs, &existing, &mut plan).await?;
    Ok(plan)
}

async fn read_policies(
    vault: Reader<'_>,
    access: &mut Access,
    plan: &mut Plan,
) -> Result<(), ApiError> {
    let names = secrets::list(vault, "sys/policies/acl").await;
    access.has_all_policies = names.is_ok();
    for name in plan.listed(POLICY, names)? {
        if name == "root" {
            access.policies.insert(name, None);
            continue;
        }
        let read = vault.get(&format!("/v1/sys/policies/acl/{}", segment(&name))).await;
        let parsed = api::reached(read)?
            .map_err(|error| error.to_string())
            .and_then(|found| Rules::parse(text(&found["data"]["policy"])));
        let mut rules = parsed.map_err(|reason| plan.fail(POLICY, acl_name(&name), reason)).ok();
        if let Some(rules) = &mut rules {
            let stores = &access.stores;
            rules.0.retain(|pattern, _| stores.iter().any(|store| store.is_touched_by(pattern)));
            let translation = (!rules.is_templated()).then(|| Translation::new(rules, stores));
            let translation = translation.filter(|translation| !translation.is_empty());
            access.shared.extend(translation.map(|translation| (name.clone(), translation)));
        }
        access.policies.insert(name, rules);
    }
    Ok(())
}

async fn read_roles(
    vault: Reader<'_>,
    methods: &Value,
    path: &str,
    access: &mut Access,
    plan: &mut Plan,
) -> Result<(), ApiError> {
    let Some(method) = methods.get(format!("{path}/")) else {
        plan.notes.push(format!(
            "no auth method was found at {path:?}, so no roles are copied; if Nomad's tasks log in \
             at another path, pass it in -auth-path"
        ));
        return Ok(());
    };
    text(&method["accessor"]).clone_into(&mut access.accessor);
    let config = vault.get(&format!("/v1/auth/{}/config", api::path(path))).await;
    text(&plan.listed(ROLE, config)?["data"]["default_role"]).clone_into(&mut access.default_role);
    let folder = format!("auth/{path}/role");
    for name in plan.listed(ROLE, secrets::list(vault, &folder).await)? {
        let read = vault.get(&format!("/v1/{}/{}", api::path(&folder), segment(&name))).await;
        match api::reached(read)? {
            Ok(role) => drop(access.roles.insert(name, role["data"].clone())),
            Err(error) => plan.fail(ROLE, acl_name(&name), error.to_string()),
        }
    }
    Ok(())
}

/// Returns stead's jobs that have a `vault` block, each as it was imported. A later version may
/// name other roles and policies, and submitting a job must never grant anything.
async fn read_jobs(
    stead: Reader<'_>,
    options: Options<'_>,
    plan: &mut Plan,
) -> Result<Vec<Job>, ApiError> {
    let (ledger, mut jobs) = (Ledger::load(stead, nomad::SOURCE).await?, Vec::new());
    let uses_vault = |job: &Job| {
        job.task_groups.iter().flat_map(|group| &group.tasks).any(|task| Block::of(task).is_some())
    };
    let mut stubs = stead.list("/v1/jobs?namespace=*").await?;
    stubs.retain(|stub| text(&stub["ParentID"]).is_empty());
    for stub in &stubs {
        let (namespace, id) = (text(&stub["Namespace"]), text(&stub["ID"]));
        let target = format!("/v1/job/{}/versions?namespace={}", segment(id), segment(namespace));
        let (history, name) = (stead.get(&target).await?, qualified(namespace, id));
        let versions = items(&history["Versions"]).iter();
        let versions: Vec<Job> = versions.filter_map(|job| Job::deserialize(job).ok()).collect();
        let last =
            if options.grants_all_jobs { Some(u64::MAX) } else { ledger.get(nomad::JOB, &name) };
        match versions.iter().find(|job| Some(job.job_modify_index) <= last) {
            Some(job) => jobs.extend(uses_vault(job).then(|| job.clone())),
            None if versions.first().is_some_and(uses_vault) => plan.notes.push(format!(
                "job {name:?} was not imported from Nomad, so it gets no grants; pass -all-jobs to \
                 give it what Vault would"
            )),
            None => {}
        }
    }
    if jobs.is_empty() {
        let note = "stead has no imported job with a `vault` block; repeat this import after `stead \
                    import nomad` to grant the jobs their secrets";
        plan.notes.push(note.to_owned());
    }
    Ok(jobs)
}

async fn add_policies(
    stead: Reader<'_>,
    access: &Access,
    jobs: &[(Job, JobAccess)],
    plan: &mut Plan,
) -> Result<(), ApiError> {
    let mut policies = Vec::new();
    for (name, translation) in &access.shared {
        policies.push((acl_name(name), format!("Vault's policy {name}"), translation, None));
    }
    for (job, found) in jobs {
        let job = qualified(&job.namespace, &job.id);
        plan.notes.extend(found.rejections.iter().map(|reason| format!("job {job:?}: {reason}")));
        for own in &found.policies {
            let description = format!("Vault's policies for the job {job}");
            policies.push((own.name.clone(), description, &own.translation, own.task.as_ref()));
        }
    }
    for (name, mut description, translation, task) in policies {
        description.truncate(description.floor_char_boundary(256));
        let policy = json!({
            "Name": name, "Description": description, "Rules": translation.hcl(), "JobACL": task,
        });
        if translation.is_partial {
            plan.notes.push(format!(
                "ACL policy {name:?} lists the existing secrets that a `+` matched in Vault; add \
                 later ones to it with `stead acl policy apply`"
            ));
        }
        plan.add(POLICY, name, api::reached(copy_policy(stead, &policy).await)?);
    }
    Ok(())
}

async fn add_roles(
    stead: Reader<'_>,
    access: &Access,
    jobs: &[(Job, JobAccess)],
    existing: &[Value],
    plan: &mut Plan,
) -> Result<(), ApiError> {
    let attached = existing.iter().filter(|policy| policy["JobACL"].is_object());
    let attached: BTreeSet<&str> = attached.map(|policy| text(&policy["Name"])).collect();
    for (name, role) in &access.roles {
        let mut policies = login::policies_of(role);
        // A role that lacked one of its policies could lack a `deny`.
        let is_known = |policy: &String| {
            access.policies.get(policy).map_or(access.has_all_policies, Option::is_some)
        };
        if !policies.iter().all(is_known) {
            plan.fail(ROLE, acl_name(name), "one of its policies cannot be read".to_owned());
            continue;
        }
        policies.retain(|policy| access.shared.contains_key(policy));
        let current = stead.get(&format!("/v1/acl/role/name/{}", acl_name(name))).await?;
        let mut links = plan::linked_policies(&current);
        links.retain(|link| attached.contains(link.as_str()));
        links.extend(policies.iter().map(String::as_str).map(acl_name));
        let own = jobs.iter().flat_map(|(_, found)| &found.policies);
        links.extend(own.filter(|own| own.role == *name).map(|own| own.name.clone()));
        if !links.is_empty() {
            let name = acl_name(name);
            let object = plan::copy_role(stead, &name, "A role of Vault", links).await;
            plan.add(ROLE, name, api::reached(object)?);
        }
    }
    if !access.default_role.is_empty() {
        let current = stead.get("/v1/vault/config").await?;
        let current = Some(text(&current["DefaultRole"])).filter(|role| !role.is_empty());
        let config = StoreConfig { default_role: access.default_role.clone() };
        let object = Object {
            current: current.map(|role| Current::without_index(role == config.default_role)),
            writes: vec![Write::json("/v1/vault/config".to_owned(), &json!(config))],
            ..Object::default()
        };
        plan.add("default role", config.default_role, Ok(Some(object)));
    }
    Ok(())
}

async fn add_grants(
    stead: Reader<'_>,
    jobs: &[(Job, JobAccess)],
    policies: &[Value],
    plan: &mut Plan,
) -> Result<(), ApiError> {
    let existing = Vec::<Grant>::deserialize(&stead.get("/v1/vault/grants").await?);
    let existing = existing.unwrap_or_default();
    for (job, found) in jobs {
        let (namespace, id) = (segment(&job.namespace), segment(&job.id));
        let name = |policy: &str| format!("{policy} to {}", qualified(&job.namespace, &job.id));
        let target = |policy: &str| {
            format!("/v1/vault/grants?namespace={namespace}&job={id}&policy={}", segment(policy))
        };
        let is_own = |grant: &&Grant| grant.namespace == job.namespace && grant.job_id == job.id;
        let granted: BTreeSet<&str> =
            existing.iter().filter(is_own).map(|grant| grant.policy.as_str()).collect();
        for policy in &found.grants {
            let current = granted.contains(policy.as_str()).then(|| Current::without_index(true));
            if current.is_none() && !plan.copies(POLICY, policy) {
                plan.fail(GRANT, name(policy), "the policy differs from Vault's".to_owned());
                continue;
            }
            let writes = vec![Write { target: target(policy), body: Vec::new() }];
            // Without the policy, the route would grant the policies of a role with its name.
            let prerequisite = Some(format!("/v1/acl/policy/{policy}"));
            let object = Object { current, writes, prerequisite, ..Object::default() };
            plan.add(GRANT, name(policy), Ok(Some(object)));
        }
        for policy in granted.into_iter().filter(|policy| !found.grants.contains(*policy)) {
            plan.revoke(GRANT, name(policy), target(policy));
        }
        for policy in policies {
            let task = JobAcl::deserialize(&policy["JobACL"]).unwrap_or_default();
            let name = text(&policy["Name"]);
            let is_wanted = found.policies.iter().any(|own| own.name == name);
            if task.namespace == job.namespace && task.job_id == job.id && !is_wanted {
                plan.revoke(POLICY, name.to_owned(), format!("/v1/acl/policy/{}", segment(name)));
            }
        }
    }
    Ok(())
}

/// Entry point of the fuzz target.
#[doc(hidden)]
pub mod fuzz {
    use std::collections::BTreeMap;

    use stead_model::vault::Mount;

    use super::translate::Store;
    use super::{Rules, Translation, login};

    /// Translates `text` as a policy of Vault, and checks that stead can parse the result.
    pub fn policy(text: &str) {
        let (Ok(policy), mut rules) = (Rules::parse(text), Rules::default()) else { return };
        drop(login::expand(&policy, &BTreeMap::new(), &mut rules));
        let mount = Mount { path: "kv".to_owned(), version: 2, ..Mount::default() };
        let stores = [Store { mount, secrets: vec!["a/b".to_owned()] }];
        assert!(stead_jobspec::parse_policy(&Translation::new(&rules, &stores).hcl()).is_ok());
    }
}
