//! Decodes a submitted job and admits it against the cluster state and the caller's ACL.

use axum::body::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api::admission::{
    self, AdmissionContext, AdmissionError, JobLimits, MultiError, Warnings,
};
use stead_model::Job;
use stead_model::acl::Permission;
use stead_model::acl::rules::HostVolumeCapability;
use stead_state::command::RowTable;
use stead_sys::error::ErrorKind;

use super::job_ownership::{self, Lineage, Submitter};
use super::{job_preflight, job_templates, job_vault, namespaces};
use crate::context::Context;
use crate::error::HttpError;
use crate::feature_api::JobOrigin;
use crate::query::Query;
use crate::{body, control};

/// Collects the limits, region, namespaces and node pools that a job is validated against.
fn admission_context(cx: &Context) -> Result<AdmissionContext, HttpError> {
    let state = cx.state()?;
    let keys = |table| state.rows(table).map(|(key, _)| key.to_string()).collect();
    Ok(AdmissionContext {
        limits: cx.facts.job_limits(),
        region: cx.facts.region(),
        namespaces: keys(RowTable::Namespaces),
        node_pools: keys(RowTable::NodePools),
        memory_oversubscription: cx.server()?.scheduler_config().memory_oversubscription_enabled,
    })
}

/// A decoded job, with the paths of its unknown keys.
#[derive(Debug)]
pub(crate) struct SubmittedJob {
    job: Box<stead_api::job::Job>,
    dropped: Vec<String>,
}

impl SubmittedJob {
    /// Decodes a bare job.
    pub(crate) fn read(job: Value) -> Result<Self, HttpError> {
        let (job, dropped) = stead_api::job::Job::decode(job).map_err(body::decode_error)?;
        Ok(Self { job: Box::new(job), dropped })
    }

    /// Returns the job ID, or an empty string if it is unset.
    pub(crate) fn id(&self) -> &str {
        self.job.id.as_deref().unwrap_or_default()
    }

    /// Overrides the job's namespace, unless `namespace` is empty.
    pub(crate) fn in_namespace(mut self, namespace: &str) -> Self {
        if !namespace.is_empty() {
            self.job.namespace = Some(namespace.to_owned());
        }
        self
    }

    /// Applies defaults without validating.
    pub(crate) fn canonical(self) -> Job {
        self.job.canonical(JobLimits::default().default_priority)
    }
}

/// Decodes a request body and extracts its job with `take`.
pub(crate) fn read_request<T: DeserializeOwned>(
    submitted: &Bytes,
    take: impl FnOnce(&mut T) -> Option<Box<stead_api::job::Job>>,
) -> Result<(T, Option<SubmittedJob>), HttpError> {
    let read = stead_api::decode::from_value_with_unknown_keys::<T>(body::parse(submitted)?);
    let (mut request, dropped) = read.map_err(body::decode_error)?;
    let of_job = dropped.iter().filter_map(|key| key.split_once('.'));
    let of_job = of_job.filter(|(first, _)| first.eq_ignore_ascii_case("job"));
    let dropped = of_job.map(|(_, key)| key.to_owned()).collect();
    let job = take(&mut request).map(|job| SubmittedJob { job, dropped });
    Ok((request, job))
}

/// Fails if the scheduler configuration rejects job registration, unless the caller has a
/// management token.
pub(crate) fn check_registration_enabled(cx: &Context, query: &Query) -> Result<(), HttpError> {
    let is_open = !cx.server()?.scheduler_config().reject_job_registration;
    if is_open || query.allows(Permission::Management) {
        return Ok(());
    }
    let text = "Job registration, dispatch, and scale are disabled by the scheduler configuration";
    Err(HttpError::nomad(ErrorKind::Denied, text))
}

/// Applies defaults and validates the job. Templates are parsed too, because an invalid one would
/// never let its task start.
fn validate(
    cx: &Context,
    query: &Query,
    mut submitted: SubmittedJob,
) -> Result<Result<(Job, Warnings), AdmissionError>, HttpError> {
    let (state, server) = (cx.state()?, cx.server()?);
    let submitter = Submitter {
        is_operator: query.allows(Permission::Management),
        safe_defaults: cx.facts.safe_defaults(),
    };
    let (lineage, ignored) = Lineage::resolve(&state, &mut submitted.job, submitter);
    let admitted = admission::admit(*submitted.job, &submitted.dropped, &admission_context(cx)?);
    Ok(admitted.and_then(|(mut job, mut warnings)| {
        lineage.apply(&mut job);
        if let Some(ignored) = ignored {
            warnings.ours.push(ignored);
        }
        warnings.omit_needless(&job);
        let mut errors = MultiError::default();
        // The plan of a project's change names the risks itself.
        let is_shown = |it: &String| {
            query.text("risks") != "false" || !it.starts_with(crate::feature_api::RISK_PREFIX)
        };
        match pin_images(cx, query, &mut job, JobOrigin::Submitted) {
            Ok(found) => {
                found.into_iter().filter(is_shown).for_each(|warning| warnings.ours.push(warning));
            }
            Err(found) => found.into_iter().for_each(|problem| errors.push(problem)),
        }
        match namespaces::isolate(&state, &mut job) {
            Ok(found) => found.into_iter().for_each(|warning| warnings.ours.push(warning)),
            Err(problem) => errors.push(problem),
        }
        for problem in job_ownership::restrict(&state, &mut job, submitter, &mut warnings.ours) {
            errors.push(problem);
        }
        for forbidden in
            namespaces::forbidden(&state, &job).into_iter().chain(caller_refusal(cx, query, &job))
        {
            errors.push(forbidden);
        }
        job_templates::check(cx, &job, &mut errors, &mut warnings.ours);
        job_vault::add_identities(server, &mut job);
        job_vault::check(cx, query, &job, &mut errors, &mut warnings.ours);
        if errors.is_empty() { Ok((job, warnings)) } else { Err(AdmissionError::Rules(errors)) }
    }))
}

