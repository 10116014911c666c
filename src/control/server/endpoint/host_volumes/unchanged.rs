//! The volumes that hold only the files of an image. The leader lets their job leave their node, and
//! deletes them once it has, or has been purged.

use std::time::Duration;

use stead_model::host_volume::HostVolume;
use stead_model::image_volume::{self, ATTRIBUTE_PREFIX, Content};
use stead_model::{Allocation, JobType, Node, NodeStatus, project};
use stead_state::{State, Table, Topic};
use stead_sys::backoff::Backoff;
use stead_sys::tasks::CancellationToken;

use super::DeleteHostVolume;
use super::idle_users::{mounts, users};
use crate::{Server, ServerError};

/// Delays between the passes while a deletion is refused. The first also batches changes.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

impl Server {
    /// Fails with a conflict until the predecessor of `alloc` on another node has ended without changing
    /// its namesake of the `new` volume. If it has saved data, `alloc` is stopped and placed again.
    pub(super) async fn check_left_volume(
        &self,
        alloc: &Allocation,
        new: &HostVolume,
    ) -> Result<(), ServerError> {
        let is_tied = alloc
            .job
            .as_deref()
            .is_some_and(|job| job.kind == JobType::Service && !project::is_project(job));
        if !is_tied || !image_volume::is_name(&new.name) || !self.has_strict_volumes() {
            return Ok(());
        }
        let state = self.state();
        let left =
            state.host_volumes(&new.namespace).filter(|it| it.name == new.name).find_map(|old| {
                let node = state.node(&old.node_id).filter(|it| it.status == NodeStatus::Ready)?;
                let content = Content::of(node, &old.namespace, &old.name);
                let is_left =
                    state.host_volume_users(&old).iter().all(|it| it.is_server_terminal());
                (is_left && content != Some(Content::Unchanged)).then_some((node, content))
            });
        let Some((node, content)) = left else { return Ok(()) };
        if !matches!(content, Some(Content::InUse | Content::Empty)) && !alloc.is_server_terminal()
        {
            self.stop_alloc(&alloc.id, true).await?;
        }
        Err(ServerError::Conflict(format!(
            "its previous allocation may save data on node {}",
            node.name
        )))
    }

    /// Runs the loop until `stop` is cancelled.
    pub(crate) async fn collect_image_volumes(self, stop: CancellationToken) {
        let mut delay = Duration::ZERO;
        while let Some(next) = stop.run_until_cancelled(Box::pin(self.collect_once(delay))).await {
            delay = next;
        }
    }

    /// Deletes the unused volumes after `delay`, or waits for a change. Returns the next delay.
    async fn collect_once(&self, delay: Duration) -> Duration {
        tokio::time::sleep(delay).await;
        let nodes = self.watch().wait_for(&[Topic::Table(Table::Nodes)]);
        if !self.state().nodes().any(|node| has_reports(node)) {
            nodes.changed().await;
            return Duration::ZERO;
        }
        let changes =
            self.watch().wait_for(&[Table::Nodes, Table::Jobs, Table::Allocs].map(Topic::Table));
        let unused = unused(&self.state());
        if unused.is_empty() {
            changes.changed().await;
            return BACKOFF.first();
        }
        for HostVolume { namespace, id, .. } in unused {
            // The node examines the volume again.
            let options = DeleteHostVolume { force: false, if_empty: true };
            if let Err(error) = self.delete_host_volume(&namespace, &id, options).await {
                tracing::debug!(volume = %id, %error, "failed to delete the volume of an image");
            }
        }
        BACKOFF.after(delay)
    }
}

fn has_reports(node: &Node) -> bool {
    node.status == NodeStatus::Ready
        && node.attributes.keys().any(|name| name.starts_with(ATTRIBUTE_PREFIX))
}

fn unused(state: &State) -> Vec<HostVolume> {
    let is_unused = |volume: &HostVolume| {
        let namespace = &volume.namespace;
        let is_used = |it: &HostVolume| !state.host_volume_users(it).is_empty();
        let has_moved =
            || state.host_volumes(namespace).any(|it| it.name == volume.name && is_used(&it));
        let has_job =
            || !users(state, namespace, |job, group, at| mounts(job, group, at, volume)).is_empty();
        state.is_unchanged_image_volume(volume) && !is_used(volume) && (has_moved() || !has_job())
    };
    let nodes = state.nodes().filter(|node| has_reports(node));
    nodes.flat_map(|node| state.host_volumes_on(&node.id)).filter(is_unused).collect()
}
