//! Turns an undo into a change like any other: an earlier version, with the data to put back.

use serde_json::json;
use stead_compose::record::{Edit, Effect, Subject};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::Job;
use stead_model::project::GIT_DATA_SUFFIX;
use stead_plan::api::{Event, Undo};
use stead_plan::point::{Image, Point};
use stead_plan::version::Version;
use stead_project::Record;
use stead_project::draft::{self, Draft, Rejection, Session};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::escape::ShellWord;
use stead_sys::text::excerpt;

use crate::history::{self, History};
use crate::journal::COPY_PREFIX;
use crate::{Changes, code, data};

/// Returns the state that `undo` selects, and unless that is a backup, its version and its data.
pub(crate) async fn draft(
    cx: &Changes,
    session: &Session,
    record: &Record,
    undo: &Undo,
    expected_version: Option<u64>,
) -> Result<(Event, Option<(Draft, Vec<Point>)>), Rejection> {
    let mut history = History::read(cx, session, record).await?;
    if let Some(error) = history.error.take().filter(|_| !undo.keeps_data) {
        return Err(error.into());
    }
    let mut target = select(cx, session, &history, &record.repeats(), undo).await?;
    let Some(number) = target.version else { return Ok((target, None)) };
    let mut points: Vec<Point> = history.since(number).cloned().collect();
    let ran = points.first().filter(|it| it.version == number).map(|it| it.images.clone());
    points.retain(|it| !undo.keeps_data && (!it.volumes.is_empty() || !it.shared.is_empty()));
    target.data_time.take_if(|_| undo.keeps_data);
    if target.data_time.is_none() && points.iter().any(|it| !it.volumes.is_empty()) {
        return Ok((backup_of(cx, session, &target, &points).await?, None));
    }
    if !session.is_management && points.iter().any(|it| !it.operation.starts_with(COPY_PREFIX)) {
        return Err(
            fail(ErrorKind::Denied, "Permission denied: only an Admin can undo a restore").into()
        );
    }
    let today = draft::installed(record)?.unwrap_or_default();
    let (mut draft, images);
    if history.is_project {
        images = ran.map_or_else(|| record.images(record.entry(number)?), Ok)?;
        check_commit(record, number, &today.job, &points)?;
        let note = format!(
            "Undo to version {number}{}",
            if points.is_empty() { "" } else { ", with its data" }
        );
        let edit = Edit { expected_version, revert_to: Some(number), note, ..Edit::default() };
        draft = session.draft_undo(record, &edit, &images, !undo.has_old_access).await?;
    } else {
        let (state, key) = (session.store.0.state(), &session.key);
        let mut job = state.job_version(key, number).map(|it| Job::clone(it)).unwrap_or_default();
        stead_model::isolation::carry_over(&today.job, &mut job);
        images = ran.unwrap_or_else(|| Image::all(&job));
        let text = state.job_submission(key, number).map(|it| &**it);
        draft = session.admit(&json!({ "Job": job, "Submission": text, "JobModifyIndex": today.job.job_modify_index })).await?;
        // They describe the images that are replaced below.
        draft.preview.warnings.clear();
    }

    if !undo.has_old_access {
        let wanted = stead_plan::access::narrowed(&today.job, &draft.version.job);
        let then = if history.is_project {
            stead_project::access::job_of(record, number)?
        } else {
            Some(draft.version.job.clone())
        };
        stead_plan::access::keep(&wanted, &mut draft.version.job);
        draft
            .notes
            .extend(then.and_then(|it| stead_plan::access::describe_kept(&draft.version.job, &it)));
        draft.version.keeps_access = true;
        draft.preview.lines.retain(|it| it.subject != Subject::Login);
    }
    let has_same_images =
        images.iter().all(|it| it.find_in(&today.images).is_some_and(|now| now.is_same(it)));
    if history.is_project
        && points.is_empty()
        && has_same_images
        && draft.preview.lines.iter().all(|it| it.effect == Effect::Unchanged)
    {
        let found = Box::pin(close(cx, session, record, undo, expected_version, &today.job)).await;
        return found.ok_or_else(|| nothing_to_undo(number));
    }
    draft.version.images = images;
    select_images(cx, session, &mut draft, &today, &points).await?;
    Ok((target, Some((draft, points))))
}

/// Selects the earlier images, also for the groups that the undo only starts again.
async fn select_images(
    cx: &Changes,
    session: &Session,
    draft: &mut Draft,
    today: &Version,
    points: &[Point],
) -> NodeApiResult<()> {
    let (old, store) = (&draft.version.job, &session.store);
    let all = !points.is_empty() || old.meta != today.job.meta || today.job.stop;
    let groups = old.task_groups.iter().filter(|it| all || today.job.group(&it.name) != Some(it));
    let (restarted, nodes) = (groups.map(|it| it.name.clone()).collect(), data::nodes(store, old));
    let mut running = today.images.clone();
    stead_backup::feature::node::change::identify(&cx.backups, &today.job, &mut running).await;
    code::select_images(cx, store, &mut draft.version, &running, &restarted, nodes.first()).await
}

/// Returns the undo of a change that has done nothing but open the app, as `-public` does.
async fn close(
    cx: &Changes,
    session: &Session,
    record: &Record,
    undo: &Undo,
    expected_version: Option<u64>,
    today: &Job,
) -> Option<(Event, Option<(Draft, Vec<Point>)>)> {
    if undo.has_old_access {
        return None;
    }
    let closing = Undo { has_old_access: true, ..undo.clone() };
    let found = Box::pin(draft(cx, session, record, &closing, expected_version)).await.ok()?;
    let old = &found.1.as_ref()?.0.version.job;
    stead_plan::access::only_closes(today, old).then_some(found)
}

