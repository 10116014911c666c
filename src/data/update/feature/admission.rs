//! Keeps the images of updates and restores when a job is submitted or reverted.

use stead_http::feature_api::JobOrigin;
use stead_model::{Job, project};
use stead_project::Record;

use super::{Updates, read_record};
use crate::{hold, policy, spec};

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
        spec::apply_pins(job, &originals);
        return Ok(Vec::new());
    }
    let errors = policy::errors(job);
    if !errors.is_empty() {
        return Err(errors);
    }
    let current = store.0.state().job(&key).cloned();
    spec::resume(job, current.as_deref().map_or(0, spec::max_count));
    // The volumes of a purged job still have the data of its last images.
    let last = match &current {
        Some(current) => Some(Job::clone(current)),
        None if project::is_project(job) => {
            Record::read(&store, &key).and_then(|it| it.last_job()).map_err(|it| vec![it.text])?
        }
        None => None,
    };
    let mut pins = match &last {
        Some(last) => spec::pins(last),
        None => record()?.pins,
    };
    pins.extend(renamed(job, last.as_ref(), &pins));
    let pulled = job.meta.remove(spec::PULLED_META).unwrap_or_default();
    pins.retain_mut(|pin| {
        if hold::ends(pin, job, last.as_ref(), pulled.split(',').any(|it| it == pin.task)) {
            pin.image = pin.released().to_owned();
        }
        pin.image != pin.written
    });
    // Beside a stored job, the plan names a downgrade as a risk.
    pins.retain(|pin| {
        let submitted =
            job.group(&pin.group).and_then(|it| it.task(&pin.task)).and_then(spec::image_of);
        last.is_none() || submitted.is_some_and(|it| it == pin.written || pin.image.starts_with(it))
    });
    let mut warnings = policy::warnings(job);
    warnings.extend(spec::apply_pins(job, &pins));
    Ok(warnings)
}

/// Returns the pins for new tasks with the image of a pinned one, whose data they may use.
fn renamed(job: &Job, last: Option<&Job>, pins: &[spec::Pin]) -> Vec<spec::Pin> {
    let is_known =
        |group: &str, task: &str| last.and_then(|it| it.group(group)?.task(task)).is_some();
    let new = spec::tasks(job).filter(|(group, task)| !is_known(&group.name, &task.name));
    new.filter_map(|(group, task)| {
        let pin = pins.iter().find(|it| spec::image_of(task) == Some(&it.written))?;
        Some(spec::Pin { group: group.name.clone(), task: task.name.clone(), ..pin.clone() })
    })
    .collect()
}
