//! Reads the images that a restore of version 0.3.0 has replaced.

use std::collections::BTreeMap;

use serde::Deserialize;
use stead_http::node_api::NodeApiResult;
use stead_model::project::groups_by_task;
use stead_plan::point::Image;

use crate::Record;

/// The last restores, between which no image was changed.
#[derive(Deserialize)]
struct Restores {
    /// For each replaced version and service, the image in the file and the image that ran.
    before: BTreeMap<u64, BTreeMap<String, (String, String)>>,
}

/// Returns the images of the version `number`, or none unless such a restore has replaced it.
pub(crate) fn before_restore(record: &Record, number: u64) -> NodeApiResult<Vec<Image>> {
    let Some(blob) = &record.head.restores else { return Ok(Vec::new()) };
    let (Restores { mut before }, job) = (record.load(blob)?, record.job());
    let groups = job.as_deref().map(groups_by_task).unwrap_or_default();
    let image = |(task, (written, reference)): (String, _)| {
        let group = groups.get(task.as_str()).map_or(&task, |it| &it.name).clone();
        Image { group, task, written, reference, id: String::new() }
    };
    Ok(before.remove(&number).into_iter().flatten().map(image).collect())
}
