//! Checks that the jobs of a plan would start on its destination, as `stead job check` does.

use std::sync::Arc;

use futures::FutureExt as _;
use stead_client::dry_run::Arrival;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::endpoint::{Endpoint, Planned};
use stead_model::{Allocation, Node, job_meta};
use stead_preflight::feature::dry_run;

use super::source::Selected;
use super::target::placements;
use crate::feature::journal::{Item, Journal};
use crate::feature::leader::remote::Remote;
use crate::feature::protocol::{Action, Found};
use crate::feature::{Moves, conflict};

/// Fails unless the jobs would be placed on the destination, and start there once it has their
/// data and images. Sends no request to the source.
pub(crate) async fn check_start(cx: &Moves, store: &Store, plan: &Journal) -> NodeApiResult<()> {
    let remote = Remote { cx, store, node: &plan.target, move_id: "" };
    let placed = placements(store, plan)?;
    check_subnets(remote, &remote.lookup()?, plan).await?;
    let mut arrival = Arrival::default();
    arrival.paths.extend(plan.items.iter().map(|item| item.target_path.clone()));
    for volume in plan.items.iter().filter_map(Item::volume) {
        arrival.volumes.insert(volume.node_key(), volume.node_info());
    }
    for (key, allocs) in placed {
        let is_due = |alloc: &Allocation| {
            let mut own =
                plan.instances.iter().filter(|it| it.job == key && it.group == alloc.task_group);
            let is_periodic = alloc
                .job
                .as_ref()
                .is_some_and(|it| it.periodic.is_some() && it.parameterized_job.is_none());
            alloc.node_id == plan.target && own.any(|it| it.should_run || is_periodic)
        };
        let allocs: Vec<_> = allocs.into_iter().filter(is_due).map(Arc::new).collect();
        let report = remote.watched(dry_run(cx, &allocs, Some(&arrival), false).boxed()).await?;
        if let Some(problem) = report.problems.first() {
            return Err(conflict(format!(
                "job {} cannot run on {}: {problem}",
                key.id, plan.view.to
            )));
        }
    }
    Ok(())
}

/// Fails if a task would get an empty directory on `node` in place of a network share or a socket.
pub(super) async fn check_shares(
    cx: &Moves,
    store: &Store,
    selected: &Selected,
    node: &Node,
) -> NodeApiResult<()> {
    let items = selected.shares();
    if items.is_empty() {
        return Ok(());
    }
    let remote = Remote { cx, store, node: &node.id, move_id: "" };
    let found: Vec<Found> = remote.call(Action::InspectTarget(items.clone())).await?;
    for (item, found) in items.iter().zip(&found) {
        let cause = match found {
            Found::Missing => "it does not exist",
            Found::Data(data) if data.is_empty => "it is empty",
            Found::Refused(reason) => reason.as_str(),
            Found::Data(_) | Found::NotLocal(_) => continue,
        };
        let (name, to) = (&item.name, &node.name);
        return Err(conflict(format!("{name} is not copied, so {to} must provide it: {cause}")));
    }
    Ok(())
}

/// Fails if `node` would refuse the subnets or addresses of a project.
async fn check_subnets(
    remote: Remote<'_>,
    node: &Arc<Node>,
    journal: &Journal,
) -> NodeApiResult<()> {
    for key in journal.jobs() {
        let Some(job) = remote.store.0.state().job(&key).cloned() else { continue };
        let groups =
            job.task_groups.iter().filter(|it| it.count > 0 && job_meta::host_links(it).is_set());
        let endpoints: Vec<_> = groups.map(Endpoint::of).collect();
        if endpoints.is_empty() {
            continue;
        }
        let planned =
            Planned { namespace: job.namespace.clone(), job_id: job.id.clone(), endpoints };
        let call = remote.cx.put_node(node, "client/subnets/check", &planned);
        let found: Option<String> = remote.watched(call).await?;
        if let Some(reason) = found {
            return Err(conflict(format!("job {} cannot run on {}: {reason}", job.id, node.name)));
        }
    }
    Ok(())
}
