//! Removes the containers of some services from a deployed project.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::api::{Namespace, failed_to};
use super::groups::{self, list, name};
use super::{Api, Error, Method};

/// Scales the named task groups to zero, which keeps their domains and their claims on volumes.
/// With `deletes`, removes them from the job, which must have another group.
pub async fn withdraw<A: Api>(
    api: &A,
    namespace: &str,
    project: &str,
    names: &BTreeSet<String>,
    deletes: bool,
) -> Result<(), Error> {
    let (api, path) = (Namespace { api, name: namespace }, format!("/v1/job/{project}"));
    let stored = api.get::<Value>(&path, &[], &[404]).await.map_err(failed_to("read the job"))?;
    let Some(mut job) = stored else { return Ok(()) };
    let mut kept: Vec<Value> = list(&job, "TaskGroups").iter().map(groups::resubmitted).collect();
    kept.retain(|group| !(deletes && names.contains(name(group))));
    for group in kept.iter_mut().filter(|group| names.contains(name(group))) {
        group["Count"] = json!(0);
    }
    job["TaskGroups"] = kept.into();
    groups::drop_absent_dependencies(&mut job);
    let body = json!({ "Job": job, "EnforceIndex": true, "JobModifyIndex": job["JobModifyIndex"] });
    api.call(Method::Put, "/v1/jobs", &[], &body)
        .await
        .map(drop)
        .map_err(failed_to("submit the job"))
}
