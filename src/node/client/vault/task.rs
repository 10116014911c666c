//! The Vault state of one task, and the task events that report its problems.

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock, PoisonError};

use stead_model::Task;
use stead_model::vault::{Block, Query, ServerPaths};
use stead_sys::error::{self, ErrorKind};
use tokio::sync::{mpsc, watch};

use super::session::Session;
use crate::task::event::TaskEventKind;
use crate::task::handle::TaskCommand;
use crate::upstream::UpstreamError;

/// Maximum number of current problems that are reported. A task retains only ten events.
const MAX_PROBLEMS: usize = 4;

/// Subject of a task event, which is emitted once until the problem ends.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Problem {
    Outage,
    Login,
    Refresh(Query),
}

/// Returns whether the text of `task` shows that it needs a token of the server. Any other task
/// logs in at its first query of one of `paths`.
pub(crate) fn uses_server(task: &Task, paths: &ServerPaths) -> bool {
    let mut blocks = task.secrets.iter().filter_map(Query::of_secret_block);
    let mut calls = task.templates.iter().flat_map(|it| {
        stead_template::external_calls(&it.embedded_tmpl, (&it.left_delim, &it.right_delim))
    });
    let text =
        serde_json::json!([task.env, task.config, task.templates]).to_string().to_lowercase();
    paths.is_all()
        || ["vault_token", "vault_addr"].into_iter().any(|word| text.contains(word))
        || blocks.any(|query| paths.contains(query.path()))
        || calls.any(|it| it.is_vault() && !it.is_conditional && paths.contains(&it.path_prefix))
}

/// A task with a `vault` block.
#[derive(Debug)]
pub(crate) struct TaskVault {
    pub block: Block,
    /// `None` with the built-in store.
    pub session: Option<Session>,
    /// Whether the task logs in to the server. With `vault.paths`, a task that reads only the
    /// built-in store does not, so that it starts while Vault is sealed.
    pub needs_token: watch::Sender<bool>,
    /// Mailbox of the task runner, once that runs.
    pub commands: OnceLock<mpsc::WeakSender<TaskCommand>>,
    /// Whether `change_mode` is due, because the process has not been given the current token.
    pub is_outdated: watch::Sender<bool>,
    /// Never held across an await.
    problems: Mutex<BTreeSet<Problem>>,
}

impl TaskVault {
    pub(super) fn new(block: Block, session: Option<Session>) -> Self {
        let (commands, is_outdated) = (OnceLock::new(), watch::Sender::new(false));
        let logs_in = |session: &Session| session.paths().is_all() || session.token().is_some();
        let needs_token = watch::Sender::new(session.as_ref().is_some_and(logs_in));
        Self { block, session, needs_token, commands, is_outdated, problems: Mutex::default() }
    }

    /// Emits `message` if the problem is new. `None` ends the problem.
    pub(crate) fn note(&self, problem: Problem, message: Option<String>) {
        let mut problems = self.problems.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(message) = message else {
            problems.remove(&problem);
            return;
        };
        let Some(commands) = self.commands.get().and_then(mpsc::WeakSender::upgrade) else {
            return;
        };
        let has_room = problems.len() < MAX_PROBLEMS || !matches!(problem, Problem::Refresh(_));
        if has_room && problems.insert(problem) {
            let event = TaskEventKind::Source { source: "Vault", message };
            // With a full mailbox, the event is lost.
            drop(commands.try_send(TaskCommand::Emit(event)));
        }
    }

    /// Records the outcome of a request to the Vault server.
    pub(crate) fn note_availability(&self, error: Option<&stead_vault::Error>) {
        let outage = error.filter(|error| error.is_transient());
        let message = outage.map(|error| format!("{}; retrying", error::chain(error)));
        self.note(Problem::Outage, message);
    }

    /// Records the outcome of a query that had a result before.
    pub(super) fn note_refresh(&self, query: &Query, error: Option<&UpstreamError>) {
        if error.is_some_and(|error| matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Busy))
        {
            return;
        }
        let message = error.map(|error| format!("failed to read {query} again: {}", error.reason));
        self.note(Problem::Refresh(query.clone()), message);
    }
}
