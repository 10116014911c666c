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
use stead_model::{Allocation, Index, Nanos, Steady, Timestamp};
use stead_sys::error::{self, Kind};
use stead_sys::tasks::{Stop, Tasks, at_length};
use stead_template::Dependency;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::alloc_refs::{Named, Reader};
use super::change_mode::{self, Change, Gathering};
use super::data_cache::{self, Knowledge, World};
use super::file_watch::Files;
use super::handle::{Looked, Rendered, Templates};
use super::render::{File, Round, Scene};
use super::script;
use crate::alloc::health;
use crate::alloc::lifecycle::Stand;
use crate::context::{self, Site};
use crate::task::event::Happening;
use crate::task::handle::{Order, View};
use crate::task::prepare::{self, Attached};
use crate::task::restart::Ending;
use crate::task::signal;
use crate::upstream::{self, Asker, Question, Told};

/// Time a template error must persist before it is reported as a task event.
const PATIENCE: Nanos = Nanos::from_secs(3);

/// Maximum number of services and variables that a task's templates may read.
const QUESTIONS: usize = 1000;

/// Maximum delay between the start of a process and its recorded start time.
const NOTED: Nanos = Nanos(100_000_000);

/// Arguments of a template runner.
pub(crate) struct Start {
    pub site: Arc<Site>,
    pub alloc: Arc<Allocation>,
    pub task: String,
    pub attached: watch::Receiver<Arc<Attached>>,
    pub view: watch::Receiver<View>,
    pub orders: mpsc::WeakSender<Order>,
    /// Notified when the render status changes.
    pub changed: Arc<Notify>,
    /// Digests of the files that the task was last notified of, by destination.
    pub told: BTreeMap<String, String>,
}

struct Heard {
    of: Dependency,
    question: Question,
    index: Index,
    answer: Result<Told, String>,
}

struct Runner {
    start: Start,
    /// Latest version of the allocation.
    newest: watch::Receiver<Arc<Allocation>>,
    templates: Vec<Template>,
    /// `once` templates that an in-place update has changed.
    renewed: BTreeSet<String>,
    /// Files held back by their `wait` block, by destination.
    gathering: BTreeMap<String, Gathering>,
    gathered: Option<Steady>,
    /// Files that the templates read.
    files: Files,
    mention: Reader,
    /// Scripts with `run_on_first_render`.
    first: Vec<ChangeScript>,
    /// Digests as last sent to the journal.
    journaled: BTreeMap<String, String>,
    knowledge: Knowledge,
    asked: BTreeSet<Dependency>,
    /// Dependencies of the last render pass.
    reads: BTreeSet<Dependency>,
    answers: FuturesUnordered<BoxFuture<'static, Heard>>,
    acts: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Cancels pending notifications.
    moot: Stop,
    /// Reply channel of a task that is waiting to start.
    waiting: Option<oneshot::Sender<Rendered>>,
    /// Whether changes are delivered to the task.
    is_watching: bool,
    /// Changed templates that the task has not been notified of.
    untold: Vec<Template>,
    written: Timestamp,
    /// Current render error.
    trouble: Option<String>,
    health: watch::Sender<Looked>,
    complained: Option<String>,
    wake: Option<Steady>,
}

