//! Restores the databases of a job from their dumps. The job keeps its definition, so a dump can go
//! into a newer version of its database.
//!
//! ```text
//! download ─▶ stop ─▶ swap in empty volumes ─▶ start only the databases ─▶ load ─▶ stop ─▶ start
//! ```

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey, Node, Task, TaskGroup};
use stead_operation::feature::holds::{self, Held, Until};
use stead_operation::feature::jobs::Groups;
use stead_sys::error::{Error, ErrorKind};
use stead_view::RestoreRequest;

use super::contents::{self, Located};
use super::jobs;
use crate::catalog::Catalog;
use crate::feature::Backups;
use crate::feature::leader::queue::Operation;
use crate::feature::leader::repository::on_node;
use crate::feature::node::{self, Wanted};
use crate::loader::{self, Format, Loader};
use crate::local::uses::{self, Use};
use crate::manifest::{Item, Kind};
use crate::options::Dump;
use crate::placement::Users;
use crate::request::Request;
use crate::selection::{self, Selection};
use crate::verdict::dumps;

/// The data directories of the official images, or their parents.
const DATA_DIRS: [&str; 2] = ["/var/lib/postgresql", "/var/lib/mysql"];

/// The dumps that a restore loads.
#[derive(Debug)]
pub(super) struct Load {
    pub job: JobKey,
    /// The groups of the databases.
    groups: BTreeSet<String>,
    dumps: Vec<Loaded>,
}

#[derive(Debug)]
struct Loaded {
    node: Arc<Node>,
    dump: Item,
    command: String,
    /// The host path of the emptied volume.
    volume: String,
}

/// Selects the newest dumps of the requested job. Also returns them with the volumes to empty.
pub(super) async fn plan<'a>(
    cx: &Backups,
    store: &Store,
    catalog: &'a Catalog,
    request: &Request,
) -> NodeApiResult<(Selection<'a>, Load, Vec<Located>)> {
    let refuse = |text: &str| fail(ErrorKind::Invalid, format!("failed to load a dump: {text}"));
    let named = selection::job_of(&request.subject).filter(|_| !request.subject.beside);
    let job = named
        .and_then(|it| store.0.state().job(&JobKey::new(&it.namespace, it.id.as_str())).cloned());
    let job =
        job.ok_or_else(|| refuse("the job does not exist; hint: restore it without -dump first"))?;
    let mut load = Load { job: job.key(), groups: BTreeSet::new(), dumps: Vec::new() };
    let (mut request, mut first, mut located) = (request.clone(), None, Vec::new());
    let tasks: Vec<_> = stead_model::image_pin::tasks(&job).collect();
    for (group, task) in tasks {
        let Some((dump, Dump { command, .. })) =
            dumps::declared(&job, group, task, 0).zip(Dump::of(task))
        else {
            continue;
        };
        // Only the node can read a command that is stored as a secret.
        if Loader::of(&command).is_none() && !command.starts_with("${") {
            return Err(refuse(loader::UNKNOWN));
        }
        check_alone(group, task).map_err(|it| refuse(&it))?;
        request.subject =
            RestoreRequest { volume: dump.name, job: String::new(), ..request.subject };
        let selected = contents::select(catalog, &request)?;
        (request.subject.backup_id, request.subject.time) = (selected.backup.id.clone(), 0);
        let found = contents::locate(
            &store.0.state(),
            None,
            contents::wanted(catalog, &selected, &request, None),
            &request,
        )?;
        for dump in found {
            let (wanted, node) =
                (emptied(cx, store, &dump.node, &job, group, task).await?, Arc::clone(&dump.node));
            let (item, volume) = (dump.wanted.item.clone(), wanted.item.host_path.clone());
            if Loader::of(&command).is_none() && item.reason == loader::NOT_LOADABLE {
                return Err(refuse(loader::UNKNOWN));
            }
            load.dumps.push(Loaded {
                node: Arc::clone(&node),
                dump: item,
                command: command.clone(),
                volume,
            });
            located.extend([dump, Located { wanted, users: Users::default(), node }]);
        }
        load.groups.insert(group.name.clone());
        let all =
            first.get_or_insert_with(|| Selection { job: Some(uses::owner(&job)), ..selected });
        if Loader::of(&command).is_none_or(|it| it.format != Format::PgDumpall) {
            all.warnings.push(format!(
                "any database, user or routine of {} that its dump omits stays only in the trash",
                task.name
            ));
        }
    }
    Ok((first.ok_or_else(|| refuse("no task of the job has `stead_backup_dump`"))?, load, located))
}

