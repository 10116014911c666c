//! Selects the data that gets a snapshot, and the groups that stop for it.
//!
//! The app is the unit: new code in any service can change the data of all of them.

use std::collections::BTreeSet;

use stead_backup::feature::node::change::{self as remote, Mount};
use stead_backup::local::contents::LARGE_BYTES;
use stead_backup::manifest::{Item, Status};
use stead_backup::options;
use stead_feature::Store;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::update_policy::snapshot_tasks;
use stead_model::{Job, Task, TaskGroup, job_meta};
use stead_operation::feature::jobs::Groups;
use stead_plan::api::Plan;
use stead_plan::compare::hint;
use stead_plan::risk::{Kind, Origin, Risk};
use stead_plan::store::{Effect, Omission, StoreLine};
use stead_server::gate::Gate;
use stead_sys::error::{Error, split_hint};
use stead_sys::escape::ShellWord;

use crate::code::Tasks;
use crate::data::{self, Volume};
use crate::journal::{Data, Scope};
use crate::{Changes, node};

const NO_SNAPSHOT: &str = "set `stead_auto_update_snapshot = \"false\"`";

/// Whether a task's key turns its snapshot off.
pub(crate) fn opts_out(job: &Job, group: &TaskGroup, task: &Task) -> bool {
    job_meta::update_snapshot(job, group, task).value() == Some(false)
}

/// Returns the reason for which a volume gets no copy, whatever space there is.
fn omission(job: &Job, volume: &Volume) -> Option<Omission> {
    let remote::Store { item, contents, has_reflinks, .. } = &volume.store;
    let wants_copy = |it: &&Mount| {
        !it.is_excluded
            && !data::task_of(job, it).is_some_and(|(group, task)| opts_out(job, group, task))
    };
    let includes = |it: &Mount| {
        data::task_of(job, it).is_some_and(|(group, task)| {
            options::is_included(job, group, task, &item.name, &it.target)
        })
    };
    if volume.writers().filter(wants_copy).count() == 0 || item.is_excluded() {
        return Some(Omission::Excluded);
    }
    if item.status == Status::Skipped {
        return Some(Omission::NotLocal);
    }
    let is_library = contents.is_some_and(|it| it.bytes > LARGE_BYTES && it.database.is_none());
    (is_library && !has_reflinks && !volume.writers().any(includes)).then_some(Omission::Large)
}

/// Fails if a rollback could not return the data.
fn check(volume: &Volume) -> NodeApiResult<()> {
    let Item { name, status, reason, .. } = &volume.store.item;
    if let Some(job) = volume.other_user().filter(|it| data::is_one_off(it)) {
        let text =
            format!("a container of `compose run` uses {name}, so a rollback could not restore it");
        let hint = format!("wait until it exits, or run `stead job stop {}`", ShellWord(&job.id));
        return Err(Error::conflict(text).hint(hint).into());
    }
    if *status == Status::Failed {
        return Err(Error::conflict(format!("failed to copy {name}: {reason}")).into());
    }
    Ok(())
}

/// Returns the names under which the plan lists the files of tasks that can write any path.
pub(crate) fn unknown(job: &Job) -> impl Iterator<Item = String> {
    let mounts =
        stead_inventory::of_job(job).filter(|it| it.kind == stead_inventory::Kind::Unknown);
    mounts.map(|it| it.name).collect::<BTreeSet<_>>().into_iter()
}

/// The snapshot of one job, as it is added to a change.
pub(crate) struct Selection<'a> {
    pub(crate) cx: &'a Changes,
    pub(crate) store: &'a Store,
    pub(crate) origin: Origin,
    pub(crate) job: &'a Job,
    pub(crate) scope: &'a mut Scope,
    pub(crate) data: &'a mut Data,
    pub(crate) plan: &'a mut Plan,
}

