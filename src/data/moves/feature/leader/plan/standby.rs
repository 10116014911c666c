//! Plans the move that a failover would complete.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{JobKey, Node, NodeId};
use stead_view::MoveRequest;

use super::source::{self, Selected};
use super::{Purpose, start, target};
use crate::feature::journal::Journal;
use crate::feature::protocol::Found;
use crate::feature::{Moves, conflict};

/// The data that a job has on one node, with all jobs that use it.
#[derive(Debug)]
pub(crate) struct Source(Selected);

/// A plan for one standby.
#[derive(Debug)]
pub(crate) struct Fit {
    pub plan: Journal,
    /// The reason why the jobs cannot start there now, or empty.
    pub blocker: String,
}

impl Source {
    pub(crate) async fn select(
        cx: &Moves,
        store: &Store,
        job: &JobKey,
        node: &NodeId,
    ) -> NodeApiResult<Self> {
        let request = MoveRequest {
            namespace: job.namespace.to_string(),
            job: job.id.to_string(),
            from: node.to_string(),
            ..MoveRequest::default()
        };
        let selected = source::select(cx, store, &request, Purpose::Standby).await?;
        selected.map(Self).ok_or_else(|| conflict(format!("job {} has no data", job.id)))
    }

    pub(crate) fn jobs(&self) -> BTreeSet<JobKey> {
        self.0.users().map(|user| user.instance.job.clone()).collect()
    }

    /// Returns the names of the written items that have content.
    pub(crate) fn filled(&self) -> BTreeSet<String> {
        let name = |index: &usize| {
            let Found::Data(data) = &self.0.found[*index] else { return None };
            let item = self.0.survey.item(*index);
            (item.is_written && !data.is_empty).then(|| item.name.clone())
        };
        self.0.selection.items.iter().filter_map(name).collect()
    }

    /// Fails if `node` cannot take the data. The caller checks the start of the tasks.
    pub(crate) async fn fit(
        &self,
        cx: &Moves,
        store: &Store,
        node: &Arc<Node>,
    ) -> NodeApiResult<Fit> {
        let plan = target::fit_data(cx, store, &self.0, node).await?;
        let checked = if node.is_ready() {
            let shares = start::check_shares(cx, store, &self.0, node).await;
            shares.and_then(|()| target::check_placement(store, &plan))
        } else {
            Err(conflict(format!("node {} is draining or ineligible", node.name)))
        };
        Ok(Fit { plan, blocker: checked.err().map(|error| error.text).unwrap_or_default() })
    }
}
