//! Updates to a tag beyond those that a task follows, and keeps a stored project's text in step.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use stead_compose::record::{Edit, Source, View};
use stead_compose::stored::retag::{images, retag};
use stead_feature::calls::{json_body, read_json};
use stead_feature::{Caller, Store, fail};
use stead_http::Body;
use stead_http::node_api::NodeApiResult;
use stead_model::{Items, Job, project};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::text::excerpt;
use stead_view::{ImageStatus, UpdateRun};

use super::check;
use super::run::Update;
use crate::companions::publisher;
use crate::feature::node::{self, Query, Urgency};
use crate::feature::{Updates, now};
use crate::record::Record;
use crate::spec::{self, ImageName};
use crate::status::{self, Check, Subject};
use crate::version::{Follow, is_newer};

const SAVE_ATTEMPTS: u32 = 5;
const SAVE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the updates of `image` to `tag`, which must be its newest. Images of the same publisher
/// and version move with it if they have that tag too.
pub(crate) async fn plan(
    cx: &Updates,
    store: &Store,
    job: &Job,
    image: &str,
    tag: &str,
) -> NodeApiResult<Vec<ImageStatus>> {
    let conflict = |text: String| fail(ErrorKind::Conflict, text);
    let old = ImageName::parse(image).map(|name| name.tag);
    let mut subjects = Subject::all(job);
    subjects.retain(|it| Some(it.name.tag) == old && publisher(it.image) == publisher(image));
    let mut statuses = Vec::new();
    for subject in &subjects {
        let source = check::sources(&store.0.state(), job, subject).into_iter().next();
        let (node, source) =
            source.ok_or_else(|| conflict("no node that can run the task is ready".to_owned()))?;
        let query = Query { source, urgency: Urgency::BeforeUpdate, known: Vec::new() };
        let found = node::check(cx, &node, query, &Follow::Major).await?;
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
    if let Some(view) = read(cx, job).await? {
        edit(&view, &statuses.iter().map(|it| (it.task.clone(), tag.to_owned())).collect())?;
    }
    Ok(statuses)
}

/// Writes the tags of a finished update into the project's text. A failure joins the explanation.
pub(super) async fn follow(cx: &Updates, store: &Store, update: &mut Update) {
    let done = if update.is_undo { UpdateRun::ROLLED_BACK } else { UpdateRun::APPLIED };
    let job = store.0.state().job(&update.journal.key()).cloned();
    let Some(job) = job.filter(|_| update.journal.run.status == done) else { return };
    for attempt in 1..=SAVE_ATTEMPTS {
        let Err(error) = save(cx, &job, update).await else { return };
        if attempt == SAVE_ATTEMPTS {
            let run = &mut update.journal.run;
            run.explanation =
                format!("{}. The Compose file has another tag: {}", run.explanation, error.text);
        } else {
            tokio::time::sleep(SAVE_RETRY_INTERVAL).await;
        }
    }
}

async fn save(cx: &Updates, job: &Job, update: &Update) -> NodeApiResult<()> {
    let view = read(cx, job).await?;
    let Some(view) = view.filter(|it| elsewhere(&it.definition.source).is_none()) else {
        return Ok(());
    };
    let written = images(&job.id, &view.definition).unwrap_or_default();
    let mut tags = BTreeMap::new();
    for pin in spec::pins(job) {
        let Some(text) = written.get(&pin.task) else { continue };
        let names = ImageName::parse(text).zip(ImageName::parse(&pin.image));
        let Some((own, running)) = names else { continue };
        let is_ahead = update.is_undo && is_newer(own.tag, running.tag);
        // While the text has the image that a pin replaces, the pin survives each save.
        if (update.chosen_tag.is_some() || is_ahead || *text != pin.written)
            && own.repository == running.repository
            && own.tag != running.tag
            && update.journal.run.changes.iter().any(|change| change.task == pin.task)
        {
            tags.insert(pin.task.clone(), running.tag.to_owned());
        }
    }
    if tags.is_empty() {
        return Ok(());
    }
    let body = json_body(&edit(&view, &tags)?);
    cx.call_api_as(&Caller::root(), Method::PUT, &path(job), body).await.map(drop)
}

fn path(job: &Job) -> String {
    format!("project/{}?namespace={}&reveal=true", job.id, job.namespace)
}

/// Returns the record of a job that has one.
async fn read(cx: &Updates, job: &Job) -> NodeApiResult<Option<View>> {
    if cx.server()?.state().variable(&project::record_key(&job.key())).is_none() {
        return Ok(None);
    }
    let body = cx.call_api_as(&Caller::root(), Method::GET, &path(job), Body::empty()).await?;
    read_json(body).await.map(Some)
}

/// Names the place of a Compose file of which the record has only a copy.
fn elsewhere(source: &Source) -> Option<&str> {
    match source {
        Source::Directory { path: place } | Source::Git { url: place, .. } => Some(place),
        Source::Pasted | Source::Catalog { .. } => None,
    }
}

fn edit(view: &View, tags: &BTreeMap<String, String>) -> NodeApiResult<Edit> {
    let old = &view.definition;
    if let Some(place) = elsewhere(&old.source) {
        let text = format!("the project's Compose file is in {place}");
        return Err(Error::conflict(text).hint("change the tag there").into());
    }
    let new = retag(&view.summary.name, old, tags).ok_or_else(|| {
        let text = "the tag cannot be changed in the Compose file without affecting another image";
        Error::conflict(text).hint("write it out in the service's `image`")
    })?;
    let changed = |mut new: Items, old: &Items| {
        new.0.retain(|key, text| old.0.get(key) != Some(&*text));
        new
    };
    let notes: Vec<_> = tags.iter().map(|(service, tag)| format!("{service} to {tag}")).collect();
    Ok(Edit {
        expected_version: Some(view.summary.version.number),
        set_files: changed(new.files, &old.files),
        set_values: changed(new.values, &old.values),
        is_deployed: true,
        note: format!("Image update: {}", excerpt(&notes.join(", "))),
        ..Edit::default()
    })
}