/// Applies the results of image updates to `job`, unless the caller may not use its namespace.
pub(crate) fn pin_images(
    cx: &Context,
    query: &Query,
    job: &mut Job,
    origin: JobOrigin,
) -> Result<Vec<String>, Vec<String>> {
    match cx.facts.features() {
        Some(maintenance) if query.can_see(&job.namespace) => maintenance.pin_images(job, origin),
        Some(_) | None => Ok(Vec::new()),
    }
}

/// Returns the reason why the caller may not give `job` a port of the ingress.
fn caller_refusal(cx: &Context, query: &Query, job: &Job) -> Option<String> {
    cx.facts.ingress().filter(|_| !query.allows(Permission::Management))?.refusal(job)
}

/// Validates a job and authorizes the caller to run it. Returns the job and its formatted warnings.
pub(crate) async fn admit(
    cx: &Context,
    query: &Query,
    submitted: SubmittedJob,
) -> Result<(Job, String), HttpError> {
    let is_multiregion = submitted.job.multiregion.is_some();
    match validate(cx, query, submitted)? {
        Ok((job, mut warnings)) => {
            // Authorize against the job's final namespace, which may differ from the request's.
            query.require(query.principal().row_filter.permission(&job.namespace))?;
            check_control(cx, query, &job)?;
            check_volumes(query, &job)?;
            job_preflight::add_warnings(cx, query, &job, true, &mut warnings).await;
            Ok((job, warnings.text()))
        }
        Err(AdmissionError::SystemScaling) => {
            Err(HttpError::bad_request(AdmissionError::SystemScaling.to_string()))
        }
        Err(invalid) if is_multiregion => Err(HttpError::bad_request(invalid.to_string())),
        Err(invalid) => Err(HttpError::from_error(invalid.kind(), &invalid)),
    }
}

/// Re-checks a stored job version before a revert. The namespace's rules may have changed, and this
/// caller may have fewer permissions.
pub(crate) fn readmit(cx: &Context, query: &Query, job: &mut Job) -> Result<(), HttpError> {
    check_control(cx, query, job)?;
    check_volumes(query, job)?;
    let (state, mut errors) = (cx.state()?, MultiError::default());
    if let Err(problem) = namespaces::isolate(&state, job) {
        errors.push(problem);
    }
    for forbidden in
        namespaces::forbidden(&state, job).into_iter().chain(caller_refusal(cx, query, job))
    {
        errors.push(forbidden);
    }
    if errors.is_empty() {
        return Ok(());
    }
    let invalid = AdmissionError::Rules(errors);
    Err(HttpError::from_error(invalid.kind(), &invalid))
}

fn check_control(cx: &Context, query: &Query, job: &Job) -> Result<(), HttpError> {
    control::check_version(&query.principal().acl, &*cx.state()?, job).map_err(HttpError::reserved)
}

/// Requires permission to mount each volume that the job uses, and to run its CSI plugins.
fn check_volumes(query: &Query, job: &Job) -> Result<(), HttpError> {
    super::csi_volumes::authorize_job(query, job)?;
    let volumes = job.task_groups.iter().flat_map(|group| group.volumes.values());
    for volume in volumes.filter(|volume| volume.kind != "csi") {
        let capability = if volume.read_only {
            HostVolumeCapability::MountReadonly
        } else {
            HostVolumeCapability::MountReadwrite
        };
        query.require(Permission::HostVolume(&volume.source, capability))?;
    }
    Ok(())
}

/// The result of `PUT /v1/validate/job`.
#[derive(Debug, Default)]
pub(crate) struct ValidationResult {
    pub(crate) errors: Vec<String>,
    /// All errors as one message.
    pub(crate) text: String,
    /// Warnings, if the job is valid.
    pub(crate) warnings: String,
}

/// Validates a job and returns its errors as data.
pub(crate) async fn check(
    cx: &Context,
    query: &Query,
    submitted: SubmittedJob,
) -> Result<ValidationResult, HttpError> {
    Ok(match validate(cx, query, submitted)? {
        Ok((job, _)) if let Err(refusal) = check_control(cx, query, &job) => {
            let text = refusal.text().to_owned();
            ValidationResult { errors: vec![text.clone()], text, warnings: String::new() }
        }
        Ok((job, mut warnings)) => {
            let may_mount = check_volumes(query, &job).is_ok();
            job_preflight::add_warnings(cx, query, &job, may_mount, &mut warnings).await;
            ValidationResult { warnings: warnings.text(), ..ValidationResult::default() }
        }
        Err(invalid) => ValidationResult {
            errors: invalid.list(),
            text: invalid.to_string(),
            warnings: String::new(),
        },
    })
}
