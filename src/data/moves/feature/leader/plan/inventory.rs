//! Describes everything that a move of the whole server would take from a node, and what it would not.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use stead_backup::feature::node::{directory_targets, trash};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_inventory::Kind as StoreKind;
use stead_model::{Job, JobStatus, JobType, Node, port_binding, project};
use stead_view::MoveRequest;
use stead_view::server_move::{self as view, Inventory, ServerMove};

use super::source::{self, Surveyed};
use crate::feature::Moves;
use crate::feature::journal::Instance;
use crate::feature::leader::jobs;
use crate::feature::leader::remote::Remote;
use crate::feature::leader::selection::{Survey, User};
use crate::feature::leader::server::Record;
use crate::feature::protocol::{Action, Found};

async fn survey(
    cx: &Moves,
    store: &Store,
    request: &ServerMove,
    record: &Record,
) -> NodeApiResult<(Surveyed, Inventory)> {
    let request = MoveRequest {
        from: request.from.clone(),
        to: request.to.clone(),
        ..MoveRequest::default()
    };
    let mut surveyed = Box::pin(source::survey_whole(cx, store, &request, record)).await?;
    let mut found = Inventory { left: std::mem::take(&mut surveyed.left), ..Inventory::default() };
    let (state, survey) = (store.0.state(), &surveyed.survey);
    for user in survey.users() {
        let (instance, id) = (&user.instance, &user.instance.job.id);
        let Some(job) = state.job(&instance.job) else { continue };
        // The move waits for a deployment.
        let is_deploying = state.latest_deployment(&instance.job).is_some_and(|it| it.is_active());
        let obstacle = user.obstacle.as_ref().filter(|_| !user.is_system && !is_deploying);
        found.blockers.extend(obstacle.map(|reason| format!("job {id} cannot move: {reason}")));
        found.broken.extend((!jobs::broken_groups(&state, job).is_empty()).then(|| id.to_string()));
        let networks = job.task_groups.iter().flat_map(|it| &it.networks).filter(|_| !job.stop);
        let ports = networks.flat_map(|it| it.reserved_ports.iter().chain(&it.dynamic_ports));
        let addresses = ports.filter_map(|it| port_binding::address(&it.label));
        let own = addresses.filter(|it| !it.is_loopback() && !it.is_unspecified());
        found.addresses.extend(own.map(|it| (id.to_string(), it)));
        let would_start = !job.stop && (job.is_parent() || job.status != JobStatus::Dead);
        if stead_inventory::of_job(job).any(|it| it.kind == StoreKind::Unknown) {
            let named = if record.added.is_empty() { "" } else { " and the paths of -path" };
            found
                .left
                .insert(format!("the files of the raw_exec job {id} outside its volumes{named}"));
            found.unconfined.extend(would_start.then(|| id.to_string()));
        }
    }
    let moves = |path: &Path| moves(survey, record, path);
    let is_dropped = |it: &&PathBuf| !moves(it) && !record.is_skipped(it);
    found.dropped = record.planned.iter().flatten().filter(is_dropped).cloned().collect();
    // Later, the trash also has the old copies of the volumes that have moved.
    if record.planned.is_none() {
        let mut entries = trash(&cx.backups, &surveyed.node).await?;
        entries.retain(|it| !it.is_snapshot);
        let text = "the trash; first restore any entry of `stead trash list` that you need";
        found.left.extend(entries.first().map(|_| text.to_owned()));
    }
    for path in directory_targets(&cx.backups)?.iter().filter(|it| !moves(it.as_ref())) {
        found.left.insert(format!("the backups in {path}, unless the new host mounts their disk"));
    }
    Ok((surveyed, found))
}

/// Whether the real `path` is going to move, or has.
fn moves(survey: &Survey, record: &Record, path: &Path) -> bool {
    survey.roots().any(|it| survey.offset_of(path, it).is_some())
        || record.seals.iter().any(|it| it.covers(path))
}

/// The state of a node at the start of its move.
pub(crate) struct Outlook {
    pub node: Arc<Node>,
    /// Without its stores.
    pub inventory: Inventory,
    /// The real paths that move, apart from dynamic volumes.
    pub paths: Vec<PathBuf>,
    /// The instances that need files of the node, and that nothing keeps there.
    pub untied: Vec<Instance>,
}

