//! Finds the source node of a request, and the data and instances that move from it.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use stead_backup::feature::node::{AppDirectory, app_directories, inventory};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_inventory::system::{holds_data, is_host_file, is_system};
use stead_model::host_volume::HostVolume;
use stead_model::{JobKey, JobStatus, Node, NodeId, project};
use stead_state::State;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::text::excerpt;
use stead_view::MoveRequest;

use super::whole::Whole;
use super::{Purpose, find_node};
use crate::feature::journal::{Item, Journal, Kind};
use crate::feature::leader::remote::Remote;
use crate::feature::leader::selection::{Selection, Survey, Use, User};
use crate::feature::leader::server::Record;
use crate::feature::leader::users::{self, Located};
use crate::feature::protocol::{Action, Found};
use crate::feature::{Moves, conflict};

/// Length of the short ID that lists show for a volume.
const SHORT_ID_LENGTH: usize = 8;

/// The part of a node that moves.
#[derive(Debug)]
pub(super) struct Selected {
    pub purpose: Purpose,
    /// Whether it is a part of a move of the whole server.
    pub is_whole: bool,
    pub node: Arc<Node>,
    /// A request that names this node, and a job or a volume of the selection.
    pub request: MoveRequest,
    pub survey: Survey,
    /// The state of each item of the survey.
    pub found: Vec<Found>,
    pub selection: Selection,
    /// The mounts of paths that are not local data, and so are not copied.
    pub foreign: Vec<Use>,
}

impl Selected {
    pub(super) fn users(&self) -> impl Iterator<Item = &User> {
        self.selection.users.iter().map(|index| &self.survey.users()[*index])
    }

    /// Returns a warning for each written path that is not copied.
    pub(super) fn omissions(&self) -> BTreeSet<String> {
        let warning = |used: &Use| {
            let Found::NotLocal(reason) = &self.found[used.item] else { return None };
            let name = &self.survey.item(used.item).name;
            Some(format!(
                "{name} is not copied, because {reason}; check that the destination has it"
            ))
        };
        let skipped = self.users().flat_map(|it| &it.mounted).filter(|it| {
            self.survey.item(**it).is_written
                && matches!(self.found[**it], Found::Data(_))
                && self.survey.real(**it).is_none()
        });
        let skipped = skipped.map(|it| {
            format!(
                "{} is not copied, because `server move` has -skip for it",
                self.survey.item(*it).name
            )
        });
        self.foreign.iter().filter(|used| used.writes).filter_map(warning).chain(skipped).collect()
    }

    /// Returns the host paths that the destination must have. A task creates the sockets in its data.
    pub(super) fn shares(&self) -> Vec<Item> {
        let is_in_data = |item: &Item| {
            self.selection.items.iter().any(|it| item.path.starts_with(&self.survey.item(*it).path))
        };
        let items = self.foreign.iter().map(|used| self.survey.item(used.item));
        items.filter(|item| item.kind == Kind::HostPath && !is_in_data(item)).cloned().collect()
    }

    /// Returns a line for each item and instance, to detect changes.
    pub(super) fn outline(&self) -> BTreeSet<String> {
        let items = self.selection.items.iter().map(|index| self.survey.item(*index));
        let instances = self.users().map(|User { instance, .. }| {
            format!(
                "{}/{}.{}[{}]",
                instance.job.namespace, instance.job.id, instance.group, instance.index
            )
        });
        items
            .map(|it| format!("{} {}", it.path.display(), it.is_written))
            .chain(instances)
            .collect()
    }
}

fn namespace(request: &MoveRequest) -> &str {
    if request.namespace.is_empty() { "default" } else { &request.namespace }
}

fn is_volume(volume: &HostVolume, word: &str) -> bool {
    volume.name == word || (word.len() >= SHORT_ID_LENGTH && volume.id.starts_with(word))
}

