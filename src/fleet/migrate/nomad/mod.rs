//! Plans the import from Nomad: namespaces, node pools, ACL policies and roles, variables, CSI
//! volumes and jobs.

mod agent_config;
mod job;
mod remainder;
pub(crate) mod volumes;

use serde_json::{Value, json};
use stead_model::acl::ANONYMOUS;
use stead_model::acl::rules::{NamespaceRule, VariableCapability};
use stead_model::glob;
use stead_model::vault::{SECRET_PREFIX, acl_name};
use stead_sys::escape::HclString;

use crate::api::{self, ApiError, Reader, Transport, segment, text};
use crate::check::{self, Checker, Cluster, Preflight};
use crate::plan::{self, Conflicts, Current, Object, Plan, Write};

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
) -> Result<Plan, ApiError> {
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

async fn namespaces_and_pools(servers: Servers<'_>, plan: &mut Plan) -> Result<(), ApiError> {
    let kinds: [(&'static str, &str, &[&str]); 2] = [
        ("namespace", "/v1/namespace", &["Name", "Description", "Meta", "Capabilities"]),
        ("node pool", "/v1/node/pool", &["Name", "Description", "Meta"]),
    ];
    for (kind, route, fields) in kinds {
        let listed = match servers.nomad.list(&format!("{route}s")).await {
            // Nomad has had node pools since 1.6.
            Err(ApiError::Status { status: 404, .. }) => Ok(Vec::new()),
            other => other,
        };
        for source in plan.listed(kind, listed)? {
            let name = text(&source["Name"]);
            if kind == "namespace" || !matches!(name, "all" | "default") {
                let target = format!("{route}/{}", segment(name));
                let object = plan::copy_fields(servers.stead, target, &source, fields).await;
                plan.add(kind, name.to_owned(), api::reached(object)?);
            }
        }
    }
    Ok(())
}

/// Compares an ACL policy with stead's policy of that name.
pub(crate) async fn copy_policy(
    stead: Reader<'_>,
    policy: &Value,
) -> Result<Option<Object>, ApiError> {
    let target = format!("/v1/acl/policy/{}", segment(text(&policy["Name"])));
    plan::copy_fields(stead, target, policy, &["Name", "Description", "Rules", "JobACL"]).await
}

async fn policies(servers: Servers<'_>, plan: &mut Plan) -> Result<(), ApiError> {
    for stub in plan.listed(POLICY, servers.nomad.list("/v1/acl/policies").await)? {
        let name = text(&stub["Name"]);
        if name == ANONYMOUS {
            continue;
        }
        let read = servers.nomad.get(&format!("/v1/acl/policy/{}", segment(name))).await;
        let policy = match api::reached(read)? {
            Ok(policy) if policy.is_object() => policy,
            other => {
                plan.add(POLICY, name.to_owned(), other.map(|_| None));
                continue;
            }
        };
        plan.add(POLICY, name.to_owned(), api::reached(copy_policy(servers.stead, &policy).await)?);
        let Some(namespace) = namespace_reaching_secrets(text(&policy["Rules"])) else { continue };
        if text(&policy["JobACL"]["Namespace"]).is_empty() {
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
fn secrets_fence(policy: &Value, namespace: &str) -> Value {
    let name = text(&policy["Name"]);
    json!({
        "Name": format!("no-{}", acl_name(name)),
        "Description": format!("Excludes Vault's secrets from the wildcards of the policy {name}"),
        "JobACL": policy["JobACL"],
        "Rules": format!(
            "namespace {} {{\n  variables {{\n    path \"{SECRET_PREFIX}*\" {{\n      \
             capabilities = [\"deny\"]\n    }}\n  }}\n}}\n",
            HclString(namespace)
        ),
    })
}

async fn roles(servers: Servers<'_>, plan: &mut Plan) -> Result<(), ApiError> {
    for role in plan.listed("ACL role", servers.nomad.list("/v1/acl/roles").await)? {
        let (name, description) = (text(&role["Name"]), text(&role["Description"]));
        let object =
            plan::copy_role(servers.stead, name, description, plan::linked_policies(&role));
        plan.add("ACL role", name.to_owned(), api::reached(object.await)?);
    }
    Ok(())
}

async fn variables(servers: Servers<'_>, plan: &mut Plan) -> Result<(), ApiError> {
    let stubs = plan.listed("variable", servers.nomad.list("/v1/vars?namespace=*").await)?;
    let objects = api::concurrently(stubs.iter().map(|stub| variable(servers, stub))).await?;
    for (stub, object) in stubs.iter().zip(objects) {
        plan.add("variable", qualified(text(&stub["Namespace"]), text(&stub["Path"])), object);
    }
    Ok(())
}

async fn variable(servers: Servers<'_>, stub: &Value) -> Result<Option<Object>, ApiError> {
    let (namespace, path) = (text(&stub["Namespace"]), text(&stub["Path"]));
    let target = format!("/v1/var/{}?namespace={}", api::path(path), segment(namespace));
    let source = servers.nomad.get(&target).await?;
    // A variable without items is only a lock, and the ledger of another stead describes that one.
    let has_items = source["Items"].as_object().is_some_and(|items| !items.is_empty());
    if !has_items || (namespace == "default" && crate::ledger::is_ledger(path)) {
        return Ok(None);
    }
    let (current, index) = servers.stead.get_indexed(&target).await?;
    let body = json!({ "Items": source["Items"] });
    Ok(Some(Object {
        current: Current::of(&current, current["Items"] == source["Items"]),
        writes: vec![Write::json(format!("{target}&cas={index}"), &body)],
        ..Object::default()
    }))
}

async fn jobs(
    servers: Servers<'_>,
    checker: &mut Checker<'_>,
    plan: &mut Plan,
) -> Result<(), ApiError> {
    let mut stubs = plan.listed(JOB, servers.nomad.list("/v1/jobs?namespace=*").await)?;
    stubs.retain(|stub| text(&stub["ParentID"]).is_empty());
    let results = api::concurrently(stubs.iter().map(|stub| read_job(servers, stub))).await?;
    let (mut idle, mut uses_vault) = (Vec::new(), false);
    for (stub, result) in stubs.iter().zip(results) {
        let name = qualified(text(&stub["Namespace"]), text(&stub["ID"]));
        let (job, object) = match result {
            Ok(Some(found)) => found,
            other => {
                plan.add(JOB, name, other.map(|_| None));
                continue;
            }
        };
        if stub["Stop"] == true || stub["Status"] == "dead" {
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

async fn read_job(servers: Servers<'_>, stub: &Value) -> Result<Option<(Value, Object)>, ApiError> {
    let (id, namespace) = (segment(text(&stub["ID"])), segment(text(&stub["Namespace"])));
    let target = |suffix: &str| format!("/v1/job/{id}{suffix}?namespace={namespace}");
    let stored = servers.nomad.get(&target("")).await?;
    let Some(version) = stored["Version"].as_u64() else { return Ok(None) };
    let submission = submission(servers.nomad, &target("/submission"), version).await?;
    let job = job::as_submitted(stored, text(&submission["Source"]));

    let current = servers.stead.get(&target("")).await?;
    let index = current["JobModifyIndex"].as_u64();
    let is_equal = job::is_same(&job, &current);
    let register = json!({
        "Job": job, "Submission": submission,
        "EnforceIndex": true, "JobModifyIndex": index.unwrap_or_default(),
    });
    let version = current["Version"].as_u64().map_or(0, |version| version.saturating_add(1));
    let tag = if version == 0 { TAG.to_owned() } else { format!("{TAG}-{version}") };
    let tagging = |tag: &str| {
        Write::json(target(&format!("/versions/{tag}/tag")), &json!({ "Latest": true }))
    };
    // An interrupted import has registered the job and has not tagged it.
    if is_equal && version == 1 && current["Stop"] == true && current["VersionTag"].is_null() {
        let (current, writes) = (Some(Current::incomplete()), vec![tagging(TAG)]);
        return Ok(Some((job, Object { current, writes, ..Object::default() })));
    }
    let object = Object {
        current: index.map(|index| Current { index, is_equal }),
        writes: vec![Write::json(target(""), &register), tagging(&tag)],
        protection: (current["Stop"] == false).then_some(
            "it differs and is not stopped in stead; hint: update it with `stead job run`, or stop \
             it and pass -overwrite",
        ),
        ..Object::default()
    };
    Ok(Some((job, object)))
}

/// Returns the newest source of a job, or null. Scaling or stopping a job creates a version that
/// has none.
async fn submission(nomad: Reader<'_>, target: &str, version: u64) -> Result<Value, ApiError> {
    /// Nomad keeps the sources of this many versions.
    const KEPT_VERSIONS: usize = 6;
    for version in (0..=version).rev().take(KEPT_VERSIONS) {
        let found = nomad.get(&format!("{target}&version={version}")).await?;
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