impl Selection<'_> {
    /// Adds the job's data to the snapshot, and returns it.
    pub(crate) async fn select(mut self) -> NodeApiResult<Vec<Volume>> {
        let (job, is_declared) = (self.job, !data::declared(self.job).is_empty());
        if job.is_parent() && !is_declared {
            return Ok(Vec::new());
        }
        let (volumes, unfit) = match Box::pin(self.survey()).await {
            Ok(found) => found,
            Err(_) if !is_declared && self.origin != Origin::Update => return Ok(Vec::new()),
            Err(error) => return self.omit(&job.id, error).map(|()| Vec::new()),
        };
        let is_copied = |it: &Volume| {
            self.omission(it).is_none()
                && check(it).is_ok()
                && !unfit.contains(&it.store.item.host_path)
        };
        let copied: Vec<&Volume> = volumes.iter().filter(|it| is_copied(it)).collect();
        for volume in &volumes {
            let is_outer = |it: &&&Volume| {
                it.node == volume.node && volume.store.within.contains(&it.store.item.host_path)
            };
            // The copy of a directory has everything within it, and its return replaces that too.
            let is_inside_own = copied.iter().filter(is_outer).any(|it| !it.is_shared(job));
            let effect = match self.omission(volume) {
                Some(_) if is_inside_own => Effect::Snapshot,
                Some(Omission::NoSnapshot) if volume.may_have_database() => {
                    let cause = "a rollback would have to stop a task with a sticky disk";
                    self.add_risk(volume.name(), cause, NO_SNAPSHOT);
                    Effect::LeftOut(Omission::NoSnapshot)
                }
                Some(cause) => Effect::LeftOut(cause),
                None => self.add(volume, unfit.contains(&volume.store.item.host_path))?,
            };
            if let Effect::LeftOut(cause) = effect {
                self.data.left_out.insert(volume.name().to_owned(), cause);
            }
            self.plan.stores.push(volume.line(effect));
        }
        for name in unknown(job).filter(|_| !volumes.is_empty()) {
            self.plan.stores.push(StoreLine::new(&name, Effect::LeftOut(Omission::Unknown)));
            self.data.left_out.insert(name, Omission::Unknown);
        }
        Ok(volumes)
    }

    /// Like [`omission`]. A rollback could not stop an unchanged group without losing its sticky disk.
    fn omission(&self, volume: &Volume) -> Option<Omission> {
        let others = volume.users().filter(|it| !self.scope.renewed.contains(*it));
        let is_pinned = self.check_stop(others.map(str::to_owned).collect()).is_err();
        omission(self.job, volume).or_else(|| is_pinned.then_some(Omission::NoSnapshot))
    }

    fn check_stop(&self, names: BTreeSet<String>) -> NodeApiResult<()> {
        if names.is_empty() {
            return Ok(());
        }
        Groups { job: self.job.key(), names }.check_stop(&self.store.0.state(), NO_SNAPSHOT)
    }

    /// Returns the job's data, and the host paths of that whose copy does not fit.
    async fn survey(&self) -> NodeApiResult<(Vec<Volume>, Vec<String>)> {
        let Self { cx, store, job, .. } = *self;
        store.require(Gate::CHANGES)?;
        let (volumes, mut unfit) =
            (data::written(cx, store, job, &self.scope.nodes).await?, Vec::new());
        for id in &self.scope.nodes {
            let wanted = volumes.iter().filter(|it| it.node == *id && self.omission(it).is_none());
            let paths: Vec<_> = wanted.map(|it| it.store.item.host_path.clone()).collect();
            if !paths.is_empty() {
                self.check_stop(self.scope.renewed.clone())?;
                let jobs = std::slice::from_ref(job);
                unfit.extend(remote::unfit(&cx.backups, &node(store, id)?, jobs, &paths).await?);
            }
        }
        Ok((volumes, unfit))
    }

    fn add(&mut self, volume: &Volume, is_unfit: bool) -> NodeApiResult<Effect> {
        let name = volume.name();
        if let Err(error) = check(volume) {
            return self.omit(name, error).map(|()| Effect::LeftOut(Omission::NoSnapshot));
        }
        if is_unfit {
            let effect = if volume.may_have_database() {
                self.data.omitted.push(name.to_owned());
                "this change cannot be undone"
            } else {
                "a rollback or an undo leaves it as it is"
            };
            let message = format!("a snapshot of {name} does not fit, so {effect}");
            let hint = hint(Kind::NoWayBack, self.origin);
            self.plan.risks.push(Risk::new(Kind::NoWayBack, name, message, hint));
            return Ok(Effect::LeftOut(Omission::Unfit));
        }
        if volume.is_shared(self.job) {
            self.data.add_shared(volume);
            return Ok(Effect::SharedSnapshot);
        }
        self.data.add_own(self.scope, volume);
        Ok(Effect::Snapshot)
    }

    /// Leaves data out of the snapshot. An image update fails instead, because it is retried.
    fn omit(&mut self, name: &str, error: NodeApiError) -> NodeApiResult<()> {
        if self.origin == Origin::Update {
            return Err(error);
        }
        let (cause, hint) = split_hint(&error.text);
        self.add_risk(name, cause, hint.unwrap_or("try again later"));
        Ok(())
    }

    /// Notes data without which no store may return unasked.
    fn add_risk(&mut self, name: &str, cause: &str, hint: &str) {
        let message = format!("{name} gets no snapshot, so the change cannot be undone: {cause}");
        self.plan.risks.push(Risk::new(Kind::NoWayBack, name, message, hint));
        self.data.omitted.push(name.to_owned());
        self.data.left_out.insert(name.to_owned(), Omission::NoSnapshot);
    }
}

