//! Plans the import from Vault: KV secrets, policies, the roles of Nomad's auth method, and the
//! grants of the jobs that were imported from Nomad.

mod grants;
mod login;
mod rules;
pub(crate) mod secrets;
mod translate;

use std::collections::BTreeSet;

use serde_json::json;
use stead_api_client::v1;
use stead_model::Job;
use stead_model::vault::{Block, Grant, StoreConfig, acl_name};

use self::grants::{Access, JobAccess};
use self::rules::Rules;
use self::translate::Translation;
use crate::api::{self, Reader, Result};
use crate::ledger::Ledger;
use crate::nomad::{self, copy_policy, qualified};
use crate::plan::{self, Conflicts, Current, Object, Plan};
use crate::source::nomad::{Policy, Stub};
use crate::source::vault::{self as source, Mounts};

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

/// The access that Vault gives to the imported jobs, and stead's existing policies.
#[derive(Clone, Copy)]
struct Import<'a> {
    stead: Reader<'a>,
    access: &'a Access,
    jobs: &'a [(Job, JobAccess)],
    existing: &'a [Policy],
}

/// Compares Vault with stead.
pub async fn plan(vault: Reader<'_>, stead: Reader<'_>, options: Options<'_>) -> Result<Plan> {
    let mut plan = Plan::new(stead, "vault", options.conflicts).await?;
    // Unlike `sys/mounts`, this route serves every token, with the mounts that it can use.
    let mounts = vault.get(source::usable_mounts()).await?.data;
    let all = plan.listed("mount", vault.get(source::engines()).await)?.data;
    let stores = secrets::plan(vault, stead, all.unwrap_or(mounts.secret), &mut plan).await?;
    let existing = match api::reached(stead.list::<Policy>(v1::policies().read_as()).await)? {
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
    read_roles(vault, &mounts.auth, path, &mut access, &mut plan).await?;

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
    let import = Import { stead, access: &access, jobs: &jobs, existing: &existing };
    add_policies(import, &mut plan).await?;
    add_roles(import, &mut plan).await?;
    add_grants(import, &mut plan).await?;
    Ok(plan)
}

async fn read_policies(vault: Reader<'_>, access: &mut Access, plan: &mut Plan) -> Result<()> {
    let names = source::list(vault, "sys/policies/acl").await;
    access.has_all_policies = names.is_ok();
    for name in plan.listed(POLICY, names)? {
        if name == "root" {
            access.policies.insert(name, None);
            continue;
        }
        let parsed = api::reached(vault.get(source::policy(&name)).await)?
            .map_err(|error| error.to_string())
            .and_then(|found| Rules::parse(&found.data.policy));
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
    methods: &Mounts,
    path: &str,
    access: &mut Access,
    plan: &mut Plan,
) -> Result<()> {
    let Some(method) = methods.get(&format!("{path}/")) else {
        plan.notes.push(format!(
            "no auth method was found at {path:?}, so no roles are copied; if Nomad's tasks log in \
             at another path, pass it in -auth-path"
        ));
        return Ok(());
    };
    access.accessor.clone_from(&method.accessor);
    let config = plan.listed(ROLE, vault.get(source::auth_config(path)).await)?;
    access.default_role = config.data.default_role;
    for name in plan.listed(ROLE, source::list(vault, &format!("auth/{path}/role")).await)? {
        match api::reached(vault.get(source::role(path, &name)).await)? {
            Ok(role) => drop(access.roles.insert(name, role.data)),
            Err(error) => plan.fail(ROLE, acl_name(&name), error.to_string()),
        }
    }
    Ok(())
}

/// Returns stead's jobs that have a `vault` block, each as it was imported. A later version may
/// name other roles and policies, and submitting a job must never grant anything.
async fn read_jobs(stead: Reader<'_>, options: Options<'_>, plan: &mut Plan) -> Result<Vec<Job>> {
    let (ledger, mut jobs) = (Ledger::load(stead, nomad::SOURCE).await?, Vec::new());
    let uses_vault = |job: &Job| {
        job.task_groups.iter().flat_map(|group| &group.tasks).any(|task| Block::of(task).is_some())
    };
    for Stub { namespace, id, .. } in &stead.jobs().await? {
        let history = stead.get(v1::job_versions(id).namespace(namespace)).await?;
        let (versions, name) = (history.versions.iter(), qualified(namespace, id));
        let versions: Vec<Job> =
            versions.filter_map(|job| stead_sys::json::from_ref::<Job>(job).ok()).collect();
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
    Import { stead, access, jobs, .. }: Import<'_>,
    plan: &mut Plan,
) -> Result<()> {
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

async fn add_roles(import: Import<'_>, plan: &mut Plan) -> Result<()> {
    let Import { stead, access, jobs, existing } = import;
    let attached = existing.iter().filter(|policy| policy.job_acl.is_some());
    let attached: BTreeSet<&str> = attached.map(|policy| policy.name.as_str()).collect();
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
        let mut links = plan::linked_policies(&stead.get(v1::role_by_name(&acl_name(name))).await?);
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
        let current = stead.get(v1::vault_config()).await?;
        let config = StoreConfig { default_role: access.default_role.clone() };
        let current =
            (!current.default_role.is_empty()).then(|| Current::without_index(current == config));
        let object = Object::new(current, &v1::set_vault_config().body(&config));
        plan.add("default role", config.default_role, Ok(Some(object)));
    }
    Ok(())
}

async fn add_grants(
    Import { stead, jobs, existing, .. }: Import<'_>,
    plan: &mut Plan,
) -> Result<()> {
    let all: Vec<Grant> = stead.get(v1::vault_grants().read_as()).await?;
    for (job, found) in jobs {
        let grants = v1::vault_grants().namespace(&job.namespace).with("job", &job.id);
        let name = |policy: &str| format!("{policy} to {}", qualified(&job.namespace, &job.id));
        let grant = |policy: &str| grants.clone().with("policy", policy);
        let is_own = |grant: &&Grant| grant.namespace == job.namespace && grant.job_id == job.id;
        let granted: BTreeSet<&str> =
            all.iter().filter(is_own).map(|grant| grant.policy.as_str()).collect();
        for policy in &found.grants {
            let current = granted.contains(policy.as_str()).then(|| Current::without_index(true));
            if current.is_none() && !plan.copies(POLICY, policy) {
                plan.fail(GRANT, name(policy), "the policy differs from Vault's".to_owned());
                continue;
            }
            // Without the policy, the route would grant the policies of a role with its name.
            let prerequisite = Some(v1::policy(policy).path);
            let object = Object { prerequisite, ..Object::new(current, &grant(policy)) };
            plan.add(GRANT, name(policy), Ok(Some(object)));
        }
        for policy in granted.into_iter().filter(|policy| !found.grants.contains(*policy)) {
            plan.revoke(GRANT, name(policy), grant(policy).target());
        }
        for policy in existing {
            let Policy { name, job_acl: Some(task), .. } = policy else { continue };
            let is_wanted = found.policies.iter().any(|own| own.name == *name);
            if task.namespace == job.namespace && task.job_id == job.id && !is_wanted {
                plan.revoke(POLICY, name.clone(), v1::delete_policy(name).path);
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
