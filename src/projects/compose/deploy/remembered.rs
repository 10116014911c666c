//! The choices of the last `up`, which the project's job stores.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use stead_model::project::{DESCRIPTION, PROJECT_META};

use super::api::{Namespace, failed_to, unexpected};
use super::{Api, Error};
use crate::convert::Options;

/// Reads the node, domains, public ports and directory of a project. Returns `None` without a job.
pub async fn remembered<A: Api>(
    api: &A,
    namespace: &str,
    project: &str,
) -> Result<Option<Options>, Error> {
    let (api, path) = (Namespace { api, name: namespace }, format!("/v1/job/{project}"));
    let stored = api.get::<Value>(&path, &[], &[404]).await.map_err(failed_to("read the job"))?;
    stored.map(|stored| options_of(&stored, project)).transpose()
}

/// Fails if the stored job is not a project.
pub(super) fn options_of(stored: &Value, project: &str) -> Result<Options, Error> {
    if stored["Meta"].get(PROJECT_META).is_none() {
        return Err(Error::refused(
            format!("the job `{project}` exists, and is not a Compose project"),
            "give the project another name, or delete that job",
        ));
    }
    let decoded = stead_api::job::Job::decode(stored.clone());
    let (job, _) = decoded.map_err(|error| Error::Failed(unexpected(&error)))?;
    let description = stored["UI"]["Description"].as_str().unwrap_or_default();
    let directory = description.strip_prefix(DESCRIPTION).map(PathBuf::from);
    // The priority is not used.
    Ok(Options { directory, ..Options::of_job(&job.canonical(50)) })
}

/// Records the directory in `job`. A pasted file has none, and keeps that of the stored job.
pub(super) fn record_directory(job: &mut Value, stored: &Value, directory: Option<&Path>) {
    job["UI"] = match directory {
        Some(path) => json!({ "Description": format!("{DESCRIPTION}{}", path.display()) }),
        None => stored["UI"].clone(),
    };
}