/// Selects the groups that stop for a snapshot: those that use the data and are replaced or
/// removed. Other writers are frozen, unless `stops_all` or a `dependencies` policy stops them too.
pub(crate) fn select_stopped(scope: &mut Scope, job: &Job, renewed: &Tasks, stops_all: bool) {
    if scope.halted.is_empty() {
        return;
    }
    let ends = |name: &&String| scope.renewed.contains(*name) || job.group(name).is_none();
    scope.stopped = scope.halted.iter().filter(ends).cloned().collect();
    scope.halted.extend(scope.renewed.clone());
    if stops_all || renewed.iter().any(|(group, task)| snapshot_tasks(job, group, task).len() > 1) {
        scope.stopped.clone_from(&scope.halted);
    }
    // A new version replaces no run of a periodic job.
    if job.is_parent() && !stops_all {
        scope.stopped.clear();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use stead_backup::feature::node::change::Extent;
    use stead_backup::local::contents::{Contents, Database};
    use stead_backup::local::uses::{self, Source};

    use super::*;

    fn job(meta: &Value) -> Job {
        let description = format!("{}/srv/app", stead_model::project::DESCRIPTION);
        serde_json::from_value(json!({
            "ID": "app", "Meta": {"stead_project": "app"}, "UI": {"Description": description},
            "TaskGroups": [{"Name": "web", "Tasks": [{"Name": "web", "Meta": meta}]}],
        }))
        .unwrap()
    }

    /// Returns a directory that the job writes at `/library`.
    fn volume(job: &Job, path: &str, bytes: u64, database: Option<Database>) -> Volume {
        let (name, host_path) = (path.to_owned(), path.to_owned());
        let mount = Mount {
            job: uses::owner(job),
            group: "web".into(),
            task: "web".into(),
            source: Source::Path(path.into()),
            target: "/library".into(),
            writes: true,
            extent: Extent::Whole,
            is_excluded: false,
        };
        let store = remote::Store {
            item: Item { name, host_path, status: Status::Saved, ..Item::default() },
            mounts: vec![mount],
            contents: Some(Contents { bytes, database, ..Contents::default() }),
            ..remote::Store::default()
        };
        Volume::new("node".into(), store, job)
    }

    #[test]
    fn only_a_large_store_that_needs_a_full_copy_and_has_no_database_is_left_out() {
        let (large, include) = (LARGE_BYTES + 1, "stead_snapshot_include");
        for (meta, bytes, database, has_reflinks, expected) in [
            (json!({}), LARGE_BYTES, None, false, None),
            (json!({}), large, None, false, Some(Omission::Large)),
            (json!({}), large, None, true, None),
            (json!({}), large, Some(Database::Embedded), false, None),
            (json!({include: "/library"}), large, None, false, None),
            (json!({include: "/other"}), large, None, false, Some(Omission::Large)),
            (
                json!({"stead_auto_update_snapshot": "false"}),
                1,
                None,
                false,
                Some(Omission::Excluded),
            ),
        ] {
            let job = job(&meta);
            let mut volume = volume(&job, "/mnt/films", bytes, database);
            volume.store.has_reflinks = has_reflinks;
            assert_eq!(omission(&job, &volume), expected, "{meta} {bytes} {database:?}");
        }
    }

    #[test]
    fn a_reader_of_a_parent_shares_a_library_but_not_an_apps_own_data() {
        let job = job(&json!({}));
        for (path, database, extent, writes, is_shared) in [
            ("/mnt/media/downloads", None, Extent::Parent, false, true),
            ("/mnt/media/db", Some(Database::Server), Extent::Parent, false, false),
            ("/srv/app/uploads", None, Extent::Parent, false, false),
            ("/srv/app/uploads", None, Extent::Parent, true, true),
            ("/srv/app/uploads", None, Extent::Part, false, true),
        ] {
            let mut volume = volume(&job, path, 1, database);
            assert!(!volume.is_shared(&job));
            let mut other = Mount { extent, writes, ..volume.store.mounts[0].clone() };
            other.job.id = "other".into();
            volume.store.mounts.push(other);
            assert_eq!(volume.is_shared(&job), is_shared, "{path} {extent:?} {writes}");
        }
    }
}
