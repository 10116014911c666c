//! Plans the import from Nomad: namespaces, node pools, ACL policies and roles, variables, CSI
//! volumes and jobs.

mod agent_config;
mod job;
mod remainder;
mod volumes;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::acl::ANONYMOUS;
use stead_model::acl::rules::{NamespaceRule, VariableCapability};
use stead_model::glob;
use stead_model::vault::{SECRET_PREFIX, acl_name};
use stead_sys::escape::HclString;

use crate::api::{self, ApiError, Reader, Result, Transport, text};
use crate::check::{self, Checker, Cluster, Preflight};
use crate::plan::{self, Conflicts, Current, Object, Plan, Write};
use crate::source::nomad::{JobVersion, Policy, Stub, Variable};

/// Name of the ledger of this source.
pub(crate) const SOURCE: &str = "nomad";
/// Kind of a job in the plan and the ledger.
pub(crate) const JOB: &str = "job";
const POLICY: &str = "ACL policy";

/// Tag of an imported job's version, without which the stopped job would be garbage-collected.
const TAG: &str = "imported";

#[derive(Clone, Copy)]
struct Servers<'a> {
    nomad: Reader<'a>,
    stead: Reader<'a>,
}

/// Compares Nomad with stead, and judges Nomad's jobs.
pub async fn plan(
    nomad: Reader<'_>,
    destination: &dyn Transport,
    conflicts: Conflicts,
    preflight: &dyn Preflight,
) -> Result<Plan> {
    let stead = Reader::new(destination);
    let (servers, mut plan) =
        (Servers { nomad, stead }, Plan::new(stead, SOURCE, conflicts).await?);
    let has_acl = remainder::check_token(nomad, &mut plan).await?;
    namespaces_and_pools(servers, &mut plan).await?;
    if has_acl {
        policies(servers, &mut plan).await?;
        roles(servers, &mut plan).await?;
    }
    variables(servers, &mut plan).await?;
    volumes::plan(servers, &mut plan).await?;
    let mut checker = Checker::new(preflight, Cluster::read(destination).await?);
    checker.source_nodes = plan.listed("node", check::read_nodes(nomad).await)?;
    jobs(servers, &mut checker, &mut plan).await?;
    plan.jobs = checker.finish();
    plan.jobs.agent_config += &agent_config::remarks(nomad).await?;
    remainder::describe(nomad, stead, &mut plan).await?;
    Ok(plan)
}

