//! Checks that a node can take the selected data and run its jobs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use stead_backup::feature::node::trash;
use stead_feature::{Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_model::host_volume::plugin_attribute;
use stead_model::node::Eligibility;
use stead_model::reason::Filter;
use stead_model::volume_claim::VolumeLocality;
use stead_model::{AllocMetric, Allocation, ClientStatus, JobKey, Node, project};
use stead_state::{Operation, State};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::sort::Order as _;
use stead_view::{Move, MoveRequest};

use super::source::Selected;
use super::{Purpose, read_only, snapshots, start};
use crate::feature::journal::{Instance, Item, Journal, Kind, Step};
use crate::feature::leader::claims::{self, Placement};
use crate::feature::leader::remote::Remote;
use crate::feature::leader::selection::{Use, User};
use crate::feature::leader::server::Seal;
use crate::feature::leader::{constraints, jobs, users};
use crate::feature::protocol::{Action, Data, Found};
use crate::feature::{Moves, conflict};

/// Maximum number of volumes and host paths in one move.
const MAX_ITEMS: usize = 64;

/// The items to copy, by their index in the survey.
type Copies = BTreeMap<usize, Item>;

/// Returns the journal of a move to `node`.
pub(super) async fn fit(
    cx: &Moves,
    store: &Store,
    selected: &Selected,
    node: &Arc<Node>,
) -> NodeApiResult<Journal> {
    if !node.is_ready() {
        return Err(conflict(format!("node {} is down, draining or ineligible", node.name)));
    }
    let mut journal = fit_data(cx, store, selected, node).await?;
    if !journal.items.is_empty() {
        // This also refuses a node that has no trash, and would delete data at once.
        let (here, there) =
            (trash(&cx.backups, &selected.node).await?, trash(&cx.backups, node).await?);
        let snapshots = snapshots::following(&journal.items, &here, &there);
        journal.items.extend(snapshots);
    }
    start::check_shares(cx, store, selected, node).await?;
    start::check_start(cx, store, &journal).await.map(|()| journal)
}

/// Like [`fit`], without update snapshots, and whether or not the jobs can run on `node`.
pub(super) async fn fit_data(
    cx: &Moves,
    store: &Store,
    selected: &Selected,
    node: &Arc<Node>,
) -> NodeApiResult<Journal> {
    let indexes: Vec<usize> = selected.selection.items.iter().copied().collect();
    let roots: Vec<usize> = selected.survey.roots().filter(|_| selected.is_whole).collect();
    if indexes.iter().filter(|it| !selected.is_whole || roots.contains(it)).count() > MAX_ITEMS {
        return Err(conflict(format!(
            "more than {MAX_ITEMS} volumes and paths must move together"
        )));
    }
    let items = indexes.iter().map(|index| placed(selected.survey.item(*index), node));
    let items = items.collect::<NodeApiResult<Vec<_>>>()?;
    let remote = Remote { cx, store, node: &node.id, move_id: "" };
    let found: Vec<Found> = remote.call(Action::InspectTarget(items.clone())).await?;
    if found.len() != items.len() {
        return Err(fail(ErrorKind::Internal, format!("invalid response of node {}", node.name)));
    }
    let (state, mut copies, mut warnings) = (store.0.state(), Copies::new(), Vec::new());
    let (mut seals, mut edited) = (Vec::new(), Vec::new());
    for ((index, item), there) in indexes.into_iter().zip(items).zip(found) {
        let (name, here) = (item.name.clone(), &selected.found[index]);
        let follows_jobs = read_only::follows_jobs(&state, selected, node, &item);
        let compared = read_only::compare(remote, selected, index, &item, &there).await?;
        if item.is_whole && roots.contains(&index) {
            let path = selected.survey.real(index).unwrap_or(&item.path).to_owned();
            seals.push(Seal { path, cuts: item.cuts.clone(), time: compared.unwrap_or_default() });
        }
        if compared.is_some() {
            continue;
        }
        let refused = |reason| {
            let (verb, to) = (selected.purpose.verb(), &node.name);
            conflict(format!("failed to {verb} {name} to {to}: {reason}"))
        };
        let copy = decide(item, here, &there, selected, follows_jobs).map_err(refused)?;
        let warning = read_only::warning(selected, index, node, &there, copy.is_some());
        if let (Some(_), Found::Data(here), Found::Data(there)) = (&warning, here, &there) {
            edited.extend((follows_jobs && there.modified > here.modified).then_some(name));
        }
        warnings.extend(warning);
        copies.extend(copy.map(|item| (index, item)));
    }
    let mut plan = journal(&state, selected, node, &copies)?;
    plan.view.warnings.extend(warnings);
    Ok(Journal { seals, edited, ..plan })
}

/// Returns an item with its path on `node`.
fn placed(item: &Item, node: &Node) -> NodeApiResult<Item> {
    let (name, node_name) = (&item.name, &node.name);
    let target_path = match &item.kind {
        Kind::Static => {
            let Some(info) = node.host_volumes.get(name).filter(|info| info.id.is_empty()) else {
                let text = format!("node {node_name} has no host volume {name}");
                let hint = "add a `host_volume` block with an empty directory to its configuration";
                return Err(Error::conflict(text).hint(hint).into());
            };
            PathBuf::from(&info.path)
        }
        Kind::Dynamic(volume)
            if item.has_plugin()
                && !node.attributes.contains_key(&plugin_attribute(&volume.plugin_id)) =>
        {
            let plugin = &volume.plugin_id;
            return Err(conflict(format!(
                "node {node_name} lacks the plugin {plugin} of volume {name}"
            )));
        }
        Kind::Dynamic(_) | Kind::HostPath | Kind::Snapshot(_) => item.path.clone(),
    };
    Ok(Item { target_path, ..item.clone() })
}

/// Returns the item to copy, or `None` if the destination has its own version of read-only data.
fn decide(
    item: Item,
    here: &Found,
    there: &Found,
    selected: &Selected,
    follows_jobs: bool,
) -> Result<Option<Item>, String> {
    let Found::Data(here) = here else { return Ok(None) };
    let path = item.target_path.display();
    let (overwrite, hint) = match selected.purpose {
        Purpose::Move if item.is_whole => (
            selected.request.overwrite,
            "-overwrite moves its content to the trash, and -skip leaves the path out",
        ),
        Purpose::Move => (selected.request.overwrite, "-overwrite moves its content to the trash"),
        Purpose::Standby => {
            (!item.is_written, "move its content elsewhere, or name another standby")
        }
    };
    let can_stand_in = |there: &Data| {
        if item.is_whole {
            // The comparison has found a difference.
            false
        } else if follows_jobs {
            // An equal file may be edited before the last pass of this plan.
            there.identity == here.identity
        } else if item.is_project_file {
            read_only::is_same(here, there)
        } else {
            !there.is_empty || here.is_empty
        }
    };
    let is_new = match there {
        Found::Missing => true,
        Found::NotLocal(reason) if item.is_whole => {
            return Err(format!("{reason}; hint: copy it yourself, and leave it out with -skip"));
        }
        Found::NotLocal(_) if !item.is_written => return Ok(None),
        Found::Refused(reason) | Found::NotLocal(reason) => return Err(reason.clone()),
        Found::Data(there) if !item.is_written && can_stand_in(there) => return Ok(None),
        Found::Data(there) if there.identity == here.identity => {
            return Err(format!("{path} is the same directory on both nodes"));
        }
        Found::Data(there) if there.is_file != here.is_file => {
            return Err(format!("{path} is a file on one node and a directory on the other"));
        }
        Found::Data(there) if !there.is_empty && !overwrite => {
            return Err(format!("{path} is not empty; hint: {hint}"));
        }
        Found::Data(_) => false,
    };
    let has_same_path = item.path == item.target_path && selected.purpose == Purpose::Move;
    let parents = if has_same_path { here.parents.clone() } else { Vec::new() };
    Ok(Some(Item { is_new, is_file: here.is_file, parents, ..item }))
}

/// Returns the copies that are not within another.
fn outermost(selected: &Selected, copies: &Copies) -> NodeApiResult<Vec<Item>> {
    let survey = &selected.survey;
    // Of two items with one path, a dynamic volume or else the first is the outer one.
    let rank = |index: usize| (survey.real(index), survey.item(index).volume().is_none(), index);
    let mut sorted: Vec<usize> = copies.keys().copied().collect();
    sorted.order_by_key(|index| rank(*index));
    let mut kept: Vec<(usize, Item)> = Vec::new();
    for index in sorted {
        let inner = &copies[&index];
        let mut outers = kept.iter_mut();
        let found = outers.find_map(|(outer, item)| Some((survey.offset(index, *outer)?, item)));
        let Some((offset, outer)) = found else {
            kept.push((index, inner.clone()));
            continue;
        };
        let follows = inner.volume().is_none()
            && !outer.has_plugin()
            && inner.path == outer.path.join(offset)
            && inner.target_path == outer.target_path.join(offset);
        if !follows {
            let (inner, outer) = (&inner.name, &outer.name);
            return Err(conflict(format!("failed to move {inner}: it is a part of {outer}")));
        }
        outer.is_written |= inner.is_written;
    }
    Ok(kept.into_iter().map(|(_, item)| item).collect())
}

fn journal(
    state: &State,
    selected: &Selected,
    node: &Node,
    copies: &Copies,
) -> NodeApiResult<Journal> {
    // Only a writer of a static volume on a node with safe defaults has a claim of its own.
    let lacks_claim = |used: &Use| {
        copies.get(&used.item).is_some_and(|item| match item.kind {
            Kind::Dynamic(_) | Kind::Snapshot(_) => false,
            Kind::Static => {
                !used.writes || VolumeLocality::of(node, &item.name) != Some(VolumeLocality::Local)
            }
            Kind::HostPath => true,
        })
    };
    let instance = |User { instance, uses, .. }: &User| Instance {
        is_tied: instance.is_tied || uses.iter().any(lacks_claim),
        ..instance.clone()
    };
    let (source, items) = (&selected.node, outermost(selected, copies)?);
    let statics = copies.values().filter(|item| item.kind == Kind::Static);
    let mut journal = Journal {
        view: Move {
            status: Move::PLANNED.to_owned(),
            from: source.name.clone(),
            to: node.name.clone(),
            volumes: items.iter().map(|item| item.name.clone()).collect(),
            started: now(),
            warnings: selected.omissions().into_iter().collect(),
            ..Move::default()
        },
        step: Step::Queued,
        no_trash: false,
        is_directed: false,
        is_late: false,
        resumed: None,
        pins: Vec::new(),
        seals: Vec::new(),
        broken: Vec::new(),
        edited: Vec::new(),
        request: MoveRequest { to: node.id.to_string(), ..selected.request.clone() },
        source: source.id.clone(),
        target: node.id.clone(),
        items,
        static_volumes: statics.map(|item| item.name.clone()).collect(),
        instances: selected.users().map(instance).collect(),
        outline: selected.outline(),
        substitutions: constraints::substitutions(source, node),
        planned_index: state.index(),
    };
    journal.view.jobs = journal.jobs().iter().map(|key| key.id.to_string()).collect();
    if selected.purpose == Purpose::Move {
        describe_jobs(state, selected, node, &mut journal);
    }
    Ok(journal)
}

/// Adds the groups that are broken, and the warnings about the jobs.
fn describe_jobs(state: &State, selected: &Selected, node: &Node, journal: &mut Journal) {
    let source = &selected.node;
    for key in journal.jobs() {
        let broken = state.job(&key).map(|job| jobs::broken_groups(state, job)).unwrap_or_default();
        journal.broken.extend(broken.into_iter().map(|group| (key.clone(), group)));
        if state.job(&key).is_some_and(|job| project::is_project(job)) {
            let text = "lose their files outside volumes, and those that have exited run again";
            journal.view.warnings.push(format!("the containers of {} {text}", key.id));
        }
        let job = state.job(&key).filter(|job| !project::is_project(job));
        if job.is_some_and(|job| constraints::rewrite(job, &journal.substitutions).is_some()) {
            journal.view.warnings.push(format!(
                "job {} has a constraint for {}, which the move changes to {}; change its job file too",
                key.id, source.name, node.name
            ));
        }
    }
    if !selected.is_whole {
        journal.view.warnings.extend(users::unknown_files(state, &journal.instances));
    }
    if source.scheduling_eligibility != Eligibility::Eligible
        && !jobs::on_source(state, journal).is_empty()
    {
        let text = "is ineligible, so its jobs cannot start there again if the move fails";
        journal.view.warnings.push(format!("node {} {text}", source.name));
    }
}

/// Returns the changes that the move would make to the state.
fn rehearsal(state: &State, journal: &Journal, target: &Node) -> Vec<Operation> {
    let mut node = target.clone();
    let volumes = journal.items.iter().filter_map(Item::volume);
    node.host_volumes.extend(volumes.map(|volume| (volume.node_key(), volume.node_info())));
    let stopped = jobs::on_source(state, journal);
    let ended = |alloc: &&Arc<Allocation>| Allocation {
        client_status: ClientStatus::Complete,
        ..Allocation::clone(alloc)
    };
    let mut changes = vec![
        Operation::RegisterNode(Box::new(node)),
        Operation::UpdateAllocsFromClient {
            allocs: stopped.iter().map(ended).collect(),
            evals: Vec::new(),
        },
        Operation::Collect {
            allocs: stopped.iter().map(|alloc| alloc.id.clone()).collect(),
            evals: Vec::new(),
            deployments: Vec::new(),
            jobs: Vec::new(),
            nodes: Vec::new(),
        },
    ];
    let items = journal.items.iter();
    changes.extend(items.filter_map(|item| claims::relocation(state, journal, item, &target.id)));
    for mut change in claims::changes(state, journal, Placement::Target) {
        if let Operation::PutRow { check_index, .. } = &mut change {
            *check_index = None;
        }
        changes.push(change);
    }
    for key in journal.jobs() {
        let new = state.job(&key).and_then(|job| constraints::rewrite(job, &journal.substitutions));
        changes.extend(new.map(|job| Operation::RegisterJob {
            job: Box::new(job),
            submission: None,
            enforce_index: None,
            eval: None,
            first_plan: None,
        }));
    }
    changes
}

/// Fails unless the scheduler would place the running instances on the destination.
pub(crate) fn check_placement(store: &Store, journal: &Journal) -> NodeApiResult<()> {
    placements(store, journal).map(drop)
}

/// Like [`check_placement`], and returns the allocations of each job.
pub(super) fn placements(
    store: &Store,
    journal: &Journal,
) -> NodeApiResult<Vec<(JobKey, Vec<Allocation>)>> {
    let (state, mut keys, to) = (store.0.state(), journal.jobs(), &journal.view.to);
    // A job that was purged since the copy must not keep the others from failing over.
    keys.retain(|key| state.job(key).is_some());
    let target =
        state.node(&journal.target).ok_or_else(|| conflict(format!("node {to} was removed")))?;
    let results = store.0.simulate(rehearsal(&state, journal, target), &keys);
    let mut placed = Vec::new();
    for (key, result) in keys.iter().zip(results?) {
        for instance in journal.instances.iter().filter(|it| it.should_run && it.job == *key) {
            let name = format!("{}.{}[{}]", key.id, instance.group, instance.index);
            if result.placed.get(&name) != Some(&journal.target) {
                let reasons = result.failed.get(&instance.group).map(reasons).unwrap_or_default();
                let hint = "check the job's datacenters and node pool";
                let reasons = if reasons.is_empty() { hint } else { &reasons };
                return Err(conflict(format!("job {} cannot run on {to}: {reasons}", key.id)));
            }
        }
        placed.push((key.clone(), result.allocs));
    }
    Ok(placed)
}

/// Returns the causes of a placement failure, without those that only exclude the other nodes.
fn reasons(metric: &AllocMetric) -> String {
    let filtered =
        metric.constraint_filtered.keys().filter(|it| !Filter::of(it).is_data_elsewhere());
    let exhausted =
        metric.dimension_exhausted.keys().map(|dimension| format!("{dimension} exhausted"));
    filtered.cloned().chain(exhausted).collect::<Vec<_>>().join(", ")
}
