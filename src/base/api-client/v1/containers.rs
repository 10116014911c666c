//! The routes that only projects and their repositories use.

use std::collections::BTreeMap;

use serde::Deserialize;
use stead_model::{ClientStatus, DesiredStatus, TaskState};

use crate::{Call, Ignored, routes};

/// An entry of the job list, with its `meta` keys.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct JobWithMeta {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "Type")]
    pub kind: String,
    pub meta: BTreeMap<String, String>,
}

/// An entry of the allocation list, with the complete states of its tasks.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct AllocTasks {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub task_group: String,
    pub desired_status: DesiredStatus,
    pub client_status: ClientStatus,
    pub task_states: BTreeMap<String, TaskState>,
    pub create_index: u64,
}

/// The digest that a registry reports for an image.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct ImageDigest {
    pub digest: String,
}

/// The data of a project that Docker has on a node.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct DockerData {
    pub volumes: Vec<String>,
    /// Services with an anonymous volume.
    pub anonymous: Vec<String>,
    /// Running services that can write a bind mount.
    pub writers: Vec<String>,
    pub is_importing: bool,
}

/// The counters of a container.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct ContainerUsage {
    pub time: f64,
    pub cpu_nanos: f64,
    pub memory_bytes: f64,
    pub memory_limit_bytes: f64,
    pub received_bytes: f64,
    pub sent_bytes: f64,
    pub read_bytes: f64,
    pub written_bytes: f64,
    pub threads: u64,
}

pub fn jobs_with_meta() -> Call<Vec<JobWithMeta>> {
    super::jobs().with("meta", "true").read_as()
}

/// Returns a path in the form that a feature's requests within the cluster take.
pub fn without_version(path: &str) -> &str {
    path.trim_start_matches("/v1/")
}

routes! {
    job_tasks(id) = GET "job/@/allocations" -> Vec<AllocTasks>;
    control_container(id) = PUT "client/allocation/*/container" -> Ignored;
    collect_alloc(id) = GET "client/allocation/*/gc" -> Ignored;
    discard_alloc(id) = PUT "client/allocation/*/gc" -> Ignored;
    container_session(id) = GET "client/allocation/*/session" -> Ignored;
    container_usage(id) = GET "client/allocation/*/usage" -> ContainerUsage;
    docker_data() = PUT "client/docker/data" -> DockerData;
    build_images() = PUT "client/images/build" -> Ignored;
    image_digest() = GET "client/images/digest" -> ImageDigest;
    check_subnets() = PUT "client/subnets/check" -> Option<String>;
    record_project_files() = PUT "backup/project-files" -> Ignored;
    may_build() = GET "git/may-build" -> bool;
    git_node_call() = PUT "client/git/call" -> Ignored;
    git_node_upload() = PUT "client/git/upload" -> Ignored;
}
