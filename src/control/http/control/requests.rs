//! Finds the job, volume or variable in the path or query of a request, and authorizes its control.
//!
//! A route below one of the known prefixes needs no code here. Reading logs and files counts as
//! control, because they hold the job's passwords.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::acl::Capability::{HostVolumeRead, ListJobs, ReadJob};
use stead_model::acl::rules::VariableCapability::{Destroy, Read, Write};
use stead_model::acl::{Acl, Denied};
use stead_model::{Allocation, ServiceKey, consul};
use stead_state::State;

use super::{Reserved, Resource, check_version, is_operator, variables};
use crate::middleware::permissions::{NamespaceSource, RequestParts, Requirement};
use crate::query::unescape;
use crate::request::{job_key, path_id, variable_key, written_variable_key};

pub(crate) fn check(acl: &Acl, state: &State, request: &RequestParts<'_>) -> Result<(), Denied> {
    if !is_operator(acl) {
        return Ok(());
    }
    let (id, query) = (request.route.id.as_str(), request.query);
    let alloc = |id: &str| state.alloc(&id.into()).map_or(Ok(()), |it| check_alloc(acl, state, it));
    let change = |key| variables::check_change(acl, state, &key);
    match request.route.requirement {
        Requirement::Any(_, any)
            if any.iter().any(|it| matches!(it, ListJobs | ReadJob | HostVolumeRead)) =>
        {
            Ok(())
        }
        Requirement::Any(NamespaceSource::Alloc, _) | Requirement::Exec => alloc(id),
        Requirement::Action => alloc(query.text("allocID")),
        Requirement::Any(NamespaceSource::Deployment, _) => state
            .deployment(&id.into())
            .map_or(Ok(()), |it| Reserved::new(acl, state, &it.namespace).check_job(&it.job_id)),
        Requirement::Any(NamespaceSource::Request, _) | Requirement::Deregister => {
            let check = |it| Reserved::new(acl, state, query.namespace()).check(&it);
            named(state, request).map_or(Ok(()), check)
        }
        Requirement::Variable(Read) => variables::check_owner(acl, state, &variable_key(query, id)),
        Requirement::Variable(Write) => change(written_variable_key(query, id, request.body)),
        Requirement::Variable(Destroy) => change(variable_key(query, id)),
        Requirement::ConsulKey(Write | Destroy) => change(consul::variable_key(&unescape(id))),
        _ => Ok(()),
    }
}

fn check_alloc(acl: &Acl, state: &State, alloc: &Allocation) -> Result<(), Denied> {
    match &alloc.job {
        Some(job) => check_version(acl, state, job),
        None => Reserved::new(acl, state, &alloc.namespace).check_job(&alloc.job_id),
    }
}

fn named(state: &State, request: &RequestParts<'_>) -> Option<Resource> {
    let (id, query) = (request.route.id.as_str(), request.query);
    let (namespace, segments) = (query.namespace(), request.path.split('/').collect::<Vec<_>>());
    Some(match segments.as_slice() {
        ["job" | "project", ..] | ["git", "repository", ..] => {
            Resource::Job(job_key(state, query, id).id.to_string())
        }
        ["service", _, instance] => {
            let (key, instance) = (ServiceKey::new(namespace, unescape(id)), unescape(instance));
            let mut allocs = state.allocs_by_service(&key);
            let owner = allocs.find(|it| it.service_registrations().any(|it| it.id == instance))?;
            Resource::Job(owner.job_id.clone())
        }
        ["volume", "host", ..] => Resource::of_volume(&state.host_volume(namespace, id)?),
        ["volume", "csi", ..] => Resource::CsiVolume(path_id(id)),
        ["volumes", "claim", ..] => {
            Resource::Job(state.task_group_claims(namespace).find(|it| it.id == id)?.job_id)
        }
        _ => Resource::Job(query.non_empty("job")?.to_owned()),
    })
}