/// Returns the name of a job or variable in the report and the ledger.
pub(crate) fn qualified(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

async fn namespaces_and_pools(servers: Servers<'_>, plan: &mut Plan) -> Result<()> {
    let fields = ["Name", "Description", "Meta", "Capabilities"];
    for (kind, list) in
        [("namespace", v1::namespaces().json()), ("node pool", v1::node_pools().json())]
    {
        let listed = match servers.nomad.list::<Value>(list.read_as()).await {
            // Nomad has had node pools since 1.6.
            Err(ApiError::Status { status: 404, .. }) => Ok(Vec::new()),
            other => other,
        };
        for source in plan.listed(kind, listed)? {
            let name = text(&source["Name"]);
            let (route, fields) = match (kind, name) {
                ("namespace", _) => (v1::namespace(name).json(), &fields[..]),
                (_, "all" | "default") => continue,
                _ => (v1::node_pool(name).json(), &fields[..3]),
            };
            let object = plan::copy_fields(servers.stead, route, &source, fields).await;
            plan.add(kind, name.to_owned(), api::reached(object)?);
        }
    }
    Ok(())
}

/// Compares an ACL policy with stead's policy of that name.
pub(crate) async fn copy_policy(stead: Reader<'_>, policy: &Value) -> Result<Option<Object>> {
    let route = v1::policy(text(&policy["Name"])).json();
    plan::copy_fields(stead, route, policy, &["Name", "Description", "Rules", "JobACL"]).await
}

async fn policies(servers: Servers<'_>, plan: &mut Plan) -> Result<()> {
    for stub in plan.listed(POLICY, servers.nomad.stubs(v1::policies()).await)? {
        let name = stub.name.as_str();
        if name == ANONYMOUS {
            continue;
        }
        let policy = match api::reached(servers.nomad.get(v1::policy(name).json()).await)? {
            Ok(policy) if policy.is_object() => policy,
            other => {
                plan.add(POLICY, name.to_owned(), other.map(|_| None));
                continue;
            }
        };
        plan.add(POLICY, name.to_owned(), api::reached(copy_policy(servers.stead, &policy).await)?);
        let policy: Policy = api::decode(policy)?;
        let Some(namespace) = namespace_reaching_secrets(&policy.rules) else { continue };
        if policy.job_acl.as_ref().is_none_or(|it| it.namespace.is_empty()) {
            plan.notes.push(format!(
                "ACL policy {name:?} also covers Vault's secrets, which are the variables below \
                 `{SECRET_PREFIX}`; add a `deny` rule for `{SECRET_PREFIX}*` if its tokens must not \
                 read them"
            ));
            continue;
        }
        let fence = secrets_fence(&policy, &namespace);
        let object = api::reached(copy_policy(servers.stead, &fence).await)?;
        plan.add(POLICY, text(&fence["Name"]).to_owned(), object);
    }
    Ok(())
}

/// Returns the label of a `namespace` block whose wildcards give access to Vault's secrets.
fn namespace_reaching_secrets(rules: &str) -> Option<String> {
    let rules = stead_api::acl::rules(&stead_jobspec::parse_policy(rules).ok()?).ok()?;
    let reaches = |rule: &NamespaceRule| {
        let mut paths = rule.variables.iter().flat_map(|variables| &variables.paths);
        glob::matches(&rule.name, "default")
            && paths.any(|path| {
                let start = path.path_spec.split_once('*').map(|(start, _)| start);
                start.is_some_and(|start| SECRET_PREFIX.starts_with(start))
                    && !path.capabilities.contains(&VariableCapability::Deny)
            })
    };
    let found = rules.namespaces.into_iter().filter(reaches);
    found.map(|rule| rule.name).max_by_key(String::len)
}

/// Returns a policy that keeps the jobs of `policy` from reading Vault's secrets as variables.
fn secrets_fence(Policy { name, job_acl, .. }: &Policy, namespace: &str) -> Value {
    json!({
        "Name": format!("no-{}", acl_name(name)),
        "Description": format!("Excludes Vault's secrets from the wildcards of the policy {name}"),
        "JobACL": job_acl,
        "Rules": format!(
            "namespace {} {{\n  variables {{\n    path \"{SECRET_PREFIX}*\" {{\n      \
             capabilities = [\"deny\"]\n    }}\n  }}\n}}\n",
            HclString(namespace)
        ),
    })
}

async fn roles(servers: Servers<'_>, plan: &mut Plan) -> Result<()> {
    for role in plan.listed("ACL role", servers.nomad.list(v1::roles()).await)? {
        let policies = plan::linked_policies(&role);
        let object = plan::copy_role(servers.stead, &role.name, &role.description, policies);
        plan.add("ACL role", role.name.clone(), api::reached(object.await)?);
    }
    Ok(())
}

async fn variables(servers: Servers<'_>, plan: &mut Plan) -> Result<()> {
    let stubs =
        plan.listed("variable", servers.nomad.stubs(v1::variables().namespace("*")).await)?;
    let objects = api::concurrently(stubs.iter().map(|stub| variable(servers, stub))).await?;
    for (stub, object) in stubs.iter().zip(objects) {
        plan.add("variable", qualified(&stub.namespace, &stub.path), object);
    }
    Ok(())
}

async fn variable(servers: Servers<'_>, stub: &Stub) -> Result<Option<Object>> {
    let route = api::below(v1::variable(""), &stub.path).namespace(&stub.namespace);
    let Variable { items } = servers.nomad.get(route.clone().read_as()).await?;
    // A variable without items is only a lock, and the ledger of another stead describes that one.
    if items.0.is_empty() || (stub.namespace == "default" && crate::ledger::is_ledger(&stub.path)) {
        return Ok(None);
    }
    let (current, index) = servers.stead.get_indexed(&route.target()).await?;
    let current = api::decode::<Option<Variable>>(current)?;
    let write = route.with("cas", &index.to_string()).body(&json!({ "Items": items }));
    Ok(Some(Object::new(current.map(|it| Current { index, is_equal: it.items == items }), &write)))
}

async fn jobs(servers: Servers<'_>, checker: &mut Checker<'_>, plan: &mut Plan) -> Result<()> {
    let stubs = plan.listed(JOB, servers.nomad.jobs().await)?;
    let results = api::concurrently(stubs.iter().map(|stub| read_job(servers, stub))).await?;
    let (mut idle, mut uses_vault) = (Vec::new(), false);
    for (stub, result) in stubs.iter().zip(results) {
        let name = qualified(&stub.namespace, &stub.id);
        let (job, object) = match result {
            Ok(Some(found)) => found,
            other => {
                plan.add(JOB, name, other.map(|_| None));
                continue;
            }
        };
        if stub.stop || stub.status == "dead" {
            idle.push(name.clone());
        }
        uses_vault |= job::uses_vault(&job);
        match &checker.add_job(&job).await?[..] {
            [] => plan.add(JOB, name, Ok(Some(object))),
            errors => plan.fail(JOB, name, format!("stead refuses it: {}", errors.join("; "))),
        }
    }
    if uses_vault {
        plan.notes.push(
            "jobs with a `vault` block get their grants from `stead import vault`; run it after \
             this import, even if it has run before"
                .to_owned(),
        );
    }
    if !idle.is_empty() {
        plan.notes.push(format!(
            "these jobs are stopped or have completed in Nomad, so start them only to run them \
             again: {}",
            idle.join(", ")
        ));
    }
    Ok(())
}

async fn read_job(servers: Servers<'_>, stub: &Stub) -> Result<Option<(Value, Object)>> {
    let Stub { id, namespace, .. } = stub;
    let stored = servers.nomad.get(v1::job(id).namespace(namespace).json()).await?;
    let Some(version) = api::decode::<JobVersion>(stored.clone())?.version else { return Ok(None) };
    let submission = submission(servers.nomad, stub, version).await?;
    let job = job::as_submitted(stored, text(&submission["Source"]));

    let current = servers.stead.get(v1::job(id).namespace(namespace).json()).await?;
    let is_equal = job::is_same(&job, &current);
    let JobVersion { version, job_modify_index: index, stop, version_tag } = api::decode(current)?;
    let register = json!({
        "Job": job, "Submission": submission,
        "EnforceIndex": true, "JobModifyIndex": index.unwrap_or_default(),
    });
    let register = v1::update_job(id).namespace(namespace).body(&register);
    let version = version.map_or(0, |version| version.saturating_add(1));
    let tag = if version == 0 { TAG.to_owned() } else { format!("{TAG}-{version}") };
    let tagging =
        |tag| v1::tag_version(id, tag).namespace(namespace).body(&json!({ "Latest": true }));
    // An interrupted import has registered the job and has not tagged it.
    if is_equal && version == 1 && stop == Some(true) && version_tag.is_none() {
        return Ok(Some((job, Object::new(Some(Current::incomplete()), &tagging(TAG)))));
    }
    let object = Object {
        current: index.map(|index| Current { index, is_equal }),
        writes: vec![Write::of(&register), Write::of(&tagging(&tag))],
        protection: (stop == Some(false)).then_some(
            "it differs and is not stopped in stead; hint: update it with `stead job run`, or stop \
             it and pass -overwrite",
        ),
        ..Object::default()
    };
    Ok(Some((job, object)))
}

/// Returns the newest source of a job, or null. Scaling or stopping a job creates a version that
/// has none.
async fn submission(nomad: Reader<'_>, job: &Stub, version: u64) -> Result<Value> {
    /// Nomad keeps the sources of this many versions.
    const KEPT_VERSIONS: usize = 6;
    for version in (0..=version).rev().take(KEPT_VERSIONS) {
        let call = v1::job_submission(&job.id).namespace(&job.namespace).json();
        let found = nomad.get(call.with("version", &version.to_string())).await?;
        if !text(&found["Source"]).is_empty() {
            let fields = ["Source", "Format", "VariableFlags", "Variables"].into_iter();
            let fields = fields.filter(|field| !found[*field].is_null());
            return Ok(fields.map(|field| (field, found[field].clone())).collect());
        }
    }
    Ok(Value::Null)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wildcards_above_the_secrets_reach_them() {
        let reaching = |namespace: &str, path: &str, capability: &str| {
            namespace_reaching_secrets(&format!(
                "namespace {namespace:?} {{ variables {{ path {path:?} {{ capabilities = \
                 [{capability:?}] }} }} }}"
            ))
        };
        assert_eq!(reaching("*", "*", "read").as_deref(), Some("*"));
        assert_eq!(reaching("default", "nomad/*", "list").as_deref(), Some("default"));
        assert_eq!(reaching("default", "nomad/jobs/*", "read"), None);
        assert_eq!(reaching("media", "*", "read"), None);
        assert_eq!(reaching("default", "*", "deny"), None);
    }
}
