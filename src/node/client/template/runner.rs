//! Event loop for the templates of one task.
//!
//! It feeds query results, file changes and timers to the state machine in `state`, and performs
//! the resulting actions. It makes no decisions of its own. The task runner spawns it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use stead_model::Allocation;
use stead_model::allocation::TaskPhase;
use stead_sys::error::{self, ErrorKind};
use stead_sys::ids;
use stead_sys::tasks::{CancellationToken, TaskSet, cpu_bound};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::alloc_refs::AllocRefGuard;
use super::data_cache::TaskDataSource;
use super::external_cache::{ExternalRequest, ExternalResult};
use super::external_query;
use super::file_watch::FileWatcher;
use super::handle::{RenderResult, TemplateHandle, TemplateStatus};
use super::mounted::MountSources;
use super::notify::Notifier;
use super::placed::Read;
use super::render::{RenderContext, RenderPass, RenderedFile};
use super::state::{self, Action, Event, Inputs, Query, QueryResult, State, WriteResult};
use crate::context::{self, ClientContext};
use crate::discovery::placed::{PlacedQuery, PlacedServices};
use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand, TaskSnapshot};
use crate::task::prepare::{self, TaskSandbox};
use crate::upstream::TaskIdentity;

/// Arguments of a template runner.
pub(crate) struct TemplateRunnerConfig {
    pub client: Arc<ClientContext>,
    pub alloc: Arc<Allocation>,
    pub task: String,
    pub sandbox: watch::Receiver<Arc<TaskSandbox>>,
    pub snapshot: watch::Receiver<TaskSnapshot>,
    pub commands: mpsc::WeakSender<TaskCommand>,
    /// Notified when the render status changes.
    pub changed: Arc<Notify>,
    /// Digests of the files that the task was last notified of, by destination.
    pub digests: BTreeMap<String, String>,
}

struct Runner {
    state: State,
    client: Arc<ClientContext>,
    sandbox: watch::Receiver<Arc<TaskSandbox>>,
    alloc_updates: watch::Receiver<Arc<Allocation>>,
    task: Notifier,
    files: FileWatcher,
    references: AllocRefGuard,
    queries: FuturesUnordered<BoxFuture<'static, QueryResult>>,
    external_queries: FuturesUnordered<BoxFuture<'static, ExternalResult>>,
    placed_queries: FuturesUnordered<BoxFuture<'static, Event>>,
    deliveries: FuturesUnordered<BoxFuture<'static, ()>>,
    cancel_notifications: CancellationToken,
    stop: CancellationToken,
    /// Reply channel of a task that is waiting to start.
    reply: Option<oneshot::Sender<RenderResult>>,
    status: watch::Sender<TemplateStatus>,
    status_changed: Arc<Notify>,
}

/// Spawns the runner. Returns `None` if the task has no templates.
pub(crate) fn run(config: TemplateRunnerConfig, tasks: &TaskSet) -> Option<TemplateHandle> {
    let TemplateRunnerConfig { client, alloc, task, sandbox, snapshot, commands, changed, digests } =
        config;
    let name = format!("{}/{task} templates", alloc.id.short());
    let mut state = State::new(state::Config {
        alloc: Arc::clone(&alloc),
        task,
        region: client.settings.region.clone(),
        settings: client.templates.clone(),
        digests,
        is_recovered: snapshot.borrow().running,
    })?;
    state.set_remote_consul(client.consul.is_remote());
    let (requests, mailbox) = mpsc::channel(1);
    let (alloc, alloc_updates) = watch::channel(alloc);
    let (status, health) = watch::channel(state.status().clone());
    let references = client.mentions.register(state.alloc().job_key());
    references.set(state.references().clone());
    let runner = Runner {
        state,
        client,
        sandbox,
        alloc_updates,
        task: Notifier { snapshot, commands },
        files: FileWatcher::default(),
        references,
        queries: FuturesUnordered::new(),
        external_queries: FuturesUnordered::new(),
        placed_queries: FuturesUnordered::new(),
        deliveries: FuturesUnordered::new(),
        cancel_notifications: CancellationToken::new(),
        stop: tasks.stop_token(),
        reply: None,
        status,
        status_changed: changed,
    };
    tasks.spawn(&name, runner.run(mailbox));
    Some(TemplateHandle { requests, alloc, health })
}

