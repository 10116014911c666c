//! One list of an app's versions, snapshots and backups.

use std::collections::BTreeSet;
use std::time::Duration;

use stead_api_client::v1;
use stead_backup::feature::node as volumes;
use stead_feature::calls::within;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::job_meta::PAUSED_META;
use stead_model::{DeploymentStatus, project};
use stead_plan::api::{Event, Status};
use stead_plan::point::{Image, Point};
use stead_project::draft::Session;
use stead_project::{Record, points};
use stead_sys::error::Error;
use stead_sys::sort::Order as _;
use stead_view::{TrashEntry, short_image};

use crate::code::NODE_TIMEOUT;
use crate::journal::COPY_PREFIX;
use crate::{Changes, copies, data, journal, node, variables};

const NANOS_PER_SECOND: i64 = 1_000_000_000;
const BACKUPS_TIMEOUT: Duration = Duration::from_secs(20);

/// The versions of an app, with their data in the trash.
pub(crate) struct History {
    /// Newest first.
    pub(crate) versions: Vec<Event>,
    pub(crate) is_project: bool,
    /// Oldest first.
    points: Vec<Point>,
    trash: Vec<TrashEntry>,
    /// The reason why the trash of a node is not listed.
    pub(crate) error: Option<NodeApiError>,
}

impl History {
    pub(crate) async fn read(
        cx: &Changes,
        session: &Session,
        record: &Record,
    ) -> NodeApiResult<Self> {
        let (store, key) = (&session.store, &session.key);
        let job = store.0.state().job(key).cloned();
        let is_project =
            job.as_deref().is_none_or(project::is_project) && !record.entries().is_empty();
        let versions = if is_project { of_project(record) } else { of_job(session)? };
        if versions.is_empty() {
            return Err(Error::not_found(format!("no app has the name {:?}", key.id))
                .hint("`stead status` lists them")
                .into());
        }
        let mut points = points::of(store, key)?;
        let created = job.as_ref().filter(|_| !is_project).map_or(0, |job| job.create_index);
        points.retain(|it| it.create_index == created && !it.has_failed);
        for point in &mut points {
            // Version 0.4.0 does not set it.
            point.is_restore |=
                !point.operation.is_empty() && !point.operation.starts_with(COPY_PREFIX);
        }
        let mut nodes = job.map(|job| data::nodes(store, &job)).unwrap_or_default();
        if nodes.is_empty() {
            nodes
                .extend(points.iter().flat_map(|it| it.volumes.keys()).map(|it| it.clone().into()));
        }
        let mut history = Self { versions, is_project, points, trash: Vec::new(), error: None };
        for id in &nodes {
            if let Ok(node) = node(store, id)
                && !history.points.is_empty()
            {
                let late = format!("node {} does not respond", node.name);
                match within(NODE_TIMEOUT, late, volumes::trash(&cx.backups, &node)).await.flatten()
                {
                    Ok(entries) => history.trash.extend(entries),
                    Err(error) => history.error = Some(error),
                }
            }
        }
        let times: Vec<_> = history.versions.iter().map(|it| history.data_time(it)).collect();
        for (event, time) in history.versions.iter_mut().zip(times) {
            event.data_time = time;
        }
        Ok(history)
    }

    /// Returns the points since a version, oldest first.
    pub(crate) fn since(&self, version: u64) -> impl Iterator<Item = &Point> {
        self.points.iter().filter(move |it| it.version >= version)
    }

    /// Whether data has been kept from the end of a version.
    pub(crate) fn has_point(&self, event: &Event) -> bool {
        event.data_time.is_some() && self.points.iter().any(|it| Some(it.version) == event.version)
    }

    /// Returns the time of a version's data, if the trash has all that later versions have changed.
    fn data_time(&self, event: &Event) -> Option<i64> {
        let (mut seen, mut time) = (BTreeSet::new(), None);
        for point in self.since(event.version?) {
            for name in point.volumes.values().flatten().filter(|it| seen.insert(*it)) {
                if !point.is_staged {
                    copies::entry_of(&self.trash, point, name)?;
                }
                time.get_or_insert(point.time / NANOS_PER_SECOND);
            }
        }
        time.filter(|_| {
            !event.has_failed || self.points.iter().any(|it| Some(it.version) == event.version)
        })
    }
}

