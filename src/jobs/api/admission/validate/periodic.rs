//! Validation of periodic and parameterized jobs. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::cron::Cron;
use stead_model::policy::{ParameterizedJobConfig, PeriodicConfig};
use stead_model::{Job, JobType};

use crate::admission::MultiError;

/// Validates the `periodic` and `parameterized` blocks.
pub(super) fn periodic(job: &Job, errors: &mut MultiError) {
    let batch = matches!(job.kind, JobType::Batch | JobType::Sysbatch);
    if let Some(periodic) = job.periodic.as_ref().filter(|periodic| periodic.enabled) {
        errors.check(batch, || {
            "Periodic can only be used with \"batch\" or \"sysbatch\" scheduler".to_owned()
        });
        errors.nest_bare(&schedule(periodic));
    }
    if let Some(config) = &job.parameterized_job {
        errors.check(batch, || {
            "Parameterized job can only be used with \"batch\" or \"sysbatch\" scheduler".to_owned()
        });
        errors.nest_bare(&parameterized(config));
    }
}

fn schedule(periodic: &PeriodicConfig) -> MultiError {
    let mut errors = MultiError::default();
    if periodic.spec.is_empty() && periodic.specs.is_empty() {
        errors.push("Must specify a spec");
    }
    if !periodic.spec.is_empty() && !periodic.specs.is_empty() {
        errors.push("Only cron or crons may be used");
    }
    if jiff::tz::TimeZone::get(&periodic.time_zone).is_err() {
        let zone = &periodic.time_zone;
        errors.push(format!("Invalid time zone \"{zone}\": unknown time zone {zone}"));
    }
    match periodic.spec_type.as_str() {
        "cron" => {
            for spec in periodic.crons() {
                if let Err(reason) = Cron::parse(spec) {
                    errors.push(format!("Invalid cron spec \"{spec}\": {reason}"));
                }
            }
        }
        // Accepted because Nomad's own tests use it.
        "_internal_test" => {}
        other => errors.push(format!("Unknown periodic specification type \"{other}\"")),
    }
    errors
}

fn parameterized(config: &ParameterizedJobConfig) -> MultiError {
    let mut errors = MultiError::default();
    if !["optional", "required", "forbidden"].contains(&config.payload.as_str()) {
        errors.push(format!("Unknown payload requirement: \"{}\"", config.payload));
    }
    let required: BTreeSet<&String> = config.meta_required.iter().collect();
    let optional: BTreeSet<&String> = config.meta_optional.iter().collect();
    let both: Vec<&str> = required.intersection(&optional).map(|key| key.as_str()).collect();
    errors.check(both.is_empty(), || {
        format!(
            "Required and optional meta keys should be disjoint. Following keys exist in both: [{}]",
            both.join(" ")
        )
    });
    errors
}
