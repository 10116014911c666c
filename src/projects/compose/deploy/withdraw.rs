//! Removes the containers of some services from a deployed project.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use stead_api_client::v1;

use super::api::{Namespace, failed_to};
use super::groups::{self, list, name};
use super::{Api, Error};

/// Scales the named task groups to zero, which keeps their domains and their claims on volumes.
/// With `deletes`, removes them from the job, which must have another group.
pub async fn withdraw<A: Api>(
    api: &A,
    namespace: &str,
    project: &str,
    names: &BTreeSet<String>,
    deletes: bool,
) -> Result<(), Error> {
    let api = Namespace::new(api, namespace);
    let stored = api.get(v1::job(project).json(), &[404], "read the job").await?;
    let Some(mut job) = stored else { return Ok(()) };
    let mut kept: Vec<Value> = list(&job, "TaskGroups").iter().map(groups::resubmitted).collect();
    kept.retain(|group| !(deletes && names.contains(name(group))));
    for group in kept.iter_mut().filter(|group| names.contains(name(group))) {
        group["Count"] = json!(0);
    }
    job["TaskGroups"] = kept.into();
    groups::drop_absent_dependencies(&mut job);
    let body = json!({ "Job": job, "EnforceIndex": true, "JobModifyIndex": job["JobModifyIndex"] });
    api.send(v1::register_job().body(&body)).await.map(drop).map_err(failed_to("submit the job"))
}
