//! Decides who may control a job. To a user with the role Operator, an Admin's job is read-only as
//! to a Viewer, and so are its allocations, volumes, backups and variables.
//!
//! | module | decides |
//! |---|---|
//! | `host_access` | Whether a job could do more than the Operator |
//! | this one | Which names belong to such jobs: those that they use, or used before their removal |
//! | `requests` | Which name the path of a request refers to. Handlers check those in a body. |
//! | `variables` | Which jobs read a variable |
//!
//! Pure: no I/O, clock or randomness.

mod host_access;
pub(crate) mod requests;
pub(crate) mod variables;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_model::acl::user::{OPERATOR_POLICY, VIEWER_POLICY};
use stead_model::acl::{Acl, Denied};
use stead_model::host_volume::HostVolume;
use stead_model::{Job, JobKey, csi, image_volume, job_meta, named_volume, project};
use stead_server::secrets::implicit_acl;
use stead_state::State;
use stead_state::records::Record;

/// Instances of a group whose mounts are examined.
const MAX_INSTANCES: u64 = 1024;

/// A job or a volume of one namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Resource {
    /// A job or a project.
    Job(String),
    /// A named volume, or that of an image. `*` stands for a variable that only the node knows.
    NamedVolume(String),
    HostVolume(String),
    CsiVolume(String),
}

impl Resource {
    pub(crate) fn of_volume(volume: &HostVolume) -> Self {
        let name = volume.name.clone();
        if volume.is_named() { Self::NamedVolume(name) } else { Self::HostVolume(name) }
    }

    fn includes(&self, other: &Self) -> bool {
        if let (Self::NamedVolume(pattern), Self::NamedVolume(name)) = (self, other)
            && let Some(((start, _), (_, end))) =
                pattern.split_once('*').zip(pattern.rsplit_once('*'))
        {
            return !image_volume::is_name(name) && name.starts_with(start) && name.ends_with(end);
        }
        self == other
    }
}

fn resources(job: &Job) -> BTreeSet<Resource> {
    let project = job_meta::project(job).text;
    let ids = [job.id.as_str(), implicit_acl::owner(job)].into_iter().chain(project);
    let mut found: BTreeSet<_> = ids.map(|id| Resource::Job(id.to_owned())).collect();
    for group in &job.task_groups {
        for index in 0..group.count.unsigned_abs().clamp(1, MAX_INSTANCES) {
            let named = named_volume::of_instance(job, group, index).into_iter().map(|it| it.name);
            let of_images = image_volume::of_instance(job, group, index);
            found.extend(named.chain(of_images).map(Resource::NamedVolume));
            found.extend(group.volumes.values().map(|request| {
                let id = csi::volume_id(request, index);
                if request.kind == "csi" {
                    Resource::CsiVolume(id)
                } else {
                    Resource::HostVolume(id)
                }
            }));
        }
    }
    found
}

/// The data that an Admin's job leaves in volumes, variables, backups and its project's record.
/// Applies while no job has its ID.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Remains {
    access: String,
    resources: BTreeSet<Resource>,
}

impl Record for Remains {
    /// Followed by `NAMESPACE/JOB`.
    const PREFIX: &'static str = "job/remains/";
}

impl Remains {
    /// Returns the record to store before `job` is stopped or purged.
    pub(crate) fn of(state: &State, job: &Job) -> Option<Self> {
        if !job.parent_id.is_empty() || project::is_one_off(job) {
            return None;
        }
        let policies = [VIEWER_POLICY, OPERATOR_POLICY].map(|it| state.acl_policy(it).cloned());
        let operator =
            Acl::Limited { policies: policies.into_iter().flatten().collect(), own: None };
        let access = host_access::of_job(&operator, state, job)?;
        let own = Resource::Job(job.id.clone());
        let existing: BTreeSet<_> =
            state.host_volumes(&job.namespace).map(|it| Resource::of_volume(&it)).collect();
        let used = resources(job);
        let csi = used.iter().filter(|it| matches!(it, Resource::CsiVolume(_))).cloned();
        let kept = existing.into_iter().filter(|volume| used.iter().any(|it| it.includes(volume)));
        let mut kept: BTreeSet<_> = kept.chain(csi).collect();
        let path = format!("nomad/jobs/{}", job.id);
        let has_variables = state
            .variables_by_prefix(&job.namespace, &path)
            .any(|it| matches!(it.metadata.key.path.as_bytes().get(path.len()), None | Some(b'/')));
        let has_dump = job.task_groups.iter().any(|group| {
            let mut all = group.tasks.iter().map(|it| &it.meta).chain([&group.meta, &job.meta]);
            all.any(|meta| meta.contains_key(job_meta::DUMP_META))
        });
        if kept.is_empty() && !has_variables && !has_dump && !project::is_project(job) {
            return None;
        }
        // A volume that another app mounts is that app's from now on.
        let others = state.jobs().filter(|it| it.namespace == job.namespace);
        for other in others.map(|it| resources(it)).filter(|it| !it.contains(&own)) {
            kept.retain(|volume| !other.contains(volume));
        }
        kept.insert(own);
        Some(Self { access, resources: kept })
    }
}