fn nothing_to_undo(number: u64) -> Rejection {
    let text = format!(
        "version {number} has the same code and values, and an undo keeps today's access \
         settings; hint: select an earlier version with -to, or pass -old-access"
    );
    fail(ErrorKind::Conflict, text).into()
}

async fn select(
    cx: &Changes,
    session: &Session,
    history: &History,
    repeats: &[u64],
    undo: &Undo,
) -> NodeApiResult<Event> {
    let (to, versions) = (undo.to.as_str(), &history.versions);
    let mut found = if to.is_empty() {
        previous(history, repeats)
    } else {
        versions.iter().find(|it| it.target() == to)
    }
    .cloned();
    if found.is_none() && !to.is_empty() {
        let time = to.strip_prefix('@').and_then(|it| it.parse::<i64>().ok());
        let backups = match time {
            _ if undo.keeps_data => Vec::new(),
            Some(time) => Vec::from_iter(history::backup_at(cx, session, time).await),
            None => history::backups(session).await,
        };
        found = match time {
            Some(time) => {
                let has_data =
                    |it: &&Event| !undo.keeps_data && it.data_time.is_some_and(|it| it <= time);
                let newest = versions
                    .iter()
                    .rev()
                    .chain(&backups)
                    .filter(has_data)
                    .max_by_key(|it| it.data_time);
                newest
                    .or_else(|| versions.iter().find(|it| it.time <= time && !it.has_failed))
                    .cloned()
            }
            None => backups.into_iter().find(|it| to.len() >= 4 && it.backup.starts_with(to)),
        };
    }
    let (name, wanted) = (
        &session.key.id,
        match to.chars().next() {
            None => "earlier version".to_owned(),
            Some('@') => "version or backup up to that time".to_owned(),
            Some(_) => format!("version or backup `{}`", excerpt(to)),
        },
    );
    let missing = || {
        Error::invalid(format!("{name} has no {wanted}"))
            .hint(format!("see `stead history {name}`"))
    };
    Ok(found.ok_or_else(missing)?)
}

/// Returns the version before the last change that has had an effect.
fn previous<'a>(history: &'a History, repeats: &[u64]) -> Option<&'a Event> {
    let mut rest = history.versions.as_slice();
    loop {
        rest = match rest {
            [last, others @ ..] if last.version.is_some_and(|it| repeats.contains(&it)) => others,
            // A rollback equals the version before the failed one, unless it has left the data.
            [last, failed, others @ ..]
                if failed.has_failed
                    && failed.data_time.is_none()
                    && matches!(last.author.as_str(), "stead" | "")
                    && !others.first().is_some_and(|it| history.has_point(it)) =>
            {
                others
            }
            _ => return rest.iter().skip(1).find(|it| !it.has_failed || it.data_time.is_some()),
        };
    }
}

/// Returns the last backup of a version whose snapshot is gone.
async fn backup_of(
    cx: &Changes,
    session: &Session,
    target: &Event,
    points: &[Point],
) -> NodeApiResult<Event> {
    // A backup would replace more than the restore did, and with older data.
    if points.iter().all(|it| it.is_restore) {
        let hint = format!(
            "`stead history {}` lists the backups, and -to selects one",
            ShellWord(&session.key.id)
        );
        let text = "the trash does not have the data that the restore has replaced";
        return Err(Error::conflict(text).hint(hint).into());
    }
    let lifetime = target.time..points.first().map_or(0, |it| it.time / 1_000_000_000);
    let found =
        history::backup_at(cx, session, lifetime.end).await.filter(|it| it.time >= lifetime.start);
    let cause = format!(
        "The trash no longer has the data of version {}, so an older copy from a backup is used",
        target.target()
    );
    let found = found.map(|it| Event { cause, ..it });
    let (store, key) = (&session.store, &session.key);
    let here = store.0.state().job(key).map(|job| data::nodes(store, job)).unwrap_or_default();
    let mut taken_on = points
        .iter()
        .flat_map(|it| it.volumes.keys())
        .filter_map(|id| crate::node(store, &id.clone().into()).ok());
    // The snapshots follow a failover only once their node responds.
    if let Some(old) =
        taken_on.find(|it| found.is_none() && !here.is_empty() && !here.contains(&it.id))
    {
        let text = format!("the snapshot of version {} was taken on {}", target.target(), old.name);
        return Err(Error::conflict(text)
            .hint(
                "if `stead trash list` shows it, return the app there with `stead job move` first",
            )
            .into());
    }
    let text =
        format!("neither the trash nor a backup has the data of version {}", target.target());
    Ok(found.ok_or_else(|| {
        Error::conflict(text).hint("`stead history` shows the versions that have their data")
    })?)
}

/// Fails unless the node has the files and the builds of the version's commit.
fn check_commit(record: &Record, number: u64, job: &Job, points: &[Point]) -> NodeApiResult<()> {
    let commit = record.commit_of(record.entry(number)?)?;
    if commit.is_empty()
        || record.entries().last().map(|it| record.commit_of(it)).transpose()?.as_ref()
            == Some(&commit)
    {
        return Ok(());
    }
    let files = |entry| record.definition(entry).map(|it| it.files).ok();
    let wanted = files(record.entry(number)?);
    // The files in a writable mount return only with its data.
    let volume = format!("{}{GIT_DATA_SUFFIX}", job.id);
    let is_mixed = json!(job.task_groups).to_string().contains(&volume) && points.is_empty();
    if !is_mixed && record.retained()?.into_iter().any(|it| files(it) == wanted) {
        return Ok(());
    }
    let text = format!("version {number} needs the files of commit {commit:.8}");
    Err(Error::conflict(text)
        .hint(format!("run `stead git deploy -commit {commit:.8} {}`", job.id))
        .into())
}
