//! The routes `/v1/registry-logins` and `/v1/updates…`.

use std::sync::Arc;

use stead_feature::{Route, Store, decode, decode_or_default, fail, respond, routes};
use stead_http::feature_api::{FeatureRequest, FeatureResponse, Resource};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Capability::{ReadJob, SubmitJob};
use stead_model::acl::Permission;
use stead_model::{Job, JobKey, Timestamp};
use stead_plan::risk::Consent;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::sort::Order as _;
use stead_view::{ImageStatus, ImageUpdates, UpdateRequest, UpdateRun};

use super::leader::{check, retag, run};
use super::{JOURNAL, RECORDS, Updates, logins, node, now, read_record, record_path};
use crate::policy::Mode;
use crate::record::{Journal, Record};
use crate::spec;
use crate::status::Subject;

/// Maximum number of updates in a response.
const MAX_HISTORY: usize = 100;

pub(super) const ALL: &[Route<Updates>] = routes! { |cx: Updates, r|
    Get "updates", Namespace(&[ReadJob]), Leader
        => respond(&list(cx, &cx.store()?, r, r.param("job"))?);
    Put "updates/check", Namespace(&[SubmitJob]), Leader => serve_check(cx, r).await;
    Put "updates/apply", Namespace(&[SubmitJob]), Leader => serve_apply(cx, r).await;
    Get "registry-logins", Management, Leader => respond(&logins::list(&cx.store()?)?);
    Put "registry-logins", Management, Leader => respond(&logins::put(cx, decode(r.body)?).await?);
    Delete "registry-logins", Management, Leader =>
        respond(&logins::remove(&cx.store()?, r.param("registry")).await?);
    Put "node-call/updates/login", Management, Leader
        => respond(&logins::report(cx, &decode::<String>(r.body)?).await?);
    Put "client/updates/check", Management, Node => respond(&node::serve_check(cx, r.body).await?);
    Put "client/updates/hold", Management, Node => respond(&node::serve_hold(cx, r.body).await?);
    Put "client/updates/release", Management, Node => {
        cx.held().clear();
        respond(&())
    };
};

async fn serve_check(cx: &Updates, request: FeatureRequest<'_>) -> NodeApiResult<FeatureResponse> {
    let (store, body): (_, UpdateRequest) = (cx.store()?, decode_or_default(request.body)?);
    let jobs = selected(&store, request, &body.job_id);
    let mut subjects = Vec::new();
    for job in &jobs {
        match request.require_control(&job.namespace, [Resource::Job(job.id.clone())]) {
            Err(_) if body.job_id.is_empty() => continue,
            checked => checked?,
        }
        subjects.extend(Subject::all(job).into_iter().map(|subject| (&**job, subject)));
    }
    check::run(cx, &store, &subjects).await;
    cx.requested.notify_one();
    respond(&list(cx, &store, request, &body.job_id)?)
}

async fn serve_apply(cx: &Updates, request: FeatureRequest<'_>) -> NodeApiResult<FeatureResponse> {
    let (store, body): (_, UpdateRequest) = (cx.store()?, decode_or_default(request.body)?);
    let namespace = Some(request.param("namespace")).filter(|name| !name.is_empty());
    let key = JobKey::new(namespace.unwrap_or("default"), body.job_id.as_str());
    if !request.allows(Permission::In(&key.namespace, &[SubmitJob])) {
        return Err(fail(ErrorKind::Denied, "Permission denied"));
    }
    let job = store.0.state().job(&key).cloned();
    let job = job.ok_or_else(|| fail(ErrorKind::NotFound, "job not found"))?;
    if let Some(reason) = request.refusal(&job) {
        return Err(fail(ErrorKind::Denied, reason));
    }
    let no_trash = request.param("no_trash") == "true";
    let consent = if request.param("accept") == "true" { Consent::All } else { Consent::Absent };
    if request.param("rollback") == "true" {
        return respond(&roll_back(cx, &store, &job, no_trash).await?);
    }
    if !spec::is_updatable(&job) {
        let text = "only a service, system, periodic or parameterized job that is not stopped can \
                    be updated";
        return Err(fail(ErrorKind::Conflict, text));
    }
    run::check_idle(&store)?;
    if let Some(tag) = Some(request.param("tag")).filter(|tag| !tag.is_empty()) {
        let statuses = Box::pin(retag::plan(cx, &store, &job, request.param("image"), tag)).await?;

        let update = run::Update { no_trash, consent, ..run::journal(&job, &statuses) };
        run::check_verifiable(&store, &update.journal)?;
        run::start(cx, &store, &update).await?;
        return respond(&reported(&store, &update.journal));
    }
    respond(&apply(cx, &store, &job, no_trash, consent).await?)
}

/// Returns the jobs whose images the caller may see. An empty `id` selects all.
fn selected(store: &Store, request: FeatureRequest<'_>, id: &str) -> Vec<Arc<Job>> {
    let is_selected = |job: &&Arc<Job>| {
        spec::is_updatable(job)
            && (id.is_empty() || job.id == id)
            && request.includes_namespace(&job.namespace)
    };
    store.0.state().jobs().filter(is_selected).cloned().collect()
}

