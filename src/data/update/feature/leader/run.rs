//! Proposes one update as a change, and waits for its result.

use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_change::journal::{self as change, COPY_PREFIX};
use stead_change::{Changes, Part, Proposal, Step, is_held};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, Nanos, project};
use stead_operation::feature::load;
use stead_plan::api::{Progress, Status};
use stead_plan::point::Point;
use stead_plan::risk::{Consent, Origin};
use stead_plan::version::Version;
use stead_project::{Record, draft};
use stead_server::gate::Gate;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::ids;
use stead_view::{ImageChange, ImageStatus, UpdateRun, short_image};

use super::{check, compat, finish, retag};
use crate::feature::{JOURNAL, Updates, now, read_record};
use crate::record::{Journal, Phase};
use crate::spec;
use crate::status::{self, Subject};

/// Time for which a proposal is repeated while its node does not respond.
const RETRY_TIME: Nanos = Nanos::from_secs(60);

/// The stored request of the update in progress. Its change has the same ID.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "the stored form")]
pub(crate) struct Update {
    #[serde(flatten)]
    pub journal: Journal,
    /// Whether it rolls back the finished update in [`crate::record::Record::kept`].
    pub is_undo: bool,
    /// Whether the snapshot or the replaced data is deleted at the end.
    pub no_trash: bool,
    pub consent: Consent,
    /// See [`Proposal::is_scheduled`].
    pub is_scheduled: bool,
}

/// Returns the journal of an update that applies `statuses`.
pub(crate) fn journal(job: &Job, statuses: &[ImageStatus]) -> Update {
    let run = UpdateRun {
        id: ids::uuid(),
        namespace: job.namespace.clone(),
        job_id: job.id.clone(),
        changes: statuses.iter().map(status::change).collect(),
        started_at: now(),
        ..UpdateRun::default()
    };

    let journal = Journal {
        since: run.started_at,
        run,
        create_index: job.create_index,
        version: job.version,
        observe: crate::policy::Policy::default().observe,
        ..Journal::default()
    };
    Update { journal, ..Update::default() }
}

/// Fails if an update is in progress.
pub(crate) fn check_idle(store: &Store) -> NodeApiResult<()> {
    if let Some(Journal { run, .. }) = store.get(JOURNAL)? {
        let text = format!("image update {:.8} is in progress", run.id);
        return Err(Error::conflict(text).hint("see `stead operation list`").into());
    }
    Ok(())
}

/// Whether a project's service has no container, as after `compose down SERVICE`.
pub(crate) fn is_withdrawn(job: &Job, group: &str) -> bool {
    project::is_project(job) && job.group(group).is_some_and(|group| group.count == 0)
}

/// Fails if a changed task would not run its new image.
pub(crate) fn check_verifiable(store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let Some(job) = store.0.state().job(&journal.key()).cloned() else { return Ok(()) };
    let rests = |it: &&ImageChange| {
        is_withdrawn(&job, &it.group) || is_held(store, &job, &it.group, &it.task)
    };
    let Some(ImageChange { task, .. }) = journal.run.changes.iter().find(rests) else {
        return Ok(());
    };
    let text = format!("service {task:?} is stopped or paused, so its update cannot be verified");
    let hint = "run `stead compose up` or `stead compose unpause` first";
    Err(Error::conflict(text).hint(hint).into())
}

/// Stores a new journal for the leader's loop.
pub(crate) async fn start(cx: &Updates, store: &Store, update: &Update) -> NodeApiResult<()> {
    let _starting = cx.starting.lock().await;
    check_idle(store)?;
    store.require(Gate::CHANGES)?;
    let stored = store.put(JOURNAL, update).await;
    cx.requested.notify_one();
    stored
}

/// Continues the stored update to its end, if there is one.
pub(super) async fn perform(cx: &Updates, store: &Store) -> NodeApiResult<()> {
    let Some(update) = load::<Update>(store, JOURNAL).await? else { return Ok(()) };
    let (run, mut outcome) = (&update.journal.run, change::Journal::default());
    if change::find(store, &run.id)?.is_none() {
        outcome.progress = match Box::pin(propose(cx, store, &update)).await {
            Ok(progress) => progress,
            Err(error)
                if error.kind == ErrorKind::Unavailable
                    && (now().since(run.started_at) < RETRY_TIME
                        || update.journal.phase != Phase::Pull) =>
            {
                return Err(error);
            }
            Err(error) => {
                Progress { status: Status::Refused, text: error.text, ..Progress::default() }
            }
        };
    }
    if outcome.progress.status == Status::Running {
        outcome = change::follow(store, &run.id, |_| false).await?;
    }
    finish::record(cx, store, update, &outcome).await?;
    store.delete(JOURNAL).await
}

