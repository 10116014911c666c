//! The images that a restore has replaced.
//!
//! A revert normally keeps the running images, because they wrote the data. A revert to the version
//! that a restore has replaced undoes that restore, so it needs the images from before it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_compose::deploy::Plan;
use stead_compose::record::Problem;
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, Task};
use stead_view::short_image;

use crate::fingerprint::WRITTEN_IMAGE_META;
use crate::{Record, problem};

/// The image in the file and the image that runs, by service.
pub(crate) type Images = BTreeMap<String, (String, String)>;

/// The last restores, between which no image was changed.
#[derive(Default, Serialize, Deserialize)]
struct Restores {
    /// The images of each replaced version.
    before: BTreeMap<u64, Images>,
    after: Images,
}

pub(crate) fn of(job: Option<&Job>) -> Images {
    let entry = |task: &Task| {
        let image = task.config.as_ref()?.get("image")?.as_str()?;
        let written = task.meta.get(WRITTEN_IMAGE_META).filter(|it| !it.is_empty());
        let written = written.map_or(image, String::as_str);
        Some((task.name.clone(), (written.to_owned(), image.to_owned())))
    };
    let groups = job.into_iter().flat_map(|job| &job.task_groups);
    groups.flat_map(|group| &group.tasks).filter_map(entry).collect()
}

fn read(record: &Record) -> NodeApiResult<Restores> {
    let Some(blob) = &record.head.restores else { return Ok(Restores::default()) };
    record.load(blob)
}

/// Records that a restore has replaced the version `number`, which ran these `images`.
pub(crate) async fn note_restore(
    record: &mut Record,
    number: u64,
    images: Images,
) -> NodeApiResult<()> {
    let Restores { mut before, after } = read(record)?;
    before.retain(|version, _| after == images && record.entry(*version).is_ok());
    before.entry(number).or_insert(images);
    let restores = Restores { before, after: of(record.job().as_deref()) };
    record.head.restores = Some(record.write(json!(restores), None).await?);
    record.save().await
}

/// Gives a revert to the version `number` the images that a restore took from it, and returns
/// warnings. An image that was updated since the restore stays.
pub(crate) fn undo_restore(
    record: &Record,
    number: u64,
    plan: &mut Plan,
) -> NodeApiResult<Vec<Problem>> {
    let (Restores { before, after }, current) = (read(record)?, of(record.job().as_deref()));
    let mut warnings = Vec::new();
    for (name, (written, image)) in before.get(&number).into_iter().flatten() {
        let restored = current.get(name).filter(|it| after.get(name) == Some(*it));
        if restored.is_some_and(|it| it.1 != *image) && plan.set_image(name, written, image) {
            warnings.push(problem::plain(&format!(
                "`{name}` returns to the image {}, which it ran before the restore; hint: its \
                 data returns only through a restore from the trash",
                short_image(image)
            )));
        }
    }
    Ok(warnings)
}