fn list(
    cx: &Updates,
    store: &Store,
    request: FeatureRequest<'_>,
    id: &str,
) -> NodeApiResult<serde_json::Value> {
    // The journal is deleted after its record is written, so this order misses no update.
    let running = store.get::<Journal>(JOURNAL)?.map(|journal| reported(store, &journal));
    let (records, none) = (store.list::<Record>(RECORDS)?, Record::default());
    let mut images = Vec::new();
    for job in selected(store, request, id) {
        let record = records.get(&record_path(&job.key())).unwrap_or(&none);
        images.extend(check::statuses(cx, &job, record));
    }
    let mut history: Vec<UpdateRun> = records.into_values().flat_map(|it| it.history).collect();
    if let Some(run) = running {
        for image in &mut images {
            let mut tasks = run.changes.iter().map(|change| (&change.group, &change.task));
            if (&image.namespace, &image.job_id) == (&run.namespace, &run.job_id)
                && tasks.any(|task| task == (&image.group, &image.task))
            {
                ImageStatus::UPDATING.clone_into(&mut image.status);
                image.explanation.clone_from(&run.explanation);
                image.apply_after = Timestamp::NEVER;
            }
        }
        history.retain(|known| known.id != run.id);
        history.push(run);
    }
    history.retain(|it| {
        (id.is_empty() || it.job_id == id) && request.includes_namespace(&it.namespace)
    });
    history.order_by_key(|run| std::cmp::Reverse(run.started_at));
    history.truncate(MAX_HISTORY);
    let mut response = serde_json::json!(ImageUpdates { images, history });
    let jobs = selected(store, request, id);
    response["MinorTags"] = jobs.iter().flat_map(|job| check::minor_tags(cx, job)).collect();
    Ok(response)
}

/// Returns an update in progress as the API shows it.
fn reported(store: &Store, journal: &Journal) -> UpdateRun {
    let change = stead_change::journal::find(store, &journal.run.id).ok().flatten();
    UpdateRun {
        status: UpdateRun::RUNNING.to_owned(),
        explanation: change.map_or(journal.phase, |it| it.phase).description().to_owned(),
        ..journal.run.clone()
    }
}

/// Starts an update of the tasks that have opted in, or of all tasks if none has. Without a newer
/// image, returns an applied update without changes.
async fn apply(
    cx: &Updates,
    store: &Store,
    job: &Job,
    no_trash: bool,
    consent: Consent,
) -> NodeApiResult<UpdateRun> {
    let mut statuses = check::refresh(cx, store, job).await?;
    if statuses.is_empty() {
        let text = "the job has no `image` with a tag in a registry, and without `${…}`";
        return Err(fail(ErrorKind::Conflict, text));
    }
    if statuses.iter().any(|it| it.mode != Mode::Off.as_str()) {
        statuses.retain(|it| it.mode != Mode::Off.as_str());
    }
    let failed = statuses.iter().find(|it| it.status == ImageStatus::ERROR).cloned();
    statuses.retain(ImageStatus::has_update);
    if statuses.iter().any(|it| !run::is_withdrawn(job, &it.group)) {
        statuses.retain(|it| !run::is_withdrawn(job, &it.group));
    }
    let update = run::Update { no_trash, consent, ..run::journal(job, &statuses) };
    run::check_verifiable(store, &update.journal)?;
    match failed {
        _ if !statuses.is_empty() => run::start(cx, store, &update).await?,
        Some(ImageStatus { task, explanation, .. }) => {
            return Err(fail(ErrorKind::Conflict, format!("task {task:?}: {explanation}")));
        }
        None => {
            return Ok(UpdateRun { status: UpdateRun::APPLIED.to_owned(), ..update.journal.run });
        }
    }
    Ok(reported(store, &update.journal))
}

/// Starts the rollback of the update in progress, or else of the last one.
async fn roll_back(
    cx: &Updates,
    store: &Store,
    job: &Job,
    no_trash: bool,
) -> NodeApiResult<UpdateRun> {
    if let Some(running) = store.get::<Journal>(JOURNAL)?.filter(|it| it.key() == job.key()) {
        let change = stead_change::journal::find(store, &running.run.id)?.unwrap_or_default();
        if running.failure.is_empty() && change.failure.is_empty() {
            cx.backups.engine.cancel(&running.run.id).await?;
        }
        return Ok(reported(store, &running));
    }
    let Some(kept) = read_record(store, &job.key())?.kept else {
        let text = "the job has no update of the last 7 days with a snapshot";
        let hint =
            "`stead history` lists the versions and backups to which `stead undo` can return";
        return Err(Error::conflict(text).hint(hint).into());
    };
    if kept.run.changes.iter().any(|it| !it.from.contains('@')) {
        let text = "the image from before the update has no known digest";
        return Err(Error::conflict(text)
            .hint("`stead app undo` returns to the node's copy of it")
            .into());
    }
    let id = stead_sys::ids::uuid();
    let journal = Journal {
        run: UpdateRun { id, started_at: now(), ..kept.run },
        since: now(),
        create_index: job.create_index,
        version: job.version,
        observe: kept.observe,
        failure: "an operator requested the rollback".to_owned(),
        ..Journal::default()
    };
    if !journal.can_roll_back(job) {
        let text = "the job's tasks or image repositories have changed since the snapshot was \
                    taken";
        let hint = "`stead trash restore` and `stead backup restore` restore data";
        return Err(Error::conflict(text).hint(hint).into());
    }
    let update = run::Update {
        journal,
        is_undo: true,
        no_trash,
        consent: Consent::All,
        is_scheduled: false,
    };
    run::start(cx, store, &update).await?;
    Ok(reported(store, &update.journal))
}