pub(crate) fn has_policy(acl: &Acl, name: &str) -> bool {
    matches!(acl, Acl::Limited { policies, .. } if policies.iter().any(|it| it.name == name))
}

pub(crate) fn is_operator(acl: &Acl) -> bool {
    has_policy(acl, OPERATOR_POLICY)
}

/// The resources of one namespace that a caller may not control, each with the reason.
#[derive(Debug, Default)]
pub(crate) struct Reserved(BTreeMap<Resource, String>);

impl Reserved {
    pub(crate) fn new(acl: &Acl, state: &State, namespace: &str) -> Self {
        let mut reserved = Self::default();
        if !is_operator(acl) {
            return reserved;
        }
        let mut others = Vec::new();
        for job in state.jobs().filter(|job| job.namespace == namespace) {
            let key = job.key();
            // An earlier version runs until its allocations are replaced.
            let running = state.allocs_by_job_non_terminal(&key).filter_map(|it| it.job.as_ref());
            for job in std::iter::once(job).chain(running.filter(|it| it.version != job.version)) {
                match own_reason(acl, state, job) {
                    Some(reason) => reserved.add(resources(job), &reason),
                    None => others.push((&job.id, resources(job))),
                }
            }
        }
        for stored in state.records::<Remains>(&format!("{namespace}/")) {
            let (id, Remains { access, resources }) =
                (&stored.key[namespace.len() + 1..], stored.value);
            if state.job(&JobKey::new(namespace, id)).is_none() {
                let reason = format!(
                    "{id:?} had {access}, so its name and its remaining data need the role Admin"
                );
                reserved.add(resources, &reason);
            }
        }
        while let Some((at, reason)) = others
            .iter()
            .enumerate()
            .find_map(|(at, (id, used))| Some((at, reserved.shared(id, used)?)))
        {
            reserved.add(others.swap_remove(at).1, &reason);
        }
        reserved
    }

    fn add(&mut self, resources: BTreeSet<Resource>, reason: &str) {
        for resource in resources {
            self.0.entry(resource).or_insert_with(|| reason.to_owned());
        }
    }

    /// Returns the reason why a job that uses these resources is reserved.
    fn shared(&self, id: &str, used: &BTreeSet<Resource>) -> Option<String> {
        used.iter().find_map(|resource| match resource {
            Resource::Job(_) => self.reason(resource).map(str::to_owned),
            Resource::NamedVolume(name) | Resource::CsiVolume(name) => {
                Some(format!("{id:?} shares the volume {name:?}, and {}", self.reason(resource)?))
            }
            // A policy has granted it explicitly.
            Resource::HostVolume(_) => None,
        })
    }

    fn reason(&self, resource: &Resource) -> Option<&str> {
        self.0.iter().find(|(known, _)| known.includes(resource)).map(|(_, reason)| reason.as_str())
    }

    /// Fails unless the caller may control `resource`.
    pub(crate) fn check(&self, resource: &Resource) -> Result<(), Denied> {
        self.reason(resource).map_or(Ok(()), |reason| Err(Denied(reason.to_owned())))
    }

    /// Fails unless the caller may control the job or project `id`.
    fn check_job(&self, id: &str) -> Result<(), Denied> {
        self.check(&Resource::Job(id.to_owned()))
    }
}

fn own_reason(acl: &Acl, state: &State, job: &Job) -> Option<String> {
    let access = host_access::of_job(acl, state, job)?;
    Some(format!("{:?} has {access}, which needs the role Admin", job.id))
}

/// Authorizes control of a version of a job that may not be the stored one.
pub(crate) fn check_version(acl: &Acl, state: &State, job: &Job) -> Result<(), Denied> {
    if !is_operator(acl) {
        return Ok(());
    }
    let shared = || Reserved::new(acl, state, &job.namespace).shared(&job.id, &resources(job));
    own_reason(acl, state, job).or_else(shared).map_or(Ok(()), |reason| Err(Denied(reason)))
}