/// Spawns the runner. Returns `None` if the task has no templates.
pub(crate) fn run(start: Start, tasks: &Tasks) -> Option<Templates> {
    let task = start.alloc.group()?.task(&start.task)?;
    let templates = task.templates.clone();
    if templates.is_empty() {
        return None;
    }
    let (requests, mailbox) = mpsc::channel(1);
    let (alloc, newest) = watch::channel(Arc::clone(&start.alloc));
    let (health, looked_at) = watch::channel((Index::default(), health::Templates::Unknown));
    let mention = start.site.mentions.reader();
    if start.view.borrow().running {
        mention.knows(Named::Anybody);
    }
    let name = format!("{}/{} templates", start.alloc.id.short(), start.task);
    let runner = Runner {
        journaled: start.told.clone(),
        start,
        newest,
        templates,
        renewed: BTreeSet::new(),
        gathering: BTreeMap::new(),
        gathered: None,
        files: Files::default(),
        mention,
        first: Vec::new(),
        knowledge: Knowledge::default(),
        asked: BTreeSet::new(),
        reads: BTreeSet::new(),
        answers: FuturesUnordered::new(),
        acts: FuturesUnordered::new(),
        moot: Stop::new(),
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
    Some(Templates { requests, alloc, health: looked_at })
}

impl Runner {
    async fn run(mut self, mut requests: mpsc::Receiver<oneshot::Sender<Rendered>>, stop: Stop) {
        // A recovered task receives the changes that it missed, once its network is known.
        let mut resumes = self.start.view.borrow().running;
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
                Ok(()) = self.start.attached.changed(), if resumes => {
                    (resumes, self.is_watching) = (false, true);
                    true
                }
                Ok(()) = self.newest.changed() => {
                    self.renew();
                    true
                }
                Ok(()) = self.start.view.changed() => {
                    self.run_first();
                    false
                }
                () = self.files.changed() => true,
                () = context::until_steady(self.gathered) => true,
                Some(()) = self.acts.next() => {
                    self.tell_next();
                    false
                }
                () = context::until_steady(self.wake) => {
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
        let is_running = self.start.view.borrow().running;
        if !is_running {
            // A stopped task references nothing.
            self.mention.knows(Named::Only(BTreeSet::new()));
        }
        if !self.acts.is_empty() || !self.untold.is_empty() {
            return;
        }
        if is_running && self.is_watching && self.gathering.is_empty() {
            self.mention.knows(Named::Only(self.knowledge.instances()));
        }
        if self.journaled != self.start.told {
            self.journaled.clone_from(&self.start.told);
            order(self.start.orders.clone(), Order::Rendered(self.journaled.clone())).await;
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
        if self.first.is_empty() || !self.start.view.borrow_and_update().running {
            return;
        }
        let what =
            Change::Tell { signals: BTreeSet::new(), scripts: std::mem::take(&mut self.first) };
        let (view, orders) = (self.start.view.clone(), self.start.orders.clone());
        self.acts.push(Box::pin(async move { tell(what, &view, &orders).await }));
    }

    fn hear(&mut self, heard: Heard) -> bool {
        let Heard { of, question, index, answer } = heard;
        if !self.reads.contains(&of) {
            self.asked.remove(&of);
            self.knowledge.forget(&of);
            return false;
        }
        self.ask(of.clone(), question, index, answer.is_err());
        self.knowledge.note(of, answer)
    }

    /// Starts the next blocking query for a dependency. A rejection is a result, and is retried
    /// slowly.
    fn ask(&mut self, of: Dependency, question: Question, after: Index, was_refused: bool) {
        let site = Arc::clone(&self.start.site);
        let node = site.node.borrow().id.clone();
        self.answers.push(Box::pin(async move {
            let mut failures = if was_refused { usize::MAX } else { 0 };
            loop {
                if failures > 0 {
                    tokio::time::sleep(upstream::retry_after(failures)).await;
                }
                let answered = site.upstream.learn(&node, question.clone(), after).await;
                let (index, answer) = match answered {
                    Ok((index, told)) => (index, Ok(told)),
                    Err(error) if matches!(error.kind, Kind::Unavailable | Kind::Busy) => {
                        failures = failures.saturating_add(1);
                        continue;
                    }
                    Err(error) => (after, Err(error.reason)),
                };
                return Heard { of, question, index, answer };
            }
        }));
    }

    /// Renders the templates and acts on the result.
    fn look(&mut self) {
        self.gathered = None;
        // Never write for a dead task: its secrets directory is no longer a tmpfs.
        self.is_watching &= self.start.view.borrow().state.state != TaskPhase::Dead;
        if self.waiting.is_none() && !self.is_watching {
            return;
        }
        let Start { site, alloc, task, attached, .. } = &self.start;
        let node = Arc::clone(&site.node.borrow());
        let around = prepare::surroundings(site, alloc, task, &attached.borrow());
        let (environment, dirs) = match around {
            Ok(around) => around,
            Err(error) => {
                self.answer(Err(error::chain(&error)));
                return;
            }
        };
        let (region, knowledge) = (&site.settings.region, &self.knowledge);
        let world =
            World { knowledge, environment: &environment, dirs: &dirs, region, node: &node };
        let told = &self.start.told;
        let denied = &site.settings.denied_functions;
        let scene = Scene { world, alloc, task, now: context::now(), told, denied };
        let is_due = |(_, template): &(usize, &Template)| {
            self.waiting.is_some() || !template.once || self.renewed.contains(&template.dest_path)
        };
        if self.waiting.is_none() && self.templates.iter().any(|one| one.change_script.is_some()) {
            // A change script is likely to run soon.
            site.drivers.expect_starts();
        }
        let due = || self.templates.iter().enumerate().filter(is_due);
        let render = || at_length(|| Round::render(due(), &scene));
        let mut round = render();
        // Render again after adding a watch, because the file may have changed before.
        while round.files_read(&dirs).map(|file| self.files.add(file)).fold(false, |a, b| a | b) {
            round = render();
        }
        let by = |of: &Dependency| {
            let is_from_job = round.of_job.contains(of);
            Asker { alloc: alloc.id.clone(), task: task.clone(), is_from_job }
        };
        let questions: Vec<_> = round
            .reads
            .iter()
            .filter(|of| !self.asked.contains(*of))
            .filter_map(|of| {
                Some((of.clone(), data_cache::question(of, &by(of), &alloc.namespace, region)?))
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
            self.set_trouble(round.trouble());
            self.begin(&round, &dirs);
        } else {
            let unwritten = self.follow(&round);
            self.set_trouble(round.trouble().or(unwritten));
        }
    }

    /// Returns the variables from the existing files of stale templates, if all are intact. A
    /// template error does not stop a running task, so it must not prevent its restart either.
    fn kept(&self, round: &Round, dirs: &TaskDirs) -> Option<BTreeMap<String, String>> {
        if round.lacks_beside(&self.start.told, dirs) {
            return None;
        }
        let mut environment = BTreeMap::new();
        for stale in &round.stale {
            let digest = self.start.told.get(&stale.destination)?;
            environment.extend(stale.environment(digest)?);
        }
        Some(environment)
    }

    /// Handles a render pass while the task is waiting to start.
    fn begin(&mut self, round: &Round, dirs: &TaskDirs) {
        let is_asked = |of: &&Dependency| self.asked.contains(*of) && !self.knowledge.has(of);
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
        if self.start.told.is_empty() {
            let scripts = self.templates.iter().filter_map(|one| one.change_script.as_ref());
            self.first = scripts.filter(|script| script.run_on_first_render).cloned().collect();
        }
        let mut environment = kept;
        for file in &round.files {
            if let Err(error) = file.write() {
                self.answer(Err(format!("failed to write template `{}`: {error}", file.destination)));
                return;
            }
            environment.extend(file.environment.clone());
        }
        self.start.told.extend(round.digests());
        self.is_watching = true;
        self.answer(Ok(environment));
    }

    fn answer(&mut self, rendered: Rendered) {
        if let Some(waiting) = self.waiting.take() {
            // The start may have been cancelled.
            drop(waiting.send(rendered));
        }
    }

    /// Writes the changed files of a started task. Returns the write error, if any.
    fn follow(&mut self, round: &Round) -> Option<String> {
        let (mut changed, mut unwritten): (Vec<Template>, _) = (Vec::new(), None);
        // Stop debouncing files that are no longer rendered.
        self.gathering.retain(|path, _| round.files.iter().any(|file| file.destination == *path));
        for file in &round.files {
            self.renewed.remove(&file.named);
            if self.start.told.get(&file.destination) == Some(&file.digest) {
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
                let again = context::steady().plus(PATIENCE);
                context::sooner(&mut self.gathered, again);
                continue;
            }
            self.start.told.insert(file.destination.clone(), file.digest.clone());
            // Notify once per template, not once per file.
            if !changed.iter().any(|known| known.dest_path == file.named) {
                let template = self.templates.iter().find(|one| one.dest_path == file.named);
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
        let what = Change::of(&changed);
        let is_environment = changed.iter().any(|template| template.envvars);
        let instances = self.start.alloc.group().map_or(1, |group| group.count);
        let splay = change_mode::splay(&changed, &what, instances, context::moment().random);
        let (mut view, orders) = (self.start.view.clone(), self.start.orders.clone());
        let (moot, written) = (self.moot.clone(), self.written);
        self.acts.push(Box::pin(async move {
            let told = async {
                tokio::time::sleep(splay.to_std()).await;
                starts(&mut view).await;
                // A process started after the write has the new files, but not the new environment.
                if is_environment || !started_after(&view, written) {
                    tell(what, &view, &orders).await;
                }
            };
            moot.run_until_cancelled(told).await.unwrap_or_default();
        }));
    }

    /// Returns whether the template's `wait` block holds the file back.
    fn is_held_back(&mut self, file: &File) -> bool {
        let template = self.templates.iter().find(|one| one.dest_path == file.named);
        let Some(wait) = template.and_then(|template| template.wait.as_ref()) else { return false };
        let now = context::steady();
        let begin = || Gathering::begin(&file.digest, now);
        let held = self.gathering.entry(file.destination.clone()).or_insert_with(begin);
        held.note(&file.digest, now);
        let ends = held.ends(wait);
        if ends <= now {
            self.gathering.remove(&file.destination);
            return false;
        }
        context::sooner(&mut self.gathered, ends);
        true
    }

    /// Records the render error. It is reported once, after it has persisted.
    fn set_trouble(&mut self, trouble: Option<String>) {
        let index = self.start.alloc.alloc_modify_index;
        let (known, health) = self.health.borrow().clone();
        if trouble == self.trouble && health != health::Templates::Unknown {
            if known != index {
                self.health.send_replace((index, health));
                self.start.changed.notify_one();
            }
            return;
        }
        if trouble.is_none() {
            self.complained = None;
        }
        self.wake = trouble.is_some().then(|| context::steady().plus(PATIENCE));
        let health = match &trouble {
            None => health::Templates::Rendered(context::steady()),
            Some(why) => health::Templates::Broken(why.clone()),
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
            let happening = Happening::Source { source: "Template", message };
            self.acts.push(Box::pin(order(self.start.orders.clone(), Order::Tell(happening))));
        }
    }
}

/// Sends a command to the task runner, unless that has exited.
async fn order(orders: mpsc::WeakSender<Order>, order: Order) {
    if let Some(orders) = orders.upgrade() {
        drop(orders.send(order).await);
    }
}

/// Waits until a starting task runs. It got its environment before the change, possibly before a
/// long image pull.
async fn starts(view: &mut watch::Receiver<View>) {
    let is_settled = |view: &View| view.running || view.report.stand != Stand::Pending;
    // An error means that the runner has exited.
    drop(view.wait_for(is_settled).await);
}

/// Returns whether the process certainly started after `written`.
fn started_after(view: &watch::Receiver<View>, written: Timestamp) -> bool {
    let view = view.borrow();
    let started = view.handle.as_ref().and_then(TaskHandle::started_at).map(Timestamp);
    started.is_some_and(|started| started > written.plus(NOTED))
}

/// Applies a change to a running task. A stopped task reads the new files when it starts.
async fn tell(what: Change, view: &watch::Receiver<View>, orders: &mpsc::WeakSender<Order>) {
    if !view.borrow().running {
        return;
    }
    let restart = |reason: &str, counted_as| {
        let (reply, _) = oneshot::channel();
        order(orders.clone(), Order::Restart { reason: reason.to_owned(), counted_as, reply })
    };
    let (signals, scripts) = match what {
        Change::Restart => {
            return restart("Template with change_mode restart re-rendered", Ending::Asked).await;
        }
        Change::Tell { signals, scripts } => (signals, scripts),
    };
    for name in signals {
        let Some(number) = signal::number(&name) else { continue };
        let (reply, _) = oneshot::channel();
        order(orders.clone(), Order::Signal { name, number, reply }).await;
    }
    let Some(handle) = view.borrow().handle.clone() else { return };
    let runs =
        scripts.iter().map(|one| async { (one.fail_on_error, script::run(&handle, one).await) });
    for (fails, ended) in futures::future::join_all(runs).await {
        let is_failure = ended.is_err();
        order(orders.clone(), Order::Tell(ended.unwrap_or_else(|failure| failure))).await;
        if is_failure && fails {
            restart("Template script failed", Ending::Hopeless).await;
        }
    }
}
