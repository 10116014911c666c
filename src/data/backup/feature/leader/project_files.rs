//! The paths of the files from which `compose up` loaded each project.
//!
//! Root reads these paths in a backup, and writes them in a restore. They are therefore not part of
//! the job, which any submitter controls, but a record that only a management token can write.

use std::path::{Component, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey, project};
use stead_sys::error::ErrorKind;

use crate::history;
use crate::local::uses::{self, PROJECT_FILES, Source, Use};
use crate::manifest::JobRef;
use crate::options::{Mode, TaskOptions};

const RECORDS: &str = "backup/projects/";
const MAX_FILES: usize = 256;
/// Number of records from which those of deleted jobs are dropped. A restore of the job needs its own.
const MAX_RECORDS: usize = 1000;

/// The body of `PUT /v1/backup/project-files`, and the record.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ProjectFiles {
    job: JobRef,
    /// The project's directory. The record does not apply to a namesake from another one.
    directory: String,
    paths: Vec<PathBuf>,
}

fn key(job: &JobRef) -> String {
    format!("{RECORDS}{:x}", Sha256::digest(format!("{}/{}", job.namespace, job.id)))
}

/// Replaces the record of a project.
pub(crate) async fn put(store: &Store, files: ProjectFiles) -> NodeApiResult<()> {
    let is_valid = |path: &PathBuf| {
        path.is_absolute() && path.components().all(|part| part != Component::ParentDir)
    };
    if files.paths.len() > MAX_FILES
        || history::json_bytes(&files) > history::MAX_RECORD_BYTES
        || !files.paths.iter().all(is_valid)
    {
        let text = format!(
            "invalid project files: expected at most {MAX_FILES} absolute paths without `..`, of \
             {} bytes in total",
            history::MAX_RECORD_BYTES
        );
        return Err(fail(ErrorKind::Invalid, text));
    }
    // After `compose down`, a move of the server finds its data by this record.
    let job =
        store.0.state().job(&JobKey::new(&files.job.namespace, files.job.id.as_str())).cloned();
    if let Some(job) = job {
        Box::pin(super::former::remember(store, &job)).await;
    }
    let (path, known) = (key(&files.job), store.list::<ProjectFiles>(RECORDS)?);
    if known.get(&path) == Some(&files) {
        return Ok(());
    }
    for (path, ProjectFiles { job, .. }) in &known {
        let key = JobKey::new(&job.namespace, job.id.as_str());
        if known.len() >= MAX_RECORDS && store.0.state().job(&key).is_none() {
            store.delete(path).await?;
        }
    }
    store.put(&path, &files).await
}

/// The directory from which `compose up` has last started a project.
#[derive(Debug)]
pub struct AppDirectory {
    pub job: JobRef,
    pub path: PathBuf,
}

/// Returns the directories of all projects, also of those that are down.
pub fn app_directories(store: &Store) -> NodeApiResult<Vec<AppDirectory>> {
    let recorded =
        store.list::<ProjectFiles>(RECORDS)?.into_values().map(|it| (it.job, it.directory));
    let state = store.0.state();
    let of_job = |job: &Job| Some((uses::owner(job), project::directory(job)?.to_owned()));
    let all: std::collections::BTreeMap<_, _> =
        recorded.chain(state.jobs().filter_map(|job| of_job(job))).collect();
    let all = all.into_iter().map(|(job, path)| AppDirectory { job, path: path.into() });
    let is_plain = |it: &AppDirectory| it.path.components().all(|it| it != Component::ParentDir);
    Ok(all.filter(|it| it.path.is_absolute() && is_plain(it)).collect())
}

/// Returns the files of `job` as read-only mounts. Without a record, only the stored project has
/// their text.
pub(crate) fn uses(store: &Store, job: &Job) -> Vec<Use> {
    let Some(directory) = project::directory(job) else { return Vec::new() };
    let owner = uses::owner(job);
    let sources = match store.get::<ProjectFiles>(&key(&owner)) {
        Ok(record) => {
            let record = record.filter(|it| it.directory == directory);
            record.into_iter().flat_map(|it| it.paths).map(Source::Path).collect()
        }
        Err(error) => {
            let reason = format!("{}; hint: run `stead compose up` in its directory", error.text);
            vec![Source::Unsupported { name: format!("files of project {}", job.id), reason }]
        }
    };
    let mut options = TaskOptions { mode: Mode::Off, excludes: Vec::new() };
    for group in &job.task_groups {
        for own in group.tasks.iter().map(|task| TaskOptions::of(job, group, task)) {
            options.mode = if own.mode == Mode::Off { options.mode } else { Mode::Consistent };
            options.excludes.extend(own.excludes);
        }
    }
    // An exclusion applies to the mounts whose target starts with it.
    let (target, task) = (PathBuf::from(PROJECT_FILES), PROJECT_FILES.to_owned());
    let read = |source| {
        let (job, target, task) = (owner.clone(), target.clone(), task.clone());
        Use { job, source, target, writes: false, options: options.clone(), task }
    };
    sources.into_iter().map(read).collect()
}
