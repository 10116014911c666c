//! Job admission: turns a submitted job into the job that is written to the Raft log.
//!
//! The steps run in Nomad's order:
//!
//! 1. Fill in defaults (`job`).
//! 2. Add Connect sidecars (`connect`).
//! 3. Add implied constraints and the default identity of each task (`implied`).
//! 4. Validate, and report all errors together (`validate`).
//!
//! This module does not read the state. The caller passes the existing namespaces and node pools in
//! [`AdmissionContext`].
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_sys::error::Kind;

use super::job::{self, Job};

mod connect;
mod errors;
mod implied;
mod unsupported;
mod validate;
mod warnings;

pub use errors::Errors;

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
pub struct Surroundings {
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

impl Default for Surroundings {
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
    pub nomad: Errors,
    /// Warnings specific to stead: ignored fields and unsupported features.
    pub ours: Errors,
}

impl Warnings {
    /// Formats all warnings, Nomad's first. Empty if there are none.
    pub fn text(&self) -> String {
        let mut all = self.nomad.clone();
        all.append(self.ours.clone());
        all.warnings()
    }
}

/// Reason for rejecting a job.
#[derive(Debug, thiserror::Error)]
pub enum Invalid {
    /// The job targets another region.
    #[error("No path to region")]
    Region,
    /// A system job has a `scaling` block.
    #[error("Task groups with job type system do not support scaling blocks")]
    SystemScaling,
    /// Validation failed. Displays as Nomad's multierror text.
    #[error("{}", .0.text())]
    Rules(Errors),
}

impl Invalid {
    /// Returns the error class.
    pub fn kind(&self) -> Kind {
        Kind::Invalid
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
    around: &Surroundings,
) -> Result<(stead_model::Job, Warnings), Invalid> {
    let region = job.region.as_deref().unwrap_or_default();
    if !region.is_empty() && region != "global" && region != around.region {
        return Err(Invalid::Region);
    }
    let unknown_type =
        job.kind.clone().filter(|kind| !kind.is_empty() && job::job_type(kind).is_none());
    let lost = unsupported::lost(&job);
    let mut job = job.canonical(around.limits.default_priority);
    around.region.clone_into(&mut job.region);
    if job.kind == stead_model::JobType::System
        && job.task_groups.iter().any(|g| g.scaling.is_some())
    {
        return Err(Invalid::SystemScaling);
    }
    let mut errors = Errors::default();
    connect::mutate(&mut job, &mut errors);
    if !errors.is_empty() {
        return Err(Invalid::Rules(errors));
    }
    implied::constraints(&mut job);
    implied::identities(&mut job);
    validate::job(&job, unknown_type.as_deref(), around, &mut errors);
    if !errors.is_empty() {
        return Err(Invalid::Rules(errors));
    }
    let warnings = Warnings {
        nomad: warnings::of(&job, around),
        ours: unsupported::warnings(&job, dropped, lost),
    };
    Ok((job, warnings))
}
