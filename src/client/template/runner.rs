//! Event loop for the templates of one task: watches their dependencies, renders and writes the
//! files, and notifies the task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use stead_driver::{TaskDirs, TaskHandle};
use stead_model::allocation::TaskPhase;
use stead_model::task::{ChangeScript, Template};
use stead_model::{Allocation, Index, MonotonicTime, Nanos, Timestamp};
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::{CancellationToken, TaskSet, cpu_bound};
use stead_template::Dependency;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::alloc_refs::{AllocRefGuard, ReferencedAllocs};
use super::change_mode::{self, ChangeAction, Debounce};
use super::data_cache::{self, DataCache, TaskDataSource};
use super::file_watch::FileWatcher;
use super::handle::{RenderResult, TemplateHandle, TemplateStatus};
use super::render::{RenderContext, RenderPass, RenderedFile};
use super::script;
use crate::alloc::health;
use crate::alloc::lifecycle::TaskStatus;
use crate::context::{self, ClientContext};
use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand, TaskSnapshot};
use crate::task::prepare::{self, TaskSandbox};
use crate::task::restart::ExitReason;
use crate::task::signal;
use crate::upstream::{self, TaskIdentity, WatchQuery, WatchResult};

/// Time a template error must persist before it is reported as a task event.
const PATIENCE: Nanos = Nanos::from_secs(3);

/// Maximum number of services and variables that a task's templates may read.
const QUESTIONS: usize = 1000;

/// Maximum delay between the start of a process and its recorded start time.
const NOTED: Nanos = Nanos(100_000_000);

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

struct DependencyUpdate {
    of: Dependency,
    question: WatchQuery,
    index: Index,
    answer: Result<WatchResult, String>,
}

struct Runner {
    start: TemplateRunnerConfig,
    /// Latest version of the allocation.
    newest: watch::Receiver<Arc<Allocation>>,
    templates: Vec<Template>,
    /// `once` templates that an in-place update has changed.
    renewed: BTreeSet<String>,
    /// Files held back by their `wait` block, by destination.
    gathering: BTreeMap<String, Debounce>,
    gathered: Option<MonotonicTime>,
    /// Files that the templates read.
    files: FileWatcher,
    mention: AllocRefGuard,
    /// Scripts with `run_on_first_render`.
    first: Vec<ChangeScript>,
    /// Digests as last sent to the journal.
    journaled: BTreeMap<String, String>,
    knowledge: DataCache,
    asked: BTreeSet<Dependency>,
    /// Dependencies of the last render pass.
    reads: BTreeSet<Dependency>,
    answers: FuturesUnordered<BoxFuture<'static, DependencyUpdate>>,
    acts: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Cancels pending notifications.
    moot: CancellationToken,
    /// Reply channel of a task that is waiting to start.
    waiting: Option<oneshot::Sender<RenderResult>>,
    /// Whether changes are delivered to the task.
    is_watching: bool,
    /// Changed templates that the task has not been notified of.
    untold: Vec<Template>,
    written: Timestamp,
    /// Current render error.
    trouble: Option<String>,
    health: watch::Sender<TemplateStatus>,
    complained: Option<String>,
    wake: Option<MonotonicTime>,
}

/// Spawns the runner. Returns `None` if the task has no templates.
pub(crate) fn run(start: TemplateRunnerConfig, tasks: &TaskSet) -> Option<TemplateHandle> {
    let task = start.alloc.group()?.task(&start.task)?;
    let templates = task.templates.clone();
    if templates.is_empty() {
        return None;
    }
    let (requests, mailbox) = mpsc::channel(1);
    let (alloc, newest) = watch::channel(Arc::clone(&start.alloc));
    let (health, looked_at) = watch::channel((Index::default(), health::TemplateHealth::Unknown));
    let mention = start.client.mentions.register();
    if start.snapshot.borrow().running {
        mention.set(ReferencedAllocs::Unknown);
    }
    let name = format!("{}/{} templates", start.alloc.id.short(), start.task);
    let runner = Runner {
        journaled: start.digests.clone(),
        start,
        newest,
        templates,
        renewed: BTreeSet::new(),
        gathering: BTreeMap::new(),
        gathered: None,
        files: FileWatcher::default(),
        mention,
        first: Vec::new(),
        knowledge: DataCache::default(),
        asked: BTreeSet::new(),
        reads: BTreeSet::new(),
        answers: FuturesUnordered::new(),
        acts: FuturesUnordered::new(),
        moot: CancellationToken::new(),
        waiting: None,
        is_watching: false,
        untold: Vec::new(),
        written: Timestamp::default(),
        trouble: None,
        health,
        complained: None,
        wake: None,
    };
    tasks.spawn(&name, runner.run(mailbox, tasks.stop_token()));
    Some(TemplateHandle { requests, alloc, health: looked_at })
}