impl Runner {
    async fn run(mut self, mut requests: mpsc::Receiver<oneshot::Sender<RenderResult>>) {
        loop {
            // Every branch is cancel safe.
            let event = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                request = requests.recv() => {
                    let Some(reply) = request else { return };
                    self.reply = Some(reply);
                    Event::StartRequested
                }
                Some(first) = self.queries.next() => {
                    let ready = std::iter::from_fn(|| self.queries.next().now_or_never()?);
                    Event::QueryResults(std::iter::once(first).chain(ready).collect())
                }
                Some(first) = self.external_queries.next() => {
                    let ready = std::iter::from_fn(|| self.external_queries.next().now_or_never()?);
                    Event::ExternalResults(std::iter::once(first).chain(ready).collect())
                }
                Some(event) = self.placed_queries.next() => event,
                Ok(()) = self.sandbox.changed(), if self.state.is_recovering() => {
                    Event::SandboxReady
                }
                Ok(()) = self.alloc_updates.changed() => {
                    Event::AllocUpdated(Arc::clone(&self.alloc_updates.borrow_and_update()))
                }
                Ok(()) = self.task.snapshot.changed() => Event::TaskChanged,
                () = self.files.changed() => Event::FileChanged,
                Some(()) = self.deliveries.next() => Event::Delivered,
                () = context::sleep_until_monotonic(self.state.wake_at()) => Event::Tick,
            };
            self.process(event).await;
        }
    }

    /// Applies `event`, and then the events that its actions produce immediately.
    async fn process(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let inputs = self.inputs();
            for action in self.state.step(event, &inputs) {
                events.extend(self.perform(action).await);
            }
        }
    }

    fn inputs(&self) -> Inputs {
        let task = self.task.snapshot.borrow();
        Inputs {
            now: context::monotonic_now(),
            wall_clock: context::now(),
            random: ids::random_u64(),
            is_running: task.running,
            is_dead: task.state.state == TaskPhase::Dead,
        }
    }

    async fn perform(&mut self, action: Action) -> Option<Event> {
        match action {
            Action::Render { templates, with_fallback } => {
                let job = self.state.alloc().job_key();
                let _turn = self.stop.run_until_cancelled(super::turns::TURNS.take(job)).await?;
                return Some(self.render(&templates, with_fallback));
            }
            Action::WriteInitial(files) => {
                let mounts = self.mount_sources();
                let written = files.iter().try_for_each(|file| write(file, &mounts));
                return Some(Event::InitialWritten(written));
            }
            Action::WriteChanged(files) => return Some(self.write_changed(files)),
            Action::Query(query) => {
                self.queries.push(Box::pin(run_query(Arc::clone(&self.client), query)));
            }
            Action::QueryExternal(request) => self.query_external(request),
            Action::QueryPlaced { read, known, was_refused } => {
                self.query_placed(read, known, was_refused);
            }
            Action::Reply(result) => {
                self.wake_instances().await;
                // The start may have been cancelled.
                drop(self.reply.take().map(|reply| reply.send(result)));
            }
            Action::ExpectScript => self.client.drivers.expect_starts(),
            Action::Notify(notification) => {
                let delivery = self.task.clone().deliver(notification);
                let cancel = self.cancel_notifications.clone();
                self.deliveries.push(Box::pin(async move {
                    cancel.run_until_cancelled(delivery).await;
                }));
            }
            Action::RunScripts(scripts) => {
                self.deliveries.push(Box::pin(self.task.clone().run_first_render_scripts(scripts)));
            }
            Action::Report(message) => {
                let event = TaskEventKind::Source { source: "Template", message };
                let task = self.task.clone();
                self.deliveries.push(Box::pin(async move {
                    task.send(TaskCommand::Emit(event)).await;
                }));
            }
            Action::CancelNotifications => std::mem::take(&mut self.cancel_notifications).cancel(),
            Action::PublishStatus(status) => {
                self.status.send_replace(status);
                self.status_changed.notify_one();
            }
            Action::SetReferences(references) => {
                self.references.set(references);
                if self.inputs().is_running {
                    self.wake_instances().await;
                }
            }
            Action::Journal(digests) => self.task.send(TaskCommand::Rendered(digests)).await,
        }
        None
    }

    /// Wakes the sleeping apps whose addresses the task gets.
    fn wake_instances(&self) -> BoxFuture<'static, ()> {
        let (caller, targets) = (self.state.alloc().id.clone(), self.state.instances());
        self.client.lookups.clone().wake(Some(caller), targets.into_iter().collect()).boxed()
    }

    fn render(&mut self, indexes: &[usize], with_fallback: bool) -> Event {
        let Self { state, client, sandbox, files, .. } = self;
        let (alloc, task) = (state.alloc(), state.task());
        let node = Arc::clone(&client.node.borrow());
        let sandbox = Arc::clone(&sandbox.borrow());
        let (environment, dirs) = match prepare::env_and_dirs(client, alloc, task, &sandbox) {
            Ok(found) => found,
            Err(error) => return Event::RenderFailed(error::chain(&error)),
        };
        let context = RenderContext {
            source: TaskDataSource {
                cache: state.cache(),
                placed: state.placed(),
                reloads: false,
                environment: &environment,
                dirs: &dirs,
                region: &client.settings.region,
                node: &node,
                settings: &client.templates,
            },
            alloc,
            task,
            now: context::now(),
            written: state.digests(),
            denied: &client.settings.denied_functions,
            credentials: &sandbox.given,
            safe_defaults: client.safe_defaults,
        };
        let due = || state.templates().iter().enumerate().filter(|(at, _)| indexes.contains(at));
        let render = || {
            let mut pass = RenderPass::render(due(), &context);
            // Render again after adding a watch, because the file may have changed before that.
            while pass.files_read(context.source).fold(false, |added, file| files.add(file) | added)
            {
                pass = RenderPass::render(due(), &context);
            }
            pass
        };
        let pass = match cpu_bound(|| client.crashes.render(alloc, task, render)) {
            Ok(pass) => pass,
            Err(failure) => {
                let pass = RenderPass { failures: vec![failure], ..RenderPass::default() };
                return Event::Rendered { pass: Box::new(pass), fallback: None };
            }
        };
        let fallback = with_fallback.then(|| pass.fallback(state.digests(), &dirs)).flatten();
        Event::Rendered { pass: Box::new(pass), fallback }
    }

    fn query_external(&mut self, request: ExternalRequest) {
        let (alloc, task) = (self.state.alloc(), self.state.task());
        let is_from_job = request.is_from_job;
        let task = TaskIdentity { alloc: alloc.id.clone(), task: task.to_owned(), is_from_job };
        let query = external_query::run(Arc::clone(&self.client), task, request);
        self.external_queries.push(Box::pin(query));
    }

    fn query_placed(&mut self, read: Read, known: Option<PlacedServices>, was_refused: bool) {
        let Some(query) = read.query(&self.state.alloc().namespace) else { return };
        let query = PlacedQuery { reader: Some(self.state.alloc().id.clone()), ..query };
        let result = run_placed(Arc::clone(&self.client), query, known, was_refused);
        self.placed_queries.push(Box::pin(result.map(|result| Event::Placed(read, result))));
    }

    fn mount_sources(&self) -> MountSources {
        let sandbox = Arc::clone(&self.sandbox.borrow());
        MountSources::of(&self.client, self.state.alloc(), &sandbox)
    }

    fn write_changed(&self, files: Vec<RenderedFile>) -> Event {
        let (alloc, task) = (&self.state.alloc().id, self.state.task());
        let mounts = self.mount_sources();
        let results = files.into_iter().map(|file| {
            let result = write(&file, &mounts).inspect_err(|error| {
                tracing::warn!(%alloc, task, error, "failed to update a template; retrying");
            });
            WriteResult { file, result }
        });
        Event::ChangedWritten(results.collect())
    }
}