/// Returns the only node that has the subject of the request, apart from the destination.
fn source_node(state: &State, request: &MoveRequest, all: &[Located]) -> NodeApiResult<Arc<Node>> {
    let (from, to) = (find_node(state, &request.from)?, find_node(state, &request.to)?);
    let (subject, mut nodes): (String, BTreeSet<NodeId>) = if !request.job.is_empty() {
        let key = JobKey::new(namespace(request), request.job.as_str());
        let own = all.iter().filter(|it| it.instance.job == key);
        (format!("job {}", excerpt(&request.job)), own.flat_map(|it| it.nodes.clone()).collect())
    } else if !request.volume.is_empty() && !request.volume.starts_with('/') {
        let dynamic =
            state.host_volumes(namespace(request)).filter(|it| is_volume(it, &request.volume));
        let has_static = |node: &&Arc<Node>| {
            node.host_volumes.get(&request.volume).is_some_and(|it| it.id.is_empty())
        };
        let with_static = state.nodes().filter(has_static).map(|node| node.id.clone());
        let nodes = dynamic.map(|volume| volume.node_id).chain(with_static).collect();
        (format!("host volume {}", excerpt(&request.volume)), nodes)
    } else {
        ("the data".to_owned(), from.iter().map(|node| node.id.clone()).collect())
    };
    nodes.retain(|id| from.as_ref().is_none_or(|from| from.id == *id));
    if let Some(to) = to.filter(|to| nodes.remove(&to.id) && nodes.is_empty()) {
        return Err(conflict(format!("{subject} is already on {}", to.name)));
    }
    let mut found = nodes.iter().filter_map(|id| state.node(id));
    match (found.next(), found.next()) {
        (Some(node), None) => Ok(Arc::clone(node)),
        (Some(one), Some(other)) => {
            let text =
                format!("{subject} is on several nodes, such as {} and {}", one.name, other.name);
            Err(Error::conflict(text).hint("select one with -from").into())
        }
        (None, _) => {
            let place = from.map_or_else(|| "any node".to_owned(), |node| node.name.clone());
            Err(fail(ErrorKind::NotFound, format!("{subject} was not found on {place}")))
        }
    }
}

/// Returns the index of the volume that a request names, and marks it as written.
fn named_item(request: &MoveRequest, node: &Node, items: &mut Vec<Item>) -> NodeApiResult<usize> {
    let is_it = |item: &Item| {
        item.volume()
            .is_some_and(|it| it.namespace == namespace(request) && is_volume(it, &request.volume))
    };
    let configured = node.host_volumes.get(&request.volume).filter(|info| info.id.is_empty());
    let index = match (items.iter().position(is_it), configured) {
        (Some(index), _) => index,
        (None, Some(info)) => {
            users::intern(items, Item::new(&request.volume, Kind::Static, &info.path))
        }
        (None, None) => return Err(conflict("the volume's data is not on a disk of its node")),
    };
    items[index].is_written |= !items[index].is_whole;
    Ok(index)
}

fn locate_all(store: &Store, state: &State) -> Vec<Located> {
    let jobs = state.jobs().filter(|job| job.parent_id.is_empty());
    let jobs = jobs.filter(|job| !project::is_one_off(job) || job.status != JobStatus::Dead);
    jobs.flat_map(|job| users::locate(state, job, &store.0.volume_claims(&job.key()))).collect()
}

/// Fails if an instance has left the source since `journal` was planned, as after a failover. The
/// move could otherwise overwrite the current data on its destination.
pub(crate) fn check_on_source(store: &Store, journal: &Journal) -> NodeApiResult<()> {
    for Located { instance, nodes } in locate_all(store, &store.0.state()) {
        let is_planned = journal.instances.iter().any(|it| {
            it.job == instance.job && it.group == instance.group && it.index == instance.index
        });
        if is_planned && !nodes.is_empty() && !nodes.contains(&journal.source) {
            let text = format!("job {} is no longer on {}", instance.job.id, journal.view.from);
            return Err(Error::conflict(text).hint("see `stead job status`").into());
        }
    }
    Ok(())
}

/// Returns the selection of a request, or `None` for the drain of a node with no data left.
pub(super) async fn select(
    cx: &Moves,
    store: &Store,
    request: &MoveRequest,
    purpose: Purpose,
) -> NodeApiResult<Option<Selected>> {
    let state = store.0.state();
    let mut located = locate_all(store, &state);
    if purpose == Purpose::Move
        && let Some(from) = find_node(&state, &request.from)?
    {
        // Nothing records the node of a periodic or parameterized job whose runs were collected.
        let key = JobKey::new(namespace(request), request.job.as_str());
        let is_parent = state.job(&key).is_some_and(|job| job.is_parent());
        for it in located
            .iter_mut()
            .filter(|it| is_parent && it.instance.job == key && it.nodes.is_empty())
        {
            it.nodes.insert(from.id.clone());
        }
    }
    let node = source_node(&state, request, &located)?;
    let to = find_node(&state, &request.to)?.filter(|_| purpose == Purpose::Move);
    let record = to.map(|to| Record::between(store, &node.id, &to.id)).transpose()?.flatten();
    let inputs = Inputs { request, purpose, record: record.as_ref() };
    let Surveyed { node, survey, found, uses, named, .. } =
        Box::pin(survey(cx, store, node, located, inputs)).await?;
    let mut request = MoveRequest { from: node.id.to_string(), ..request.clone() };
    let Some(seed) = seed(&survey, &mut request, named) else { return Ok(None) };
    let selection = survey.complete(seed);
    let mounts = selection.users.iter().flat_map(|user| uses[*user].clone());
    let foreign = mounts.filter(|used| matches!(found[used.item], Found::NotLocal(_))).collect();
    let is_whole = record.is_some();
    let selected = Selected { purpose, is_whole, node, request, survey, found, selection, foreign };
    check(&selected).map(|()| Some(selected))
}

