//! Server side of the blocking queries that nodes make for their tasks: healthy service instances,
//! variables and workload identities.

use std::time::Duration;

use stead_client::discovery::catalog;
use stead_client::upstream::{Asker, Question, Told};
use stead_model::{Index, NodeId, Variable, VariableMetadata};
use stead_server::{Server, ServerError, Workload};
use stead_state::{RowKey, State, Table, Topic};

/// Maximum time a query blocks.
const WAIT: Duration = Duration::from_mins(5);

/// Blocks until the result's index exceeds `after` or `MAX_WAIT` elapses. `node` is the calling
/// node.
pub(crate) async fn learn(
    server: &Server,
    node: &NodeId,
    question: &Question,
    after: Index,
) -> Result<(Index, Told), ServerError> {
    match question {
        Question::Service(key) => {
            let look = |state: &State| {
                Ok(Told::Service(catalog::instances(state.allocs_by_service(key), &key.name)))
            };
            news(server, (Topic::Service(key.clone()), Table::Services), after, look).await
        }
        Question::Services { namespace } => {
            let look = |state: &State| {
                let here = state.services().filter(|(key, _)| *key.namespace == **namespace);
                Ok(Told::Services(catalog::names(here.map(|(_, alloc)| alloc))))
            };
            news(server, (Topic::Table(Table::Services), Table::Services), after, look).await
        }
        Question::Variable { by, key } => {
            asker(server, node, by)?.check_read(key)?;
            let look = |state: &State| {
                let opened = state.variable(key).map(|sealed| server.open_variable(state, sealed));
                let shown = |open: Variable| Variable { metadata: shown(&open.metadata), ..open };
                Ok(Told::Variable(opened.transpose()?.map(shown)))
            };
            let row = Topic::Row(RowKey::Variable(key.clone()));
            news(server, (row, Table::Variables), after, look).await
        }
        Question::Variables { by, namespace, prefix } => {
            let asker = asker(server, node, by)?;
            let is_told = |found: &&VariableMetadata| {
                (namespace == "*" || *found.key.namespace == **namespace)
                    && found.key.path.starts_with(prefix.as_str())
                    && asker.may_read(&found.key)
            };
            let look = |state: &State| {
                let found = state.variables().map(|found| &found.metadata);
                Ok(Told::Variables(found.filter(is_told).map(shown).collect()))
            };
            news(server, (Topic::Table(Table::Variables), Table::Variables), after, look).await
        }
        // Tokens are signed on demand, so this query never blocks.
        Question::Identity { by, name } => {
            let token = server.sign_identity(&asker(server, node, by)?, name).await?;
            Ok((after.max(1), Told::Identity(token)))
        }
    }
}

/// Blocks until `topic` changes past `after`, then evaluates `read` on the state.
async fn news(
    server: &Server,
    (topic, table): (Topic, Table),
    after: Index,
    look: impl Fn(&State) -> Result<Told, ServerError>,
) -> Result<(Index, Told), ServerError> {
    // A table that was never written has index 0. Report 1, so that a first query (`after` = 0)
    // returns immediately.
    let look = |state: &State| (state.table_index(table).max(1), look(state));
    let (_, index, told) = server.watch().block(&[topic], after, WAIT, look).await;
    Ok((index.max(1), told?))
}

/// Resolves the calling task and checks that it runs on `node`.
fn asker(server: &Server, node: &NodeId, by: &Asker) -> Result<Workload, ServerError> {
    let workload = if by.is_from_job {
        server.workload_of_job(&by.alloc, &by.task)?
    } else {
        server.workload(&by.alloc, &by.task)?
    };
    if workload.node() != node {
        let text = format!("alloc {} is not on node {}", by.alloc.short(), node.short());
        return Err(ServerError::Denied(text));
    }
    Ok(workload)
}

/// Strips the lock, because the lock ID grants write access to the variable.
fn shown(metadata: &VariableMetadata) -> VariableMetadata {
    VariableMetadata { lock: None, ..metadata.clone() }
}
