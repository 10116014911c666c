//! The choices of the last `up`, which the project's job stores.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::project::{DESCRIPTION, directory};
use stead_model::{Job, job_meta};

use super::api::{Namespace, unexpected};
use super::{Api, Error};
use crate::convert::Options;

/// Reads the node, domains, public ports and directory of a project. Returns `None` without a job.
pub async fn remembered<A: Api>(
    api: &A,
    namespace: &str,
    project: &str,
) -> Result<Option<Options>, Error> {
    let (_, stored) = read_job(&Namespace::new(api, namespace), project).await?;
    stored.as_ref().map(options_of).transpose()
}

/// Reads a job. Its JSON, which is null without a job, keeps the unknown fields for a submission.
pub(super) async fn read_job(api: &Namespace<'_>, id: &str) -> Result<(Value, Option<Job>), Error> {
    let json = api.get(v1::job(id).json(), &[404], "read the job").await?.unwrap_or_default();
    let job = (!json.is_null()).then(|| decode_job(&json)).transpose()?;
    Ok((json, job))
}

/// Decodes a job as a submission, so without its version.
pub(crate) fn decode_job(json: &Value) -> Result<Job, Error> {
    let decoded = stead_api::job::Job::decode(json.clone());
    // The priority is not used.
    Ok(decoded.map_err(|error| Error::Failed(unexpected(&error)))?.0.canonical(50))
}

/// Fails if the stored job is not a project.
pub(super) fn options_of(job: &Job) -> Result<Options, Error> {
    if !job_meta::project(job).is_set() {
        let message = format!("the job `{}` exists, and is not a Compose project", job.id);
        return Err(Error::refused(message, "give the project another name, or delete that job"));
    }
    Ok(Options { directory: directory(job).map(PathBuf::from), ..Options::of_job(job) })
}

/// Records the directory in `job`. A pasted file has none, and keeps that of the stored job.
pub(super) fn record_directory(job: &mut Value, stored: &Value, directory: Option<&Path>) {
    job["UI"] = match directory {
        Some(path) => json!({ "Description": format!("{DESCRIPTION}{}", path.display()) }),
        None => stored["UI"].clone(),
    };
}
