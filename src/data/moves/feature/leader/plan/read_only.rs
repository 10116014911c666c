//! Decides about read-only data of which the destination has a version too.

use std::path::Path;

use stead_backup::local::inventory::is_system;
use stead_http::node_api::NodeApiResult;
use stead_model::{JobKey, Node, project};
use stead_state::State;

use super::Purpose;
use super::source::Selected;
use crate::feature::journal::{Instance, Item};
use crate::feature::leader::remote::Remote;
use crate::feature::leader::users;
use crate::feature::protocol::{Data, Found};
use crate::feature::standby::record::Set;

pub(super) fn is_same(here: &Data, there: &Data) -> bool {
    there.identity == here.identity || (here.digest.is_some() && there.digest == here.digest)
}

/// Compares an item that moves with its server with the `target`'s version. Returns the source's time
/// before that, unless the item needs a copy.
pub(super) async fn compare(
    target: Remote<'_>,
    selected: &Selected,
    index: usize,
    item: &Item,
    there: &Found,
) -> NodeApiResult<Option<i64>> {
    let here = match &selected.found[index] {
        Found::Data(here) if item.is_whole && !item.is_written => here,
        _ => return Ok(None),
    };
    let source = Remote { node: &selected.node.id, ..target };
    let path = match there {
        Found::Data(it) if it.identity == here.identity || (it.is_file && is_same(here, it)) => {
            return Ok(Some(source.scan(Vec::new()).await?.0));
        }
        Found::Data(it) if !it.is_empty => &it.real,
        Found::NotLocal(_) => &item.target_path,
        _ => return Ok(None),
    };
    let tree = |path: &Path| vec![(path.to_owned(), item.cuts.clone())];
    let ((time, ours), (_, theirs)) =
        tokio::try_join!(source.scan(tree(&here.real)), target.scan(tree(path)))?;
    let is_equal = ours.iter().zip(&theirs).all(|(one, other)| one.digest == other.digest);
    Ok((is_equal || here.is_empty).then_some(time))
}

/// Returns whether a failover replaces the version of `item` on `node`. Other paths may belong to
/// the host, as `/etc/passwd` does, or to another job.
pub(super) fn follows_jobs(state: &State, selected: &Selected, node: &Node, item: &Item) -> bool {
    if selected.purpose != Purpose::Standby || item.is_written {
        return false;
    }
    let jobs: Vec<JobKey> = selected.users().map(|user| user.instance.job.clone()).collect();
    let mut dirs = jobs.iter().filter_map(|key| project::directory(state.job(key)?)).map(Path::new);
    let is_in_project =
        dirs.any(|dir| dir.is_absolute() && !is_system(dir) && item.path.starts_with(dir));
    let place = (node.id.clone(), item.target_path.clone());
    let was_left = |set: &Set| jobs.contains(&set.owner) && set.left_behind.contains(&place);
    let is_own = is_in_project || Set::all(state).iter().any(was_left);
    item.is_project_file || (is_own && !has_other_user(state, node, &jobs, &item.target_path))
}

fn has_other_user(state: &State, node: &Node, own: &[JobKey], path: &Path) -> bool {
    state.allocs_by_node_non_terminal(&node.id).any(|alloc| {
        let key = alloc.job_key();
        let Some(job) = state.job(&key).filter(|_| !own.contains(&key)) else { return false };
        let instance = Instance {
            job: job.key(),
            group: alloc.task_group.clone(),
            index: alloc.index().unwrap_or_default(),
            should_run: true,
            is_tied: false,
        };
        let mut items = users::dynamic_items(state, node);
        let user = users::user(job, instance, node, &mut items);
        user.is_some_and(|it| it.uses.iter().any(|used| items[used.item].path.starts_with(path)))
    })
}

/// Returns a warning if the two versions of a read-only item may differ.
pub(super) fn warning(
    selected: &Selected,
    index: usize,
    node: &Node,
    there: &Found,
    is_copied: bool,
) -> Option<String> {
    let (Found::Data(here), Found::Data(there)) = (&selected.found[index], there) else {
        return None;
    };
    let item = selected.survey.item(index);
    // A version that is replaced goes to the trash, so only a known difference needs a warning.
    let is_unknown = here.digest.is_none() && there.digest.is_none();
    if item.is_written
        || item.is_whole
        || (is_copied && is_unknown)
        || there.is_empty
        || is_same(here, there)
    {
        return None;
    }
    let (name, from, to) = (&item.name, &selected.node.name, &node.name);
    let differs = if here.is_file && here.digest.is_some() { "differs" } else { "may differ" };
    Some(if is_copied {
        format!(
            "{name} {differs} on {to}, and the version of {from} will replace it; if you have \
             edited it on {to}, copy it to {from} first"
        )
    } else {
        format!("{name} is not copied: the job will read the version of {to}, which {differs}")
    })
}
