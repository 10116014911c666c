//! Job admission: turns a submitted job into the job that is written to the Raft log.
//!
//! A job beyond the bounds of `limits` is rejected first. The other steps run in Nomad's order:
//!
//! 1. Fill in defaults (`job`).
//! 2. Add Connect sidecars and gateways (`connect`), and validate them (`connect_checks`).
//! 3. Add implied constraints and the default identity of each task (`implied`).
//! 4. Validate, and report all errors together (`validate`).
//!
//! This module does not read the state. The caller passes the existing namespaces and node pools in
//! [`AdmissionContext`].
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_sys::error::ErrorKind;

use super::job::{self, Job};

mod connect;
mod connect_checks;
mod connect_warnings;
mod errors;
mod fatal;
mod implied;
mod limits;
mod no_effect;
mod unsupported;
mod validate;
mod warnings;

pub use self::warnings::shutdown_delay_warnings;
pub use errors::MultiError;
pub use fatal::{service_with_lost_checks, start_errors};

/// Limits on jobs, from the server configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobLimits {
    /// Priority of a job that sets none.
    pub default_priority: i64,
    /// Maximum job priority.
    pub max_priority: i64,
    /// Maximum total count of a job's groups. Zero means no limit.
    pub max_count: i64,
}

impl Default for JobLimits {
    fn default() -> Self {
        Self { default_priority: 50, max_priority: 100, max_count: 50_000 }
    }
}

/// Server configuration and cluster state that a job is validated against.
#[derive(Debug, Clone)]
pub struct AdmissionContext {
    /// Configured job limits.
    pub limits: JobLimits,
    /// Region of the servers.
    pub region: String,
    /// Existing namespaces.
    pub namespaces: BTreeSet<String>,
    /// Existing node pools.
    pub node_pools: BTreeSet<String>,
    /// Whether tasks may use more memory than they reserve.
    pub memory_oversubscription: bool,
}

impl Default for AdmissionContext {
    fn default() -> Self {
        Self {
            limits: JobLimits::default(),
            region: "global".to_owned(),
            namespaces: BTreeSet::from(["default".to_owned()]),
            node_pools: BTreeSet::from(["all".to_owned(), "default".to_owned()]),
            memory_oversubscription: false,
        }
    }
}

/// Warnings about an admitted job.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Warnings {
    /// Warnings that Nomad also returns, in Nomad's wording.
    pub nomad: MultiError,
    /// Warnings specific to stead: ignored fields and unsupported features.
    pub ours: MultiError,
}

impl Warnings {
    /// Removes Nomad's warnings about `shutdown_delay`. stead signals a task only after its services
    /// have left DNS, the ingress and templates.
    pub fn omit_needless(&mut self, job: &stead_model::Job) {
        let needless: Vec<_> = job.task_groups.iter().flat_map(shutdown_delay_warnings).collect();
        let all = std::mem::take(&mut self.nomad);
        for text in all.list().iter().filter(|text| !needless.contains(text)) {
            self.nomad.push(text.as_str());
        }
    }

    /// Formats all warnings, Nomad's first. Empty if there are none.
    pub fn text(&self) -> String {
        let mut all = self.nomad.clone();
        all.append(self.ours.clone());
        all.warnings()
    }
}

/// Reason for rejecting a job.
#[derive(Debug, thiserror::Error)]
pub enum AdmissionError {
    /// The job targets another region.
    #[error("No path to region")]
    Region,
    /// A system job has a `scaling` block.
    #[error("Task groups with job type system do not support scaling blocks")]
    SystemScaling,
    /// Validation failed. Displays as Nomad's multierror text.
    #[error("{}", .0.text())]
    Rules(MultiError),
}

impl AdmissionError {
    /// Returns the error class.
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Invalid
    }

    /// Returns the individual validation errors.
    pub fn list(&self) -> Vec<String> {
        match self {
            Self::Rules(errors) => errors.list().to_vec(),
            Self::Region | Self::SystemScaling => vec![self.to_string()],
        }
    }
}

/// Applies defaults to a job and validates it.
///
/// `dropped` lists the unknown keys found while decoding. Each becomes a warning.
pub fn admit(
    job: Job,
    dropped: &[String],
    context: &AdmissionContext,
) -> Result<(stead_model::Job, Warnings), AdmissionError> {
    let violations = limits::check(&job);
    if !violations.is_empty() {
        return Err(AdmissionError::Rules(violations));
    }
    let region = job.region.as_deref().unwrap_or_default();
    if !region.is_empty() && region != "global" && region != context.region {
        return Err(AdmissionError::Region);
    }
    let unknown_type =
        job.kind.clone().filter(|kind| !kind.is_empty() && job::job_type(kind).is_none());
    let ignored = unsupported::ignored_fields(&job);
    let mut job = job.canonical(context.limits.default_priority);
    context.region.clone_into(&mut job.region);
    if job.kind == stead_model::JobType::System
        && job.task_groups.iter().any(|g| g.scaling.is_some())
    {
        return Err(AdmissionError::SystemScaling);
    }
    let mut errors = MultiError::default();
    connect::mutate(&mut job, &mut errors);
    if !errors.is_empty() {
        return Err(AdmissionError::Rules(errors));
    }
    implied::constraints(&mut job);
    implied::identities(&mut job);
    validate::job(&job, unknown_type.as_deref(), context, &mut errors);
    limits::canaries(&job, context.limits.max_count, &mut errors);
    if !errors.is_empty() {
        return Err(AdmissionError::Rules(errors));
    }
    let warnings = Warnings {
        nomad: warnings::collect(&job, context),
        ours: unsupported::warnings(&job, dropped, ignored),
    };
    Ok((job, warnings))
}
