//! Events and actions of the template state machine.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::task::ChangeScript;
use stead_model::{Allocation, Index, MonotonicTime, Nanos, Timestamp};
use stead_template::Dependency;

use super::{Digests, Environment};
use crate::discovery::placed::PlacedServices;
use crate::template::alloc_refs::ReferencedAllocs;
use crate::template::change_mode::ChangeAction;
use crate::template::external_cache::{ExternalRequest, ExternalResult};
use crate::template::handle::{RenderResult, TemplateStatus};
use crate::template::placed::Read;
use crate::template::render::{RenderPass, RenderedFile};
use crate::upstream::{WatchQuery, WatchResult};

/// Clocks and task status at the time of a step.
#[derive(Debug, Clone, Copy)]
pub(in crate::template) struct Inputs {
    pub now: MonotonicTime,
    pub wall_clock: Timestamp,
    /// Source of the splay.
    pub random: u64,
    /// Whether the task's process is running and not being stopped.
    pub is_running: bool,
    pub is_dead: bool,
}

/// Input of the state machine.
#[derive(Debug)]
pub(in crate::template) enum Event {
    /// The task is about to start and waits for an [`Action::Reply`].
    StartRequested,
    /// The network and credentials of a recovered task are known.
    SandboxReady,
    /// Queries that returned together.
    QueryResults(Vec<QueryResult>),
    /// Queries of Consul and Vault that returned together.
    ExternalResults(Vec<ExternalResult>),
    /// Result of [`Action::QueryPlaced`], or `None` if the servers have refused it.
    Placed(Read, Option<PlacedServices>),
    /// The servers updated the allocation in place.
    AllocUpdated(Arc<Allocation>),
    /// The task's status changed.
    TaskChanged,
    /// A file that a template reads changed.
    FileChanged,
    /// The timer fired.
    Tick,
    /// A notification, script run or report finished or was cancelled.
    Delivered,
    /// Result of [`Action::Render`].
    Rendered {
        pass: Box<RenderPass>,
        /// Variables from the existing files of the templates that could not be rendered. `None`
        /// if one of those files is missing or modified, or if no fallback was requested.
        fallback: Option<Environment>,
    },
    /// [`Action::Render`] could not determine the task's environment.
    RenderFailed(String),
    /// Result of [`Action::WriteInitial`].
    InitialWritten(Result<(), String>),
    /// Result of [`Action::WriteChanged`].
    ChangedWritten(Vec<WriteResult>),
}

/// Output of the state machine.
#[derive(Debug)]
pub(in crate::template) enum Action {
    /// Render the templates with these indexes, and watch the files that they read.
    Render { templates: Vec<usize>, with_fallback: bool },
    /// Write the files in order, stopping at the first error.
    WriteInitial(Vec<RenderedFile>),
    /// Write the files in order, continuing after an error.
    WriteChanged(Vec<RenderedFile>),
    /// Start a blocking query.
    Query(Query),
    /// Start a blocking query of Consul or Vault.
    QueryExternal(ExternalRequest),
    /// Query the placed instances until they differ from `known`. A refused query is delayed.
    QueryPlaced { read: Read, known: Option<PlacedServices>, was_refused: bool },
    /// Let the task start, or fail its start.
    Reply(RenderResult),
    /// Warm up the driver, because a change script is likely to run soon.
    ExpectScript,
    /// Deliver a change to the task, then send [`Event::Delivered`].
    Notify(Notification),
    /// Run scripts in the task, then send [`Event::Delivered`].
    RunScripts(Vec<ChangeScript>),
    /// Record a task event with this error, then send [`Event::Delivered`].
    Report(String),
    /// Cancel the notification in progress. It still ends with [`Event::Delivered`].
    CancelNotifications,
    /// Publish the render status for deployment health.
    PublishStatus(TemplateStatus),
    /// Replace the set of allocations that the task's files reference.
    SetReferences(ReferencedAllocs),
    /// Persist the digests of the files that the task has been notified of.
    Journal(Digests),
}

impl Action {
    /// Returns whether the runner answers this action immediately, as part of the same refresh.
    pub(super) fn continues_refresh(&self) -> bool {
        matches!(self, Self::Render { .. } | Self::WriteInitial(_) | Self::WriteChanged(_))
    }
}

/// A blocking query for one dependency.
#[derive(Debug, Clone)]
pub(in crate::template) struct Query {
    pub dependency: Dependency,
    pub request: WatchQuery,
    /// Index of the previous result, or 0.
    pub after: Index,
    /// Whether the servers rejected the previous attempt. The query is then sent after a delay.
    pub was_rejected: bool,
}

/// Response to a [`Query`].
#[derive(Debug)]
pub(in crate::template) struct QueryResult {
    pub dependency: Dependency,
    pub request: WatchQuery,
    pub index: Index,
    /// The data, or the reason why the servers rejected the query.
    pub result: Result<WatchResult, String>,
}

/// Outcome of writing one file.
#[derive(Debug)]
pub(in crate::template) struct WriteResult {
    pub file: RenderedFile,
    pub result: Result<(), String>,
}

/// A change to deliver to the task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::template) struct Notification {
    pub action: ChangeAction,
    /// Delay before the delivery.
    pub splay: Nanos,
    /// Skip the delivery if the task's process started after this time.
    pub unless_started_after: Option<Timestamp>,
}
