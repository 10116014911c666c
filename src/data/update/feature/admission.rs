//! Keeps the images of updates and restores when a job is submitted or reverted.

use stead_http::feature_api::JobOrigin;
use stead_model::Job;

use super::{Updates, read_record};
use crate::{policy, spec};

/// Gives `job` the recorded digests. Returns warnings, or the reasons to refuse the job.
pub(crate) fn pin_images(
    cx: &Updates,
    job: &mut Job,
    origin: JobOrigin,
) -> Result<Vec<String>, Vec<String>> {
    let (Ok(store), key) = (cx.store(), job.key()) else { return Ok(Vec::new()) };
    let record = || read_record(&store, &key).map_err(|error| vec![error.text]);
    if origin == JobOrigin::Reverted {
        let originals = record()?.originals_of(job);
        spec::resume(job, i64::MAX);
        return Ok(spec::apply_pins(job, &originals));
    }
    let errors = policy::errors(job);
    if !errors.is_empty() {
        return Err(errors);
    }
    let current = store.0.state().job(&key).cloned();
    spec::resume(job, current.as_deref().map_or(0, spec::max_count));
    let mut pins = match &current {
        Some(current) => spec::pins(current),
        // The volumes of a purged job still have the data of its last images.
        None => record()?.pins,
    };
    if let Some(pulled) = job.meta.remove(spec::PULLED_META) {
        let tried = record()?.tried;
        let is_from_update = |pin: &spec::Pin| tried.iter().any(|it| pin.image.ends_with(it));
        pins.retain(|pin| is_from_update(pin) || pulled.split(',').all(|task| task != pin.task));
    }
    let mut warnings = policy::warnings(job);
    warnings.extend(spec::apply_pins(job, &pins));
    Ok(warnings)
}