impl Runner {
    async fn run(
        mut self,
        mut requests: mpsc::Receiver<oneshot::Sender<RenderResult>>,
        stop: CancellationToken,
    ) {
        // A recovered task receives the changes that it missed, once its network is known.
        let mut resumes = self.start.snapshot.borrow().running;
        loop {
            let is_news = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                request = requests.recv() => match request {
                    Some(reply) => {
                        (self.waiting, resumes) = (Some(reply), false);
                        // A restarting task reads the new files, so pending notifications are
                        // obsolete.
                        std::mem::take(&mut self.moot).cancel();
                        self.untold.clear();
                        true
                    }
                    None => return,
                },
                // Cancel safe: `FuturesUnordered` keeps its pending futures.
                Some(heard) = self.answers.next() => {
                    let mut is_new = self.hear(heard);
                    // Batch the results that arrived together.
                    while let Some(Some(heard)) = self.answers.next().now_or_never() {
                        is_new |= self.hear(heard);
                    }
                    is_new
                }
                Ok(()) = self.start.sandbox.changed(), if resumes => {
                    (resumes, self.is_watching) = (false, true);
                    true
                }
                Ok(()) = self.newest.changed() => {
                    self.renew();
                    true
                }
                Ok(()) = self.start.snapshot.changed() => {
                    self.run_first();
                    false
                }
                () = self.files.changed() => true,
                () = context::sleep_until_monotonic(self.gathered) => true,
                Some(()) = self.acts.next() => {
                    self.tell_next();
                    false
                }
                () = context::sleep_until_monotonic(self.wake) => {
                    self.complain();
                    self.waiting.is_some()
                }
            };
            if is_news {
                self.look();
            }
            self.remember().await;
        }
    }

    /// Journals the digests and releases old references once the task has been notified. An agent
    /// that exits earlier repeats the notification.
    async fn remember(&mut self) {
        let is_running = self.start.snapshot.borrow().running;
        if !is_running {
            // A stopped task references nothing.
            self.mention.set(ReferencedAllocs::Only(BTreeSet::new()));
        }
        if !self.acts.is_empty() || !self.untold.is_empty() {
            return;
        }
        if is_running && self.is_watching && self.gathering.is_empty() {
            self.mention.set(ReferencedAllocs::Only(self.knowledge.instances()));
        }
        if self.journaled != self.start.digests {
            self.journaled.clone_from(&self.start.digests);
            order(self.start.commands.clone(), TaskCommand::Rendered(self.journaled.clone())).await;
        }
    }

    /// Applies an in-place update.
    fn renew(&mut self) {
        let alloc = Arc::clone(&self.newest.borrow_and_update());
        if let Some(task) = alloc.group().and_then(|group| group.task(&self.start.task)) {
            let is_new = |template: &&Template| template.once && !self.templates.contains(template);
            let renewed = task.templates.iter().filter(is_new);
            self.renewed.extend(renewed.map(|template| template.dest_path.clone()));
            self.templates.clone_from(&task.templates);
        }
        self.start.alloc = alloc;
    }

    /// Runs the `run_on_first_render` scripts once the task has started.
    fn run_first(&mut self) {
        if self.first.is_empty() || !self.start.snapshot.borrow_and_update().running {
            return;
        }
        let what = ChangeAction::Tell {
            signals: BTreeSet::new(),
            scripts: std::mem::take(&mut self.first),
        };
        let (snapshot, commands) = (self.start.snapshot.clone(), self.start.commands.clone());
        self.acts.push(Box::pin(async move { tell(what, &snapshot, &commands).await }));
    }

    fn hear(&mut self, heard: DependencyUpdate) -> bool {
        let DependencyUpdate { of, question, index, answer } = heard;
        if !self.reads.contains(&of) {
            self.asked.remove(&of);
            self.knowledge.remove(&of);
            return false;
        }
        self.ask(of.clone(), question, index, answer.is_err());
        self.knowledge.insert(of, answer)
    }

    /// Starts the next blocking query for a dependency. A rejection is a result, and is retried
    /// slowly.
    fn ask(&mut self, of: Dependency, question: WatchQuery, after: Index, was_refused: bool) {
        let client = Arc::clone(&self.start.client);
        let node = client.node.borrow().id.clone();
        self.answers.push(Box::pin(async move {
            let mut failures = if was_refused { usize::MAX } else { 0 };
            loop {
                if failures > 0 {
                    tokio::time::sleep(upstream::retry_after(failures)).await;
                }
                let answered = client.upstream.learn(&node, question.clone(), after).await;
                let (index, answer) = match answered {
                    Ok((index, digests)) => (index, Ok(digests)),
                    Err(error)
                        if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Busy) =>
                    {
                        failures = failures.saturating_add(1);
                        continue;
                    }
                    Err(error) => (after, Err(error.reason)),
                };
                return DependencyUpdate { of, question, index, answer };
            }
        }));
    }

    /// Renders the templates and acts on the result.
    fn look(&mut self) {
        self.gathered = None;
        // Never write for a dead task: its secrets directory is no longer a tmpfs.
        self.is_watching &= self.start.snapshot.borrow().state.state != TaskPhase::Dead;
        if self.waiting.is_none() && !self.is_watching {
            return;
        }
        let TemplateRunnerConfig { client, alloc, task, sandbox, .. } = &self.start;
        let node = Arc::clone(&client.node.borrow());
        let around = prepare::env_and_dirs(client, alloc, task, &sandbox.borrow());
        let (environment, dirs) = match around {
            Ok(around) => around,
            Err(error) => {
                self.answer(Err(error::chain(&error)));
                return;
            }
        };
        let (region, knowledge) = (&client.settings.region, &self.knowledge);
        let world = TaskDataSource {
            cache: knowledge,
            environment: &environment,
            dirs: &dirs,
            region,
            node: &node,
        };
        let digests = &self.start.digests;
        let denied = &client.settings.denied_functions;
        let scene = RenderContext {
            source: world,
            alloc,
            task,
            now: context::now(),
            written: digests,
            denied,
        };
        let is_due = |(_, template): &(usize, &Template)| {
            self.waiting.is_some() || !template.once || self.renewed.contains(&template.dest_path)
        };
        if self.waiting.is_none() && self.templates.iter().any(|one| one.change_script.is_some()) {
            // A change script is likely to run soon.
            client.drivers.expect_starts();
        }
        let due = || self.templates.iter().enumerate().filter(is_due);
        let render = || cpu_bound(|| RenderPass::render(due(), &scene));
        let mut round = render();
        // Render again after adding a watch, because the file may have changed before.
        while round.files_read(&dirs).map(|file| self.files.add(file)).fold(false, |a, b| a | b) {
            round = render();
        }
        let by = |of: &Dependency| {
            let is_from_job = round.embedded_reads.contains(of);
            TaskIdentity { alloc: alloc.id.clone(), task: task.clone(), is_from_job }
        };
        let questions: Vec<_> = round
            .reads
            .iter()
            .filter(|of| !self.asked.contains(*of))
            .filter_map(|of| {
                Some((of.clone(), data_cache::query_for(of, &by(of), &alloc.namespace, region)?))
            })
            .collect();
        self.reads.clone_from(&round.reads);
        if self.asked.len() + questions.len() > QUESTIONS {
            let text = format!("more than {QUESTIONS} services and variables are read");
            self.answer(Err(format!("Template failed: {text}")));
            round.failures.insert(0, text);
        } else {
            for (of, question) in questions {
                self.asked.insert(of.clone());
                self.ask(of, question, 0, false);
            }
        }
        if self.waiting.is_some() {
            self.set_trouble(round.error_message());
            self.begin(&round, &dirs);
        } else {
            let unwritten = self.follow(&round);
            self.set_trouble(round.error_message().or(unwritten));
        }
    }

    /// Returns the variables from the existing files of stale templates, if all are intact. A
    /// template error does not stop a running task, so it must not prevent its restart either.
    fn kept(&self, round: &RenderPass, dirs: &TaskDirs) -> Option<BTreeMap<String, String>> {
        if round.has_lost_side_file(&self.start.digests, dirs) {
            return None;
        }
        let mut environment = BTreeMap::new();
        for stale in &round.stale {
            let digest = self.start.digests.get(&stale.destination)?;
            environment.extend(stale.environment(digest)?);
        }
        Some(environment)
    }

    /// Handles a render pass while the task is waiting to start.
    fn begin(&mut self, round: &RenderPass, dirs: &TaskDirs) {
        let is_asked = |of: &&Dependency| self.asked.contains(*of) && !self.knowledge.contains(of);
        if self.wake.is_some() && round.reads.iter().any(|of| is_asked(&of)) {
            // Fall back to old files only if the servers do not respond.
            return;
        }
        let Some(kept) = self.kept(round, dirs) else {
            if let Some(failure) = round.failures.first().filter(|_| round.missing.is_empty()) {
                self.answer(Err(format!("Template failed: {failure}")));
            }
            return;
        };
        if self.start.digests.is_empty() {
            let scripts = self.templates.iter().filter_map(|one| one.change_script.as_ref());
            self.first = scripts.filter(|script| script.run_on_first_render).cloned().collect();
        }
        let mut environment = kept;
        for file in &round.files {
            if let Err(error) = file.write() {
                self.answer(Err(format!(
                    "failed to write template `{}`: {error}",
                    file.destination
                )));
                return;
            }
            environment.extend(file.environment.clone());
        }
        self.start.digests.extend(round.digests());
        self.is_watching = true;
        self.answer(Ok(environment));
    }

    fn answer(&mut self, rendered: RenderResult) {
        if let Some(waiting) = self.waiting.take() {
            // The start may have been cancelled.
            drop(waiting.send(rendered));
        }
    }

    /// Writes the changed files of a started task. Returns the write error, if any.
    fn follow(&mut self, round: &RenderPass) -> Option<String> {
        let (mut changed, mut unwritten): (Vec<Template>, _) = (Vec::new(), None);
        // Stop debouncing files that are no longer rendered.
        self.gathering.retain(|path, _| round.files.iter().any(|file| file.destination == *path));
        for file in &round.files {
            self.renewed.remove(&file.template_dest);
            if self.start.digests.get(&file.destination) == Some(&file.digest) {
                self.gathering.remove(&file.destination);
                continue;
            }
            if self.is_held_back(file) {
                continue;
            }
            if let Err(error) = file.write() {
                let text = format!("failed to write template `{}`: {error}", file.destination);
                tracing::warn!(alloc = %self.start.alloc.id, task = %self.start.task, "{text}");
                unwritten = Some(text);
                let again = context::monotonic_now().plus(PATIENCE);
                context::wake_by(&mut self.gathered, again);
                continue;
            }
            self.start.digests.insert(file.destination.clone(), file.digest.clone());
            // Notify once per template, not once per file.
            if !changed.iter().any(|known| known.dest_path == file.template_dest) {
                let template =
                    self.templates.iter().find(|one| one.dest_path == file.template_dest);
                changed.extend(template.cloned());
            }
        }
        if changed.is_empty() {
            return unwritten;
        }
        self.written = context::now();
        self.untold.retain(|known| changed.iter().all(|one| one.dest_path != known.dest_path));
        self.untold.extend(changed);
        self.tell_next();
        unwritten
    }

    /// Starts the next notification. They run one at a time, so that an older reload cannot finish
    /// last.
    fn tell_next(&mut self) {
        if !self.acts.is_empty() || self.untold.is_empty() {
            return;
        }
        let changed = std::mem::take(&mut self.untold);
        let what = ChangeAction::of(&changed);
        let is_environment = changed.iter().any(|template| template.envvars);
        let instances = self.start.alloc.group().map_or(1, |group| group.count);
        let splay = change_mode::splay(&changed, &what, instances, context::step_clock().random);
        let (mut snapshot, commands) = (self.start.snapshot.clone(), self.start.commands.clone());
        let (moot, written) = (self.moot.clone(), self.written);
        self.acts.push(Box::pin(async move {
            let digests = async {
                tokio::time::sleep(splay.to_std()).await;
                starts(&mut snapshot).await;
                // A process started after the write has the new files, but not the new environment.
                if is_environment || !started_after(&snapshot, written) {
                    tell(what, &snapshot, &commands).await;
                }
            };
            moot.run_until_cancelled(digests).await.unwrap_or_default();
        }));
    }

    /// Returns whether the template's `wait` block holds the file back.
    fn is_held_back(&mut self, file: &RenderedFile) -> bool {
        let template = self.templates.iter().find(|one| one.dest_path == file.template_dest);
        let Some(wait) = template.and_then(|template| template.wait.as_ref()) else { return false };
        let now = context::monotonic_now();
        let begin = || Debounce::begin(&file.digest, now);
        let held = self.gathering.entry(file.destination.clone()).or_insert_with(begin);
        held.note(&file.digest, now);
        let ends = held.ends(wait);
        if ends <= now {
            self.gathering.remove(&file.destination);
            return false;
        }
        context::wake_by(&mut self.gathered, ends);
        true
    }

    /// Records the render error. It is reported once, after it has persisted.
    fn set_trouble(&mut self, trouble: Option<String>) {
        let index = self.start.alloc.alloc_modify_index;
        let (known, health) = self.health.borrow().clone();
        if trouble == self.trouble && health != health::TemplateHealth::Unknown {
            if known != index {
                self.health.send_replace((index, health));
                self.start.changed.notify_one();
            }
            return;
        }
        if trouble.is_none() {
            self.complained = None;
        }
        self.wake = trouble.is_some().then(|| context::monotonic_now().plus(PATIENCE));
        let health = match &trouble {
            None => health::TemplateHealth::Rendered(context::monotonic_now()),
            Some(why) => health::TemplateHealth::Broken(why.clone()),
        };
        self.health.send_replace((index, health));
        self.trouble = trouble;
        self.start.changed.notify_one();
    }

    fn complain(&mut self) {
        self.wake = None;
        if self.trouble.is_some() && self.trouble != self.complained {
            self.complained.clone_from(&self.trouble);
            let message = self.trouble.clone().unwrap_or_default();
            let happening = TaskEventKind::Source { source: "Template", message };
            self.acts
                .push(Box::pin(order(self.start.commands.clone(), TaskCommand::Emit(happening))));
        }
    }
}