#[derive(Clone, Copy)]
struct Inputs<'a> {
    request: &'a MoveRequest,
    purpose: Purpose,
    /// Set if the whole server moves.
    record: Option<&'a Record>,
}

/// All data of a node, with its users.
pub(super) struct Surveyed {
    pub node: Arc<Node>,
    pub survey: Survey,
    pub found: Vec<Found>,
    /// The mounts of each user, also of paths that are not local data.
    uses: Vec<Vec<Use>>,
    /// The item that the request names.
    named: Option<usize>,
    /// See [`Whole::left`].
    pub left: BTreeSet<String>,
}

/// Surveys the node `request.from` for a move of the whole server.
pub(super) async fn survey_whole(
    cx: &Moves,
    store: &Store,
    request: &MoveRequest,
    record: &Record,
) -> NodeApiResult<Surveyed> {
    let state = store.0.state();
    let (node, mut located) = (source_node(&state, request, &[])?, locate_all(store, &state));
    let is_parent =
        |it: &Located| state.job(&it.instance.job).is_some_and(|job| job.is_parent() && !job.stop);
    for it in located.iter_mut().filter(|it| it.nodes.is_empty() && is_parent(it)) {
        it.nodes.insert(node.id.clone());
    }
    let inputs = Inputs { request, purpose: Purpose::Move, record: Some(record) };
    survey(cx, store, node, located, inputs).await
}

/// Returns the users on `node`, and adds their data to `items`.
fn users_on(state: &State, node: &Node, located: &[Located], items: &mut Vec<Item>) -> Vec<User> {
    let here = located.iter().filter(|it| it.nodes.contains(&node.id)).map(|it| &it.instance);
    here.filter_map(|it| users::user(state.job(&it.job)?, it.clone(), node, items)).collect()
}

/// Returns the paths that the jobs on the request's destination write, apart from system jobs.
fn arrived(state: &State, request: &MoveRequest, located: &[Located]) -> Vec<PathBuf> {
    let Ok(Some(node)) = find_node(state, &request.to) else { return Vec::new() };
    let mut items = Vec::new();
    let all = users_on(state, &node, located, &mut items);
    let uses = all.iter().filter(|it| !it.is_system).flat_map(|it| &it.uses);
    let paths = uses.filter(|it| it.writes).map(|it| items[it.item].path.clone());
    paths.filter(|it| holds_data(it, true)).collect()
}

/// Returns the directories of all projects, and the other paths in the files of those that are not on
/// another node, such as a build context.
fn app_paths(store: &Store, located: &[Located], node: &Node) -> NodeApiResult<Vec<AppDirectory>> {
    let mut all = Vec::new();
    for AppDirectory { job, path } in app_directories(store)? {
        let key = JobKey::new(&job.namespace, job.id.as_str());
        let mut own = located.iter().filter(|it| it.instance.job == key).flat_map(|it| &it.nodes);
        let mut paths = Vec::new();
        if own.all(|it| *it == node.id) {
            paths = stead_project::Record::read(store, &key)?.host_paths()?;
        }
        let is_plain = |it: &Path| it.components().all(|it| it != Component::ParentDir);
        paths.retain(|it| is_plain(it) && !is_system(it) && !is_host_file(it));
        let paths = [path].into_iter().chain(paths.iter().map(|it| it.components().collect()));
        all.extend(paths.map(|path| AppDirectory { job: job.clone(), path }));
    }
    Ok(all)
}