pub(crate) async fn outlook(
    cx: &Moves,
    store: &Store,
    request: &ServerMove,
    record: &Record,
) -> NodeApiResult<Outlook> {
    let (Surveyed { node, survey, .. }, inventory) = survey(cx, store, request, record).await?;
    let (state, is_path) = (store.0.state(), |item: &usize| survey.item(*item).is_whole);
    let may_start = |job: &Arc<Job>| {
        !job.stop && !project::is_project(job) && (job.kind == JobType::Service || job.is_parent())
    };
    let is_untied = |it: &&User| {
        !it.is_system
            && !it.instance.is_tied
            && it.uses.iter().any(|used| is_path(&used.item))
            && state.job(&it.instance.job).is_some_and(may_start)
    };
    let untied = survey.users().iter().filter(is_untied).map(|it| it.instance.clone()).collect();
    let paths = survey.roots().filter(is_path).filter_map(|it| survey.real(it)).map(Path::to_owned);
    Ok(Outlook { node, inventory, paths: paths.collect(), untied })
}

pub(crate) async fn inventory(
    cx: &Moves,
    store: &Store,
    request: &ServerMove,
    record: &Record,
) -> NodeApiResult<Inventory> {
    let (Surveyed { node, survey, found: states, .. }, mut found) =
        survey(cx, store, request, record).await?;
    for path in &request.added {
        let index = (0..states.len()).find(|it| survey.item(*it).path == *path);
        let reason = match index.map(|it| &states[it]) {
            Some(Found::Missing) => "it does not exist",
            Some(Found::NotLocal(reason)) => reason,
            _ => continue,
        };
        found.blockers.insert(format!("{} cannot be copied: {reason}", path.display()));
    }
    check_choices(&survey, &states, record, &mut found);
    let (mut trees, mut measured) = (Vec::new(), Vec::new());
    for index in survey.roots() {
        let item = survey.item(index);
        if let Found::Refused(reason) = &states[index] {
            found.blockers.insert(format!("{} cannot be copied: {reason}", item.name));
        } else {
            trees.extend(survey.real(index).map(|real| (real.to_owned(), item.cuts.clone())));
            measured.push(found.stores.len());
        }
        let uses =
            |it: &&User| it.uses.iter().any(|used| survey.offset(used.item, index).is_some());
        found.stores.push(view::Store {
            name: item.name.clone(),
            path: item.path.clone(),
            cuts: item.cuts.clone(),
            jobs: survey
                .users()
                .iter()
                .filter(uses)
                .map(|it| it.instance.job.id.to_string())
                .collect(),
            bytes: 0,
            is_written: item.is_written,
            is_volume: item.volume().is_some(),
        });
    }
    let source = Remote { cx, store, node: &node.id, move_id: "" };
    for (path, job) in source.call::<Vec<(PathBuf, String)>>(Action::ListWritten).await? {
        if !moves(&survey, record, &path)
            && !record.is_skipped(&path)
            && !found.of_system_jobs.contains(&path)
        {
            let (path, job) = (path.display(), if job.is_empty() { "a job" } else { &job });
            found.left.insert(format!("{path}, which {job} has written earlier; -path moves it"));
        }
    }
    let (_, summaries) = source.scan(trees).await?;
    for (at, summary) in measured.into_iter().zip(summaries) {
        found.stores[at].bytes = summary.bytes;
        let (name, size) = (&found.stores[at].name, stead_api::size::binary(summary.linked_bytes));
        let text = format!(
            "the hard links between {name} and other paths, so {size} become separate copies"
        );
        found.left.extend((summary.linked_bytes > 0).then_some(text));
    }
    Ok(found)
}

/// Adds the consequences of the paths that the owner has named.
fn check_choices(survey: &Survey, states: &[Found], record: &Record, found: &mut Inventory) {
    for (user, index) in
        survey.users().iter().flat_map(|it| it.mounted.iter().map(move |at| (it, *at)))
    {
        let (item, job) = (survey.item(index), &user.instance.job.id);
        if !matches!(states[index], Found::Data(_)) {
            continue;
        }
        let writes = user.uses.iter().any(|it| it.item == index && it.writes);
        if item.volume().is_some() && record.skipped.contains(&item.path) {
            let hint = "hint: empty it, or remove it from the app";
            found.blockers.insert(format!("the volume {} cannot be left out; {hint}", item.name));
        } else if user.is_system && record.added.contains(&item.path) {
            let hint = "hint: stop that job for the move";
            found.blockers.insert(format!("the system job {job} uses {}; {hint}", item.name));
        } else if user.is_system {
            found
                .of_system_jobs
                .extend((writes && !record.is_skipped(&item.path)).then(|| item.path.clone()));
        } else if record.is_skipped(&item.path) && survey.real(index).is_none() {
            found.needed.insert(item.path.clone());
        }
    }
}