async fn propose(cx: &Updates, store: &Store, update: &Update) -> NodeApiResult<Progress> {
    let (changes, journal, key) = (Changes::of(cx)?, &update.journal, update.journal.key());
    let has_begun = journal.phase != Phase::Pull;
    if stead_operation::Lease::find(&store.0.state(), &journal.run.id).is_none() {
        Changes::await_idle(store, &key).await;
    }
    let _guard = changes.projects.lock(&key).await;
    let mut record = Record::read(store, &key)?;
    let Some(current) =
        draft::installed(&record)?.filter(|it| has_begun || journal.is_unchanged(&it.job))
    else {
        let text = "the job was changed or stopped before the update could start".to_owned();
        return Ok(Progress { status: Status::Superseded, text, ..Progress::default() });
    };
    let mut proposal = proposal(store, update, current);
    if has_begun {
        return compat::take_over(store, update, &proposal).await;
    }
    if update.is_undo {
        let kept = read_record(store, &key)?.kept;
        let kept = kept.ok_or_else(|| Error::conflict("the update's snapshot has expired"))?;
        proposal.points.push(Point {
            operation: format!("{COPY_PREFIX}{}", kept.run.id),
            volumes: kept.volumes.into_iter().map(|(id, names)| (id.to_string(), names)).collect(),
            shared: kept.shared,
            time: kept.run.started_at.0,
            ..Point::default()
        });
    } else {
        check_verifiable(store, journal)?;
    }
    Ok(changes.propose(store, Some(&mut record), proposal).await?.progress)
}

fn proposal(store: &Store, update: &Update, mut before: Version) -> Proposal {
    let (run, is_undo) = (&update.journal.run, update.is_undo);
    let mut proposal = Proposal {
        id: run.id.clone(),
        origin: Origin::Update,
        consent: update.consent.clone(),
        no_trash: update.no_trash,
        is_scheduled: update.is_scheduled,
        page: "updates".to_owned(),
        ..Proposal::default()
    };
    for (subject, change) in changed(&before.job, &run.changes) {
        let previous = Some(&change.from).filter(|it| !before.job.is_parent() && it.contains('@'));
        let images: Vec<_> = previous.into_iter().chain((!is_undo).then_some(&change.to)).collect();
        for (node, source) in check::sources(&store.0.state(), &before.job, &subject) {
            let (path, body) = ("client/updates/hold".to_owned(), json!([source, images]));
            proposal.steps.pull.push(Step { node: node.id.clone(), path, body });
        }
    }
    before.variables.clear();
    spec::resume(&mut before.job, i64::MAX);
    let mut after =
        Version { author: "update".to_owned(), note: describe(update), ..before.clone() };
    set_images(&mut after.job, &run.changes, is_undo);
    // A file that cannot follow keeps its tag, and the job's pin overrides that.
    let followed =
        after.definition.as_ref().and_then(|it| retag::rewrite(it, &after.job, &run.changes).ok());
    after.definition = followed.or(after.definition);
    for change in run.changes.iter().filter(|it| !is_undo && it.from.contains('@')) {
        spec::set_image(&mut before.job, &change.group, &change.task, &change.from);
        for image in
            before.images.iter_mut().filter(|it| it.group == change.group && it.task == change.task)
        {
            image.reference.clone_from(&change.from);
        }
    }
    let index = before.job.job_modify_index;
    proposal.parts.push(Part { before: Some(before), after, index, ..Part::default() });
    proposal
}

fn describe(update: &Update) -> String {
    let tag = |image: &str| {
        short_image(image.rsplit('/').next().unwrap_or(image))
            .split_once(':')
            .map(|it| it.1.to_owned())
            .unwrap_or_default()
    };
    let all = update
        .journal
        .run
        .changes
        .iter()
        .map(|it| format!("{} {} → {}", it.task, tag(&it.from), tag(&it.to)));
    format!(
        "{}{}",
        if update.is_undo { "Rollback of " } else { "" },
        all.collect::<Vec<_>>().join(", ")
    )
}

pub(super) fn set_images(job: &mut Job, changes: &[ImageChange], is_undo: bool) {
    for ImageChange { group, task, from, to } in changes {
        spec::set_image(job, group, task, if is_undo { from } else { to });
    }
}

/// Returns the tasks of `job` that have a change.
pub(super) fn changed<'a>(
    job: &'a Job,
    changes: &'a [ImageChange],
) -> Vec<(Subject<'a>, &'a ImageChange)> {
    let with_change = |subject: Subject<'a>| {
        let change =
            changes.iter().find(|it| it.group == subject.group && it.task == subject.task)?;
        Some((subject, change))
    };
    Subject::all(job).into_iter().filter_map(with_change).collect()
}