async fn survey(
    cx: &Moves,
    store: &Store,
    node: Arc<Node>,
    located: Vec<Located>,
    Inputs { request, purpose, record }: Inputs<'_>,
) -> NodeApiResult<Surveyed> {
    let state = store.0.state();
    let mut items = users::dynamic_items(&state, &node);
    let mut all = users_on(&state, &node, &located, &mut items);
    for user in &mut all {
        if purpose == Purpose::Standby {
            user.moves_with_job = true;
        } else if user.obstacle.is_none() {
            user.obstacle = users::stop_obstacle(&state, &user.instance);
        }
    }
    let remote = Remote { cx, store, node: &node.id, move_id: "" };
    let inventory = remote.watched(inventory(&cx.backups, &node)).await?;
    users::add_inventory(&inventory, &mut all, &mut items);
    let mut whole = record.map(|record| Whole::new(record, arrived(&state, request, &located)));
    if let Some(whole) = &mut whole {
        whole.extend(&node, &inventory, &app_paths(store, &located, &node)?, &mut all, &mut items);
    }
    let is_path = whole.is_some() && request.volume.starts_with('/');
    let named =
        (!request.volume.is_empty() && !is_path).then(|| named_item(request, &node, &mut items));
    let mut named = named.transpose()?;
    for used in all.iter().flat_map(|user| &user.uses) {
        items[used.item].is_written |= used.writes;
    }
    let mut found: Vec<Found> = Vec::new();
    loop {
        let first = found.len();
        found.extend(remote.call::<Vec<_>>(Action::InspectSource(items[first..].to_vec())).await?);
        if found.len() != items.len() {
            let text = format!("invalid response of node {}", node.name);
            return Err(fail(ErrorKind::Internal, text));
        }
        Whole::add_mounts(first, &found, &mut all, &mut items);
        if found.len() == items.len() {
            break;
        }
    }
    let real = items.iter().zip(&found).map(|(item, found)| match found {
        Found::Data(data) => Some(data.real.clone()),
        Found::Refused(_) => Some(item.path.clone()),
        Found::Missing | Found::NotLocal(_) => None,
    });
    let mut real: Vec<_> = real.collect();
    let mounted = |user: &User| {
        let is_kept = |it: &Use| whole.as_ref().is_none_or(|whole| whole.needs(it, user, &items));
        user.uses.iter().copied().filter(is_kept).collect()
    };
    let uses = all.iter().map(mounted).collect();
    if let Some(whole) = &mut whole {
        whole.arrange(&found, &mut real, &mut all, &mut items);
        named = named.or_else(|| items.iter().position(|it| is_path && it.name == request.volume));
    }
    let left = whole.map(|it| it.left).unwrap_or_default();
    Ok(Surveyed { node, survey: Survey::new(items, real, all), found, uses, named, left })
}

/// Returns the start of the selection. A request that names only a node is given a subject.
fn seed(survey: &Survey, request: &mut MoveRequest, named: Option<usize>) -> Option<Selection> {
    if let Some(item) = named.filter(|it| survey.real(*it).is_some() || !survey.item(*it).is_whole)
    {
        return Some(Selection { items: [item].into(), ..Selection::default() });
    }
    if request.job.is_empty() {
        let next = request.volume.is_empty().then(|| survey.next_to_evacuate()).flatten()?;
        let Some(user) = next.users.first() else {
            let item = survey.item(*next.items.first()?);
            request.volume.clone_from(item.volume().map_or(&item.name, |it| &it.id));
            request.namespace = item.volume().map(|it| it.namespace.clone()).unwrap_or_default();
            return Some(next);
        };
        let key = &survey.users()[*user].instance.job;
        (request.namespace, request.job) = (key.namespace.to_string(), key.id.to_string());
    }
    let key = JobKey::new(namespace(request), request.job.as_str());
    let own = survey.users().iter().enumerate().filter(|(_, user)| user.instance.job == key);
    Some(Selection { users: own.map(|(index, _)| index).collect(), ..Selection::default() })
}

fn check(selected: &Selected) -> NodeApiResult<()> {
    let verb = selected.purpose.verb();
    for User { instance, obstacle, .. } in selected.users() {
        if let Some(reason) = obstacle {
            return Err(conflict(format!("failed to {verb} job {}: {reason}", instance.job.id)));
        }
    }
    for index in &selected.selection.items {
        let reason = match &selected.found[*index] {
            Found::Data(_) => continue,
            Found::Missing => "its path does not exist",
            Found::NotLocal(reason) | Found::Refused(reason) => reason,
        };
        let (name, node) = (&selected.survey.item(*index).name, &selected.node.name);
        return Err(conflict(format!("failed to {verb} {name} from {node}: {reason}")));
    }
    Ok(())
}
