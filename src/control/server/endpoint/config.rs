//! Endpoints for namespaces, node pools, cluster settings and state maintenance.

use serde_json::Value;
use stead_model::{EvalId, Index};
use stead_scheduler::Config;
use stead_state::{Operation, RowTable};

use crate::{SCHEDULER_CONFIG, Server, ServerError};

impl Server {
    /// Writes a row. If `check_index` is set, the row's `ModifyIndex` must equal it, where 0
    /// requires that the row does not exist.
    pub async fn put_row(
        &self,
        table: RowTable,
        key: &str,
        row: Value,
        check_index: Option<Index>,
    ) -> Result<Index, ServerError> {
        let intent = Operation::PutRow { table, key: key.to_owned(), row, check_index };
        self.propose(intent).await.map(|proposed| proposed.index)
    }

    /// Removes a row.
    pub async fn delete_row(&self, table: RowTable, key: &str) -> Result<Index, ServerError> {
        let intent = Operation::DeleteRow { table, key: key.to_owned() };
        self.propose(intent).await.map(|proposed| proposed.index)
    }

    /// Sets the scheduler configuration. See [`Server::put_row`] for `check_index`.
    pub async fn set_scheduler_config(
        &self,
        config: &Config,
        check_index: Option<Index>,
    ) -> Result<Index, ServerError> {
        let row = serde_json::to_value(config)
            .map_err(|error| ServerError::Invalid(error.to_string()))?;
        self.put_row(RowTable::SchedulerConfig, SCHEDULER_CONFIG, row, check_index).await
    }

    /// Recomputes all job summaries.
    pub async fn reconcile_summaries(&self) -> Result<Index, ServerError> {
        self.propose(Operation::ReconcileSummaries).await.map(|proposed| proposed.index)
    }

    /// Deletes evaluations. Requires a paused broker, so that no worker is processing one of them.
    pub async fn delete_evals(&self, evals: Vec<EvalId>) -> Result<Index, ServerError> {
        if !self.scheduler_config().pause_eval_broker {
            let text = "eval broker is enabled; eval broker must be paused to delete evals";
            return Err(ServerError::Conflict(text.to_owned()));
        }
        let state = self.state();
        if evals.iter().any(|id| state.eval(id).is_none()) {
            return Err(ServerError::NotFound("eval not found".to_owned()));
        }
        let intent = Operation::Collect {
            evals,
            allocs: Vec::new(),
            deployments: Vec::new(),
            jobs: Vec::new(),
            nodes: Vec::new(),
        };
        self.propose(intent).await.map(|proposed| proposed.index)
    }
}
