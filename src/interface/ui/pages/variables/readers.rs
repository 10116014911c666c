//! Finds the jobs that can read a variable: by its path, or through a policy of theirs.

use std::sync::Arc;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::VariableKey;
use stead_model::acl::rules::VariableCapability;
use stead_model::acl::{Acl, JobAcl, Permission};
use stead_view::Job;

use crate::context::Context;
use crate::error::Result;
use crate::pages::cluster;
use crate::{html, link};

/// Maximum number of workload policies that are read.
const MAX_POLICIES: usize = 32;

/// Returns the tasks of `job` that may read `path` without a policy.
fn by_path(job: &Job, path: &str) -> Vec<JobAcl> {
    let all =
        JobAcl { namespace: job.namespace.clone(), job_id: job.id.clone(), ..JobAcl::default() };
    let mut found = vec![(format!("nomad/jobs/{}", job.id), all.clone())];
    for group in &job.task_groups {
        let prefix = format!("nomad/jobs/{}/{}", job.id, group.name);
        let scope = JobAcl { group: group.name.clone(), ..all.clone() };
        for task in &group.tasks {
            found.push((
                format!("{prefix}/{}", task.name),
                JobAcl { task: task.name.clone(), ..scope.clone() },
            ));
        }
        found.push((prefix, scope));
    }
    found.into_iter().filter(|(own, _)| own == path).map(|(_, scope)| scope).collect()
}

async fn implicit(cx: &Context, namespace: &str, path: &str) -> Result<Vec<JobAcl>> {
    if path == "nomad/jobs" {
        return Ok(vec![JobAcl { namespace: namespace.to_owned(), ..JobAcl::default() }]);
    }
    let Some(rest) = path.strip_prefix("nomad/jobs/") else { return Ok(Vec::new()) };
    let first = rest.split('/').next().unwrap_or_default();
    let call = v1::jobs().given(&[("namespace", namespace), ("prefix", first)]);
    let mut jobs = cx.api.optional(call).await?.unwrap_or_default();
    jobs.retain(|job| {
        job.parent_id.is_empty() && format!("{rest}/").starts_with(&format!("{}/", job.id))
    });
    let mut found = Vec::new();
    for stub in jobs {
        if let Some(job) = cx.api.optional(v1::job(&stub.id).namespace(namespace)).await? {
            found.extend(by_path(&job, path));
        }
    }
    Ok(found)
}

/// Returns the workloads of each policy that allows reading the variable, with the policy's name.
async fn by_policy(cx: &Context, key: &VariableKey) -> Vec<(JobAcl, String)> {
    let mut stubs = cx.api.call(v1::policies()).await.unwrap_or_default();
    stubs.retain(|stub| !stub.job_acl.namespace.is_empty());
    stubs.truncate(MAX_POLICIES);
    let (api, mut found) = (cx.api.unwatched(), Vec::new());
    for stub in stubs {
        let Ok(policy) = api.call(v1::policy(&stub.name).read_as()).await else { continue };
        let acl = Acl::Limited { policies: vec![Arc::new(policy)], own: None };
        if acl.allows(Permission::Variable(key, VariableCapability::Read)) {
            found.push((stub.job_acl, stub.name));
        }
    }
    found
}

fn describe(scope: &JobAcl) -> Markup {
    html! {
        @if scope.job_id.is_empty() { "Every job in the namespace " (cluster::name(&scope.namespace)) } @else {
            a href=(link::job(&scope.namespace, &scope.job_id)) { (cluster::name(&scope.job_id)) }
            @if !scope.group.is_empty() { ", group " (cluster::name(&scope.group)) }
            @if !scope.task.is_empty() { ", task " (cluster::name(&scope.task)) }
        }
    }
}

pub(super) async fn card(cx: &Context, namespace: &str, path: &str) -> Result<Markup> {
    const TITLE: &str = "Jobs that can read it";
    if path.starts_with(stead_model::consul::KV_PREFIX) {
        let text =
            "All jobs, because it is a Consul key. So can the peers of the Consul-compatible API.";
        return Ok(html::card(TITLE, &html! { p.muted { (text) } }));
    }
    if cx.is_open() {
        return Ok(html::card(
            TITLE,
            &html! { p.muted { "All jobs, because ACLs are disabled." } },
        ));
    }
    let implicit = implicit(cx, namespace, path).await?;
    let granted = by_policy(cx, &VariableKey::new(namespace, path)).await;
    let is_secret = path.starts_with(stead_model::vault::SECRET_PREFIX);
    let body = html! {
        @if is_secret {
            p.muted { "It is a Vault secret: jobs read it through the policies that are granted to their " code { "vault" } " blocks." }
        }
        @if implicit.is_empty() && granted.is_empty() && !is_secret {
            p.muted {
                @if cx.acl == Acl::Everything { "No job has access." } @else { "No such job was found, but your role cannot read all policies." }
                " A job reads "
                code { "nomad/jobs/<job>" } " and the paths of its groups and tasks. Any other path needs a "
                a href="/ui/access" { "policy" } " that is attached to the job."
            }
        } @else {
            ul.rows.cluster-list {
                @for scope in &implicit { li { span { (describe(scope)) } span.muted { "By the path" } } }
                @for (scope, policy) in &granted {
                    li { span { (describe(scope)) } span.muted { "By the policy " (cluster::name(policy)) } }
                }
            }
        }
    };
    Ok(html::card(TITLE, &body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_must_name_an_existing_group_or_task() {
        let job = serde_json::json!({ "ID": "j", "TaskGroups": [{ "Name": "g", "Tasks": [{ "Name": "t" }] }] });
        let job: Job = crate::api::decode(job).unwrap();
        let paths =
            ["j", "j/g", "j/g/t", "j/x", "j/g/t/u", "jj"].map(|it| format!("nomad/jobs/{it}"));
        assert_eq!(paths.each_ref().map(|path| by_path(&job, path).len()), [1, 1, 1, 0, 0, 0]);
        assert_eq!(by_path(&job, &paths[2])[0].task, "t");
    }
}
