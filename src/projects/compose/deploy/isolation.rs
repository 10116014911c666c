//! Keeps an existing project's access until its Compose file enables isolation.
//!
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;

use serde_json::{Value, json};
use stead_model::endpoint::ENDPOINT_META;
use stead_model::isolation::{ISOLATION_META, constraint};
use stead_model::{Constraint, Job, docker_socket, grant};

use super::{Choices, Error, Request};
use crate::Project;
use crate::convert::isolation::{KEY, choice};
use crate::project::Extension;

/// Returns the project to convert. `stored` is its job.
pub(super) fn resolve<'a>(
    project: &'a Project,
    stored: Option<&Job>,
    request: &Request,
    choices: &Choices,
) -> Result<Cow<'a, Project>, Error> {
    let mut project = Cow::Borrowed(project);
    let Some(stored) = stored else { return Ok(project) };
    let before = stored.meta.get(ISOLATION_META).map(|value| value != "false");
    if before.is_none() && !project.extensions.contains_key(KEY) {
        project.to_mut().extensions.insert(KEY.to_owned(), Extension::default());
    }
    if choice(&project) != before {
        choices.require_all(request, Some(stored), KEY)?;
    }
    Ok(project)
}

/// Keeps the job off nodes that would ignore its isolation or its addresses. A server of 0.2.0 does
/// not.
pub(super) fn constrain(job: &mut Value, project: &Project) {
    let has_addresses = |group: &Value| group["Meta"][ENDPOINT_META].is_string();
    let needs_addresses = job["TaskGroups"].as_array().into_iter().flatten().any(has_addresses);
    let mut added =
        Vec::from_iter((choice(project) == Some(true) || needs_addresses).then(constraint));
    // A node of 0.3.0 mounts the host's Docker socket whenever there is one.
    if super::decode_job(job)
        .is_ok_and(|it| super::groups::tasks(&it).any(docker_socket::is_read_only))
    {
        let left = format!("${{attr.{}}}", grant::NODE_ATTRIBUTE);
        added.push(Constraint { left, right: String::new(), operator: "is_set".to_owned() });
    }
    if !added.is_empty() {
        let mut all = job["Constraints"].as_array().cloned().unwrap_or_default();
        all.extend(added.iter().map(|it| json!(it)));
        job["Constraints"] = all.into();
    }
}
