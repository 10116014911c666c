//! The images that a restore has replaced. Version 0.3.0 stored them apart from the versions.

use std::collections::BTreeMap;

use serde::Deserialize;
use stead_http::node_api::NodeApiResult;
use stead_model::project::groups_by_task;
use stead_plan::point::Image;

use crate::Record;

/// The last restores of 0.3.0, between which no image was changed.
#[derive(Deserialize)]
struct Restores {
    /// For each replaced version and service, the image in the file and the image that ran.
    before: BTreeMap<u64, BTreeMap<String, (String, String)>>,
    /// The same for the last restored version.
    #[serde(default)]
    after: BTreeMap<String, (String, String)>,
}

/// Returns the step of the version that a restore adds after the version `number`.
pub(crate) fn restore_step(number: u64) -> String {
    format!("restore of {number}")
}

/// Returns the images for a revert to the version `number`: none, unless a restore has replaced that
/// version. An image that was updated since the restore stays.
pub(crate) fn of_revert(
    record: &Record,
    number: u64,
    running: &[Image],
) -> NodeApiResult<Vec<Image>> {
    let step = restore_step(number);
    let (mut images, mut restored) = (before_restore(record, number)?, BTreeMap::new());
    if let Some(next) = record.head.entries.iter().find(|it| it.step == step) {
        images = record.images(record.entry(number)?)?;
        // These are recorded by the first change after the restore.
        for image in record.images(next)? {
            restored.insert(image.task, (image.written, image.reference));
        }
    } else if let Some(blob) = &record.head.restores {
        let Restores { after, .. } = record.load(blob)?;
        restored = after;
    }
    images.retain(|image| {
        let both = restored.get(&image.task).zip(image.find_in(running));
        both.is_none_or(|((_, restored), current)| *restored == current.reference)
    });
    Ok(images)
}

/// Returns the images of the version `number`, or none unless a restore of 0.3.0 has replaced it.
pub(crate) fn before_restore(record: &Record, number: u64) -> NodeApiResult<Vec<Image>> {
    let Some(blob) = &record.head.restores else { return Ok(Vec::new()) };
    let (Restores { mut before, .. }, job) = (record.load(blob)?, record.job());
    let groups = job.as_deref().map(groups_by_task).unwrap_or_default();
    let image = |(task, (written, reference)): (String, _)| {
        let group = groups.get(task.as_str()).map_or(&task, |it| &it.name).clone();
        Image { group, task, written, reference, id: String::new() }
    };
    Ok(before.remove(&number).into_iter().flatten().map(image).collect())
}