/// Sends a command to the task runner, unless that has exited.
async fn order(commands: mpsc::WeakSender<TaskCommand>, order: TaskCommand) {
    if let Some(commands) = commands.upgrade() {
        drop(commands.send(order).await);
    }
}

/// Waits until a starting task runs. It got its environment before the change, possibly before a
/// long image pull.
async fn starts(snapshot: &mut watch::Receiver<TaskSnapshot>) {
    let is_settled =
        |snapshot: &TaskSnapshot| snapshot.running || snapshot.report.stand != TaskStatus::Pending;
    // An error means that the runner has exited.
    drop(snapshot.wait_for(is_settled).await);
}

/// Returns whether the process certainly started after `written`.
fn started_after(snapshot: &watch::Receiver<TaskSnapshot>, written: Timestamp) -> bool {
    let snapshot = snapshot.borrow();
    let started = snapshot.handle.as_ref().and_then(TaskHandle::started_at).map(Timestamp);
    started.is_some_and(|started| started > written.plus(NOTED))
}

/// Applies a change to a running task. A stopped task reads the new files when it starts.
async fn tell(
    what: ChangeAction,
    snapshot: &watch::Receiver<TaskSnapshot>,
    commands: &mpsc::WeakSender<TaskCommand>,
) {
    if !snapshot.borrow().running {
        return;
    }
    let restart = |reason: &str, counted_as| {
        let (reply, _) = oneshot::channel();
        order(
            commands.clone(),
            TaskCommand::Restart { reason: reason.to_owned(), counted_as, reply },
        )
    };
    let (signals, scripts) = match what {
        ChangeAction::Restart => {
            return restart("Template with change_mode restart re-rendered", ExitReason::Asked)
                .await;
        }
        ChangeAction::Tell { signals, scripts } => (signals, scripts),
    };
    for name in signals {
        let Some(number) = signal::number(&name) else { continue };
        let (reply, _) = oneshot::channel();
        order(commands.clone(), TaskCommand::Signal { name, number, reply }).await;
    }
    let Some(handle) = snapshot.borrow().handle.clone() else { return };
    let runs =
        scripts.iter().map(|one| async { (one.fail_on_error, script::run(&handle, one).await) });
    for (fails, ended) in futures::future::join_all(runs).await {
        let is_failure = ended.is_err();
        order(commands.clone(), TaskCommand::Emit(ended.unwrap_or_else(|failure| failure))).await;
        if is_failure && fails {
            restart("Template script failed", ExitReason::Hopeless).await;
        }
    }
}
