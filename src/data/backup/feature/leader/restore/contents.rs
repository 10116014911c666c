//! Decides which items a restore writes, and on which nodes.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;
use std::sync::Arc;

use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, Node, project};
use stead_state::State;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::file_system::FileSystem;
use stead_sys::sort::Order as _;
use stead_sys::text::excerpt;

use crate::catalog::Catalog;
use crate::feature::node::Wanted;
use crate::local::uses::owner;
use crate::manifest::{Item, Kind, Status};
use crate::placement::{self, Users};
use crate::request::Request;
use crate::selection::{self, Selection, SelectionError};

pub(super) fn select<'a>(catalog: &'a Catalog, request: &Request) -> NodeApiResult<Selection<'a>> {
    selection::select(&catalog.backups, &request.subject).map_err(|error| match error {
        SelectionError::Invalid(_) => fail(ErrorKind::Invalid, error.to_string()),
        SelectionError::NotFound(_) => fail(ErrorKind::NotFound, error.to_string()),
    })
}

/// Returns the selected items, and the others that `job` needs in order to start, outermost first.
pub(super) fn wanted(
    catalog: &Catalog,
    selected: &Selection<'_>,
    request: &Request,
    job: Option<&Job>,
) -> Vec<Wanted> {
    let details = catalog.details(&selected.backup.id);
    let of_item = |item: &Item| {
        let place = details.place(item).cloned();
        let only_if_lost = if selected.items.contains(&item) {
            false
        } else {
            let job =
                job.filter(|job| item.kind == Kind::Volume && item.jobs.contains(&owner(job)))?;
            let was_directory = place.as_ref().is_some_and(|it| it.own.is_some());
            let starts_empty = (item.is_dumped || item.is_excluded())
                && (was_directory || !item.definition.is_null());
            (item.status == Status::Saved || starts_empty).then(|| !is_project_file(job, item))?
        };
        Some(Wanted {
            item: item.clone(),
            place,
            excluded: details.excluded(item),
            only_if_lost,
            only_missing: request.options.only_missing,
            newest: newest_snapshot(catalog, item),
            ..Wanted::default()
        })
    };
    let node = &request.subject.node;
    let items = selected.backup.items.iter().filter(|it| node.is_empty() || it.node_name == *node);
    let mut all: Vec<Wanted> = items.filter_map(of_item).collect();
    all.order_by(|one, other| one.item.name.cmp(&other.item.name));
    all
}

fn newest_snapshot(catalog: &Catalog, item: &Item) -> String {
    let mut all = catalog.backups.iter().flat_map(crate::manifest::Manifest::saved);
    all.find(|it| it.is_same(item)).map(|it| it.snapshot.clone()).unwrap_or_default()
}

/// Returns whether an item is a saved file in the directory of a project, which no other job uses.
fn is_project_file(job: &Job, item: &Item) -> bool {
    item.is_file
        && item.status == Status::Saved
        && item.jobs.len() == 1
        && project::directory(job).is_some_and(|dir| Path::new(&item.host_path).starts_with(dir))
}

/// An item with the node that receives it.
#[derive(Debug)]
pub(super) struct Located {
    pub wanted: Wanted,
    /// Its users at the time of the backup.
    pub users: Users,
    pub node: Arc<Node>,
}

/// Finds the node of each item. `then` is the state in the backup.
pub(super) fn locate(
    state: &State,
    then: Option<&State>,
    all: Vec<Wanted>,
    request: &Request,
) -> NodeApiResult<Vec<Located>> {
    let mut found: Vec<Located> = Vec::new();
    for wanted in all {
        let item = &wanted.item;
        let users = then.map(|then| Users::of(then, item)).unwrap_or_default();
        // A spare copy must not replace the data that a job has brought to its node since.
        let is_still_spare = Users::of(state, item).are_elsewhere(item)
            && placement::find_node(state, &item.node_id, &item.node_name).is_some();
        if users.are_elsewhere(item) && !is_still_spare {
            if !request.subject.job.is_empty() {
                continue;
            } else if !request.subject.beside && request.options.to.is_empty() {
                let text = format!("{} was not in use at the time of the backup", item.label());
                let hint = "select the node that ran the job with -node, or confirm this one with \
                            -to";
                return Err(Error::conflict(text).hint(hint).into());
            }
        }
        let node = match found.iter().find(|outer| item.offset_in(&outer.wanted.item).is_some()) {
            Some(outer) => Arc::clone(&outer.node),
            None => node_for(state, item, &users, request)?,
        };
        found.push(Located { wanted, users, node });
    }
    resolve_collisions(found, request)
}

/// Leaves one item for each volume. A copy that was in use takes precedence over a spare one.
fn resolve_collisions(mut all: Vec<Located>, request: &Request) -> NodeApiResult<Vec<Located>> {
    let yields = |it: &Located| it.wanted.only_if_lost || it.users.are_elsewhere(&it.wanted.item);
    all.order_by_key(|it| (it.wanted.item.name.clone(), yields(it)));
    let mut kept: Vec<Located> = Vec::new();
    for next in all {
        let item = &next.wanted.item;
        let collides = |other: &Located| {
            let Item { kind, name, volume_key, .. } = &other.wanted.item;
            other.node.id == next.node.id
                && (*kind, name, volume_key) == (item.kind, &item.name, &item.volume_key)
        };
        if request.subject.beside || !kept.iter().any(collides) {
            kept.push(next);
        } else if !yields(&next) {
            let text = format!(
                "the backup has {} from several nodes, whose jobs are now on {}",
                item.name, next.node.name
            );
            return Err(Error::conflict(text).hint("select one with -node").into());
        }
    }
    Ok(kept)
}

fn node_for(
    state: &State,
    item: &Item,
    users: &Users,
    request: &Request,
) -> NodeApiResult<Arc<Node>> {
    let (to, is_copy) = (&request.options.to, is_copied(item, request.subject.beside));
    let known = placement::locate(state, item, users);
    if !to.is_empty() {
        let unknown = || fail(ErrorKind::NotFound, format!("node `{}` not found", excerpt(to)));
        let named = placement::find_node(state, to, to).ok_or_else(unknown)?;
        let Some(other) = known.filter(|it| !is_copy && it.id != named.id) else {
            return Ok(named);
        };
        let text = format!("{} is on node {}", item.name, other.name);
        let hint = "omit -to, use -beside, or purge that node if it is lost";
        return Err(Error::conflict(text).hint(hint).into());
    }
    let alive: Vec<_> = state.nodes().filter(|node| placement::is_alive(node)).collect();
    let any = alive.first().filter(|_| is_copy || alive.len() == 1).map(|node| Arc::clone(node));
    known.filter(|node| !is_copy || placement::is_alive(node)).or(any).ok_or_else(|| {
        let text = format!("failed to find the node for {}", item.label());
        Error::not_found(text).hint("name it with -to").into()
    })
}

/// Returns whether an item is restored under a new name, and replaces nothing.
pub(super) fn is_copied(item: &Item, beside: bool) -> bool {
    beside || item.kind == Kind::Dump
}

/// Returns the file system that held an item on `node` in its last good backup.
pub(super) fn last_disk(catalog: &Catalog, wanted: &Wanted, node: &Node) -> Option<FileSystem> {
    let there = Item { node_name: node.name.clone(), ..wanted.item.clone() };
    let last = catalog.backups.iter().find_map(|backup| {
        catalog.details(&backup.id).place(backup.saved().find(|item| item.is_same(&there))?)
    });
    let own = wanted.place.as_ref().filter(|_| wanted.item.node_name == node.name);
    last.or(own).map(|place| place.file_system.clone())
}