fn write(file: &RenderedFile, mounts: &MountSources) -> Result<(), String> {
    let destination = &file.destination;
    file.write(mounts).map_err(|error| format!("failed to write template `{destination}`: {error}"))
}

/// Runs a blocking query, retrying while the servers are unavailable. A rejection is a result, and
/// so is the last of the configured attempts.
async fn run_query(client: Arc<ClientContext>, query: Query) -> QueryResult {
    let Query { dependency, request, after, was_rejected } = query;
    let node = client.node.borrow().id.clone();
    // A rejection rarely changes soon, so repeat it with the longest backoff.
    let (retry, mut failures) = (client.templates.nomad_retry, 0);
    loop {
        if was_rejected || failures > 0 {
            tokio::time::sleep(retry.delay(if was_rejected { usize::MAX } else { failures })).await;
        }
        let (index, result) = match client.upstream.learn(&node, request.clone(), after).await {
            Ok((index, data)) => (index, Ok(data)),
            Err(error)
                if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Busy)
                    && !retry.is_exhausted(failures + 1) =>
            {
                failures += 1;
                continue;
            }
            Err(error) => (after, Err(error.reason)),
        };
        return QueryResult { dependency, request, index, result };
    }
}

/// Runs a blocking query of placed instances. Returns `None` if the servers refuse it before any
/// result is `known`, as those of version 0.3.0 do. Other errors are retried.
async fn run_placed(
    client: Arc<ClientContext>,
    query: PlacedQuery,
    known: Option<PlacedServices>,
    was_refused: bool,
) -> Option<PlacedServices> {
    let node = client.node.borrow().id.clone();
    let mut failures = if was_refused { usize::MAX } else { 0 };
    loop {
        if failures > 0 {
            tokio::time::sleep(client.templates.nomad_retry.delay(failures)).await;
        }
        match client.upstream.placed_services(&node, query.clone(), known.clone()).await {
            Err(error)
                if known.is_some()
                    || matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Busy) =>
            {
                failures = failures.saturating_add(1);
            }
            result => return result.ok(),
        }
    }
}