fn of_project(record: &Record) -> Vec<Event> {
    let events = record.entries().iter().rev().map(|it| Event {
        version: Some(it.version.number),
        time: it.version.time,
        author: it.version.author.clone(),
        cause: it.version.note.clone(),
        has_failed: it.has_failed,
        ..Event::default()
    });
    events.collect()
}

/// Omits the versions that stop the job, and those with which 0.4.0 has stopped its groups.
fn of_job(session: &Session) -> NodeApiResult<Vec<Event>> {
    let (state, key) = (session.store.0.state(), &session.key);
    let deployments =
        state.deployments_by_job(key).filter(|it| it.status == DeploymentStatus::Failed);
    let mut failed: Vec<_> = deployments.map(|it| (it.job_create_index, it.job_version)).collect();
    let latest = journal::latest(&session.store, key)?;
    let changes = latest.iter().filter(|it| it.progress.status == Status::RolledBack);
    failed.extend(changes.flat_map(|it| &it.scopes).filter_map(|it| it.deployed));
    let mut all = state.job_versions(key);
    all.retain(|job| {
        !job.stop && job.task_groups.iter().all(|it| !it.meta.contains_key(PAUSED_META))
    });
    all.order_by_key(|job| std::cmp::Reverse(job.version));
    let inputs = |version: u64| {
        let before = all.iter().find(|it| it.version < version)?.version;
        variables::describe_inputs(
            state.job_submission(key, before)?,
            state.job_submission(key, version)?,
        )
    };
    let events = all.iter().map(|job| Event {
        version: Some(job.version),
        time: job.submit_time.0 / NANOS_PER_SECOND,
        cause: Image::all(job)
            .iter()
            .map(|it| short_image(&it.reference))
            .chain(inputs(job.version))
            .chain(
                latest
                    .iter()
                    .find_map(|it| crate::holds::cause(it, job))
                    .map(|it| format!("by {it:?}").to_lowercase()),
            )
            .collect::<Vec<_>>()
            .join(", "),
        has_failed: failed.contains(&(job.create_index, job.version)),
        ..Event::default()
    });
    Ok(events.collect())
}

/// Returns the backups with all data of the app that the caller may list, newest first.
pub(crate) async fn backups(session: &Session) -> Vec<Event> {
    let listed = tokio::time::timeout(BACKUPS_TIMEOUT, session.send(v1::backups())).await;
    let (key, mut events) = (&session.key, Vec::new());
    for mut backup in listed.into_iter().flatten().flatten() {
        backup.items.retain(|it| {
            it.jobs.iter().any(|id| **id == *key.id)
                && (it.namespace.is_empty() || *it.namespace == *key.namespace)
        });
        if backup.items.iter().any(stead_view::BackupItem::is_saved) {
            let has_failed = backup
                .items
                .iter()
                .any(|it| it.status() == stead_view::status::BackupItemStatus::Failed);
            let (time, cause) = (backup.time, "backup".to_owned());
            let data_time = (!has_failed).then_some(time);
            events.push(Event {
                backup: backup.id,
                time,
                cause,
                data_time,
                has_failed,
                ..Event::default()
            });
        }
    }
    events.order_by_key(|it| std::cmp::Reverse(it.time));
    events
}

/// Returns the backup that a restore selects for `time`, if the caller may list it.
pub(crate) async fn backup_at(cx: &Changes, session: &Session, time: i64) -> Option<Event> {
    let selected =
        Box::pin(stead_backup::feature::backup_at(&cx.backups, &session.key, time.max(1)));
    let id = tokio::time::timeout(BACKUPS_TIMEOUT, selected).await.ok()?.ok()?;
    let all = backups(session).await;
    let mut found = all.iter().find(|it| it.backup == id)?.clone();
    if let Some(newer) = all.iter().find(|it| found.time < it.time && it.time <= time) {
        found.cause =
            format!("Backup {} lacks some of the data, so an older one is used", newer.backup);
    }
    Some(Event { data_time: Some(found.time), has_failed: false, ..found })
}

/// `GET changes/history`.
pub(crate) async fn list(cx: &Changes, session: &Session) -> NodeApiResult<Vec<Event>> {
    let record = Record::read(&session.store, &session.key)?;
    let mut all = History::read(cx, session, &record).await?.versions;
    for other in [backups(session).await, variables::events(&session.store, &session.key)?].concat()
    {
        let at = all.iter().position(|it| it.time <= other.time).unwrap_or(all.len());
        all.insert(at, other);
    }
    Ok(all)
}
