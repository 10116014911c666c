//! Updates to a tag beyond those that a task follows, and keeps a stored project's text in step.

use std::collections::BTreeMap;

use stead_compose::record::{Definition, Source};
use stead_compose::stored::retag::{images, retag};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::Job;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::sort::CollectMap as _;
use stead_sys::text::excerpt;
use stead_view::{ImageChange, ImageStatus};

use super::check;
use crate::companions::publisher;
use crate::feature::node::{self, Query, Urgency};
use crate::feature::{Updates, now};
use crate::record::Record;
use crate::spec::{self, ImageName};
use crate::status::{self, Check, Subject};
use crate::version::Follow;

/// Returns the updates of `image` to `tag`, the newest one or that of its major version. Images of the
/// same publisher and version move with it if they have that tag too.
pub(crate) async fn plan(
    cx: &Updates,
    store: &Store,
    job: &Job,
    image: &str,
    tag: &str,
) -> NodeApiResult<Vec<ImageStatus>> {
    let conflict = |text: String| fail(ErrorKind::Conflict, text);
    let old = ImageName::parse(image).map(|name| name.tag);
    // The newest tag of the current major version counts too.
    let major = |tag: &str| crate::version::numbers_of(tag).first().copied();
    let follow = if old.and_then(major) == major(tag) { Follow::Minor } else { Follow::Major };
    let mut subjects = Subject::all(job);
    subjects.retain(|it| Some(it.name.tag) == old && publisher(it.image) == publisher(image));
    let mut statuses = Vec::new();
    for subject in &subjects {
        let source = check::sources(&store.0.state(), job, subject).into_iter().next();
        let (node, source) =
            source.ok_or_else(|| conflict("no node that can run the task is ready".to_owned()))?;
        let query =
            Query { source, urgency: Urgency::BeforeUpdate, known: Vec::new(), is_initial: false };
        let found = node::check(cx, &node, query, &follow).await?;
        if found.tag != tag || old == Some(tag) {
            continue;
        }
        let (running, digest) = (found.running, found.digest);
        let check = Check { running, digest, tag: found.tag, ..Check::default() };
        let mut status = status::of(job, subject, Some(&check), &Record::default(), now());
        if status.status == ImageStatus::ERROR {
            return Err(conflict(format!("task {:?}: {}", status.task, status.explanation)));
        }
        // Two tags can name one image.
        (status.available, status.available_digest) = (subject.name.with(tag, ""), check.digest);
        statuses.push(status);
    }
    if statuses.iter().all(|status| status.image != image) {
        return Err(conflict(format!(
            "the job has no image {} whose newest tag is {}; hint: check for updates again",
            excerpt(image),
            excerpt(tag)
        )));
    }
    let record = stead_project::Record::read(store, &job.key())?;
    if let Some(entry) = record.current() {
        let changes: Vec<_> = statuses.iter().map(status::change).collect();
        let mut updated = job.clone();
        super::run::set_images(&mut updated, &changes, false);
        rewrite(&record.definition(entry)?, &updated, &changes)?;
    }
    Ok(statuses)
}

/// Names the place of a Compose file of which the record has only a copy.
fn elsewhere(source: &Source) -> Option<&str> {
    match source {
        Source::Directory { path: place } | Source::Git { url: place, .. } => Some(place),
        Source::Pasted | Source::Catalog { .. } => None,
    }
}

/// Returns the definition with the tags that the changed tasks have in `job`.
pub(super) fn rewrite(
    old: &Definition,
    job: &Job,
    changes: &[ImageChange],
) -> NodeApiResult<Definition> {
    if let Some(place) = elsewhere(&old.source) {
        let text = format!("the project's Compose file is in {place}");
        return Err(Error::conflict(text).hint("change the tag there").into());
    }
    let written = images(&job.id, old).unwrap_or_default();
    let tag = |ImageChange { group, task, .. }: &ImageChange| {
        let own = ImageName::parse(written.get(task)?)?;
        let new = ImageName::parse(spec::image_of(job.group(group)?.task(task)?)?)?;
        (own.repository == new.repository && own.tag != new.tag)
            .then(|| (task.clone(), new.tag.to_owned()))
    };
    let tags: BTreeMap<_, _> = changes.iter().filter_map(tag).collect_map();
    retag(&job.id, old, &tags).ok_or_else(|| {
        let text = "the tag cannot be changed in the Compose file without affecting another image";
        Error::conflict(text).hint("write it out in the service's `image`").into()
    })
}