fn check_alone(group: &TaskGroup, task: &Task) -> Result<(), String> {
    let main = group.tasks.iter().filter(|it| it.lifecycle.is_none() && !it.is_built_in());
    if group.count != 1 || main.count() > 1 {
        return Err(format!(
            "task {} must be the only one of its group, with a count of 1",
            task.name
        ));
    }
    Ok(())
}

/// Returns the volume with the task's database, as an item without data.
async fn emptied(
    cx: &Backups,
    store: &Store,
    node: &Arc<Node>,
    job: &Job,
    group: &TaskGroup,
    task: &Task,
) -> NodeApiResult<Wanted> {
    let mut mounts = dumps::described(job, group, task, 0);
    let is_usual = |used: &Use| DATA_DIRS.iter().any(|dir| used.target.starts_with(dir));
    if mounts.iter().any(is_usual) {
        mounts.retain(is_usual);
    }
    let mut items = on_node(store, node, node::inventory(cx, node)).await?;
    items.retain(|it| {
        it.kind == Kind::Volume
            && !it.is_file
            && mounts
                .iter()
                .any(|used| it.jobs.contains(&used.job) && Path::new(&it.name) == dumps::name(used))
    });
    let [item] = items.as_slice() else {
        let text = format!("failed to find the one volume with the database of task {}", task.name);
        let hint = "start the job once, or name the volume in `stead_backup_dump_covers`";
        return Err(Error::conflict(text).hint(hint).into());
    };
    if let Some(path) = item.excluded.first() {
        let text =
            format!("{} cannot be emptied, because {path} in it is excluded or mounted", item.name);
        return Err(Error::conflict(text).hint("remove that exclusion or mount").into());
    }
    // A node of version 0.3.0 fails this request, and cannot load a dump.
    on_node(store, node, node::copies(cx, node))
        .await
        .map_err(|it| fail(it.kind, format!("{}; hint: upgrade node {}", it.text, node.name)))?;
    let place = on_node(store, node, node::describe(cx, node, &items)).await?.place(item).cloned();
    Ok(Wanted { item: item.clone(), place, ..Wanted::default() })
}

impl Load {
    /// Checks the downloaded dumps, while the job still runs.
    pub(super) async fn check(
        &self,
        cx: &Backups,
        store: &Store,
        operation: &Operation,
    ) -> NodeApiResult<()> {
        for Loaded { node, dump, command, volume } in &self.dumps {
            let step = node::DumpStep::Check {
                dump: dump.clone(),
                command: command.clone(),
                volume: volume.into(),
            };
            on_node(store, node, node::dump_step(cx, node, &operation.id, step)).await?;
        }
        Ok(())
    }

    /// Loads the dumps into the emptied volumes. The job is held before and after.
    pub(super) async fn run(
        &self,
        cx: &Backups,
        store: &Store,
        operation: &Operation,
    ) -> NodeApiResult<()> {
        let state = store.0.state();
        operation.phase("creating the database");
        // An app would create its own tables in the empty database.
        let groups = state.job(&self.job).into_iter().flat_map(|job| &job.task_groups);
        let others =
            groups.map(|it| it.name.clone()).filter(|it| !self.groups.contains(it)).collect();
        jobs::unstop(store, &self.job).await?;
        holds::hold(store, &self.job, Held::Groups(others), Until::Resumed).await?;
        let databases = Groups { job: self.job.clone(), names: self.groups.clone() };
        databases.await_healthy(cx, store, state.index(), None).await?;
        for Loaded { node, dump, .. } in &self.dumps {
            operation.phase(format!("loading {}", dump.name));
            on_node(store, node, node::load_dump(cx, node, &operation.id, dump)).await?;
        }
        holds::hold(store, &self.job, Held::Job, Until::Resumed).await?;
        Groups::all(&self.job).await_exit(store).await
    }
}
