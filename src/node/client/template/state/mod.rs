//! State machine of a task's templates: decides what to query, write and deliver to the task.
//!
//! ```text
//!         StartRequested               files written
//!  Idle ─────────────────▶ Starting ──────────────────▶ Watching ── the task is dead ──▶ Idle
//!                             ▲                          │   ▲
//!                             └───── StartRequested ─────┘   │
//!  Recovering ────────────── SandboxReady ───────────────────┘
//!
//!  One refresh:  Render ─▶ Rendered ─┬▶ WriteInitial ─▶ InitialWritten ─▶ Reply     (Starting)
//!                                    └▶ WriteChanged ─▶ ChangedWritten ─▶ Notify    (Watching)
//! ```
//!
//! The runner completes a refresh before it feeds in any other event. Digests are journaled, and
//! references to other allocations are released, only after the task has been notified. An agent
//! that exits earlier therefore repeats the notification.
//!
//! Pure: no I/O, clock or randomness.

mod external;
mod placed;
mod protocol;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::task::{ChangeScript, Template};
use stead_model::{Allocation, Index, MonotonicTime, Nanos, Timestamp};
use stead_template::{Dependency, ExternalQuery};

pub(super) use self::protocol::{
    Action, Event, Inputs, Notification, Query, QueryResult, WriteResult,
};
use super::alloc_refs::ReferencedAllocs;
use super::change_mode::{self, ChangeAction, Debounce};
use super::config::TemplateConfig;
use super::data_cache::{self, DataCache};
use super::handle::{RenderResult, TemplateStatus};
use super::placed::PlacedCache;
use super::render::{RenderPass, RenderedFile};
use crate::alloc::health::TemplateHealth;
use crate::upstream::TaskIdentity;

/// Time a render error must persist before it is reported as a task event.
const REPORT_DELAY: Nanos = Nanos::from_secs(3);

/// Delay before a failed write is retried.
const WRITE_RETRY_INTERVAL: Nanos = Nanos::from_secs(3);

/// Maximum number of services, variables, keys and secrets that the templates of one task may read.
const MAX_QUERIES: usize = 1000;

/// Digests of rendered files, by destination.
pub(super) type Digests = BTreeMap<String, String>;

/// Environment variables from `env` templates.
pub(super) type Environment = BTreeMap<String, String>;

/// Arguments of [`State::new`].
#[derive(Debug)]
pub(super) struct Config {
    pub alloc: Arc<Allocation>,
    pub task: String,
    /// Region of the node.
    pub region: String,
    pub settings: TemplateConfig,
    /// Digests from the journal.
    pub digests: Digests,
    /// Whether the task was started by a previous agent and is still running.
    pub is_recovered: bool,
}

/// Handling of changes while no start is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Nothing is rendered until the task starts.
    Idle,
    /// The task was started by a previous agent, and its sandbox is not known yet.
    Recovering,
    /// Changes are written and delivered.
    Watching,
}

/// Decision state of the templates of one task.
#[derive(Debug)]
pub(super) struct State {
    alloc: Arc<Allocation>,
    task: String,
    region: String,
    settings: TemplateConfig,
    templates: Vec<Template>,
    /// Destinations of `once` templates that an in-place update has changed.
    updated_once: BTreeSet<String>,

    /// Whether the task waits for an [`Action::Reply`] in order to start.
    is_starting: bool,
    mode: Mode,

    cache: DataCache,
    placed: PlacedCache,
    /// The first start of a task that ran under a previous agent, as after a reboot.
    resumption: placed::Resumption,
    /// Dependencies with a query in flight.
    queried: BTreeSet<Dependency>,
    /// Dependencies of the last render pass.
    reads: BTreeSet<Dependency>,
    external_reads: BTreeMap<ExternalQuery, bool>,

    /// Digests of the files as last written.
    digests: Digests,
    /// Digests as last sent to the journal.
    journaled: Digests,
    /// Files that their `wait` block holds back, by destination.
    debounced: BTreeMap<String, Debounce>,
    /// Time of the next refresh for a debounced file or a failed write.
    refresh_at: Option<MonotonicTime>,
    /// Result of the initial write in progress, if it succeeds.
    initial: Option<(Environment, Digests)>,
    /// Error of the last render pass, kept until its files are written.
    pass_error: Option<String>,

    /// Changed templates that the task has not been notified of.
    undelivered: Vec<Template>,
    /// Time when the last of them was written.
    written_at: Timestamp,
    /// Number of actions that have not been answered by [`Event::Delivered`].
    in_flight: usize,
    /// Scripts with `run_on_first_render`, to run once the task has started.
    first_render_scripts: Vec<ChangeScript>,
    references: ReferencedAllocs,

    status: TemplateStatus,
    /// Current render or write error.
    error: Option<String>,
    /// Error that was last reported as a task event.
    reported: Option<String>,
    report_at: Option<MonotonicTime>,
}

impl State {
    /// Returns the initial state, or `None` if the task has no templates.
    pub(super) fn new(config: Config) -> Option<Self> {
        let Config { alloc, task, region, settings, digests, is_recovered } = config;
        let templates = alloc.group()?.task(&task)?.templates.clone();
        (!templates.is_empty()).then(|| Self {
            alloc,
            task,
            region,
            settings,
            templates,
            updated_once: BTreeSet::new(),
            is_starting: false,
            mode: if is_recovered { Mode::Recovering } else { Mode::Idle },
            cache: DataCache::default(),
            placed: PlacedCache::default(),
            resumption: if digests.is_empty() {
                placed::Resumption::None
            } else {
                placed::Resumption::Expected
            },
            queried: BTreeSet::new(),
            reads: BTreeSet::new(),
            external_reads: BTreeMap::new(),
            journaled: digests.clone(),
            digests,
            debounced: BTreeMap::new(),
            refresh_at: None,
            initial: None,
            pass_error: None,
            undelivered: Vec::new(),
            written_at: Timestamp::default(),
            in_flight: 0,
            first_render_scripts: Vec::new(),
            references: if is_recovered { ReferencedAllocs::Unknown } else { no_references() },
            status: (Index::default(), TemplateHealth::Unknown),
            error: None,
            reported: None,
            report_at: None,
        })
    }

    pub(super) fn alloc(&self) -> &Allocation {
        &self.alloc
    }

    pub(super) fn task(&self) -> &str {
        &self.task
    }

    pub(super) fn templates(&self) -> &[Template] {
        &self.templates
    }

    pub(super) fn cache(&self) -> &DataCache {
        &self.cache
    }

    pub(super) fn digests(&self) -> &Digests {
        &self.digests
    }

    pub(super) fn references(&self) -> &ReferencedAllocs {
        &self.references
    }

    pub(super) fn status(&self) -> &TemplateStatus {
        &self.status
    }

    /// Returns whether [`Event::SandboxReady`] is expected.
    pub(super) fn is_recovering(&self) -> bool {
        self.mode == Mode::Recovering
    }

    /// Returns the time at which to send [`Event::Tick`].
    pub(super) fn wake_at(&self) -> Option<MonotonicTime> {
        self.refresh_at.into_iter().chain(self.report_at).min()
    }

    /// Applies `event` and returns the actions to perform, in order.
    pub(super) fn step(&mut self, event: Event, inputs: &Inputs) -> Vec<Action> {
        let mut actions = Vec::new();
        let out = &mut actions;

        match event {
            Event::StartRequested => {
                self.is_starting = true;
                if self.mode == Mode::Recovering {
                    self.mode = Mode::Idle;
                }
                // The new process reads the current files, so pending notifications are obsolete.
                self.undelivered.clear();
                out.push(Action::CancelNotifications);
                self.refresh(inputs, out);
            }
            Event::SandboxReady => {
                self.mode = Mode::Watching;
                self.refresh(inputs, out);
            }
            Event::QueryResults(results) => self.on_results(results, inputs, out),
            Event::ExternalResults(results) => self.on_external_results(results, inputs, out),
            Event::Placed(read, result) => self.on_placed(read, result, inputs, out),
            Event::AllocUpdated(alloc) => {
                self.update(alloc);
                self.refresh(inputs, out);
            }
            Event::TaskChanged => self.run_first_render_scripts(inputs, out),
            Event::FileChanged => self.refresh(inputs, out),
            Event::Tick => self.on_tick(inputs, out),
            Event::Delivered => {
                self.in_flight = self.in_flight.saturating_sub(1);
                self.notify(inputs, out);
            }
            Event::Rendered { pass, fallback } => self.on_rendered(*pass, fallback, inputs, out),
            Event::RenderFailed(error) => self.reply(Err(error), out),
            Event::InitialWritten(result) => self.on_initial_written(result, out),
            Event::ChangedWritten(results) => self.on_changed_written(results, inputs, out),
        }
        if !actions.iter().any(Action::continues_refresh) {
            self.checkpoint(inputs, &mut actions);
        }
        actions
    }

    fn update(&mut self, alloc: Arc<Allocation>) {
        if let Some(task) = alloc.group().and_then(|group| group.task(&self.task)) {
            let is_new = |template: &&Template| template.once && !self.templates.contains(template);
            let updated = task.templates.iter().filter(is_new);
            self.updated_once.extend(updated.map(|template| template.dest_path.clone()));
            self.templates.clone_from(&task.templates);
        }

        self.alloc = alloc;
    }

    /// Stores the results and renews their queries. Results that arrive together cause one refresh.
    fn on_results(&mut self, results: Vec<QueryResult>, inputs: &Inputs, out: &mut Vec<Action>) {
        let mut has_changed = false;
        for QueryResult { dependency, request, index, result } in results {
            if !self.reads.contains(&dependency) {
                self.queried.remove(&dependency);
                self.cache.remove(&dependency);
                continue;
            }
            let (after, was_rejected) = (index, result.is_err());
            out.push(Action::Query(Query {
                dependency: dependency.clone(),
                request,
                after,
                was_rejected,
            }));
            has_changed |= self.cache.insert(dependency, result);
        }
        if has_changed {
            self.refresh(inputs, out);
        }
    }

    fn on_tick(&mut self, inputs: &Inputs, out: &mut Vec<Action>) {
        let is_due = |time: Option<MonotonicTime>| time.is_some_and(|time| time <= inputs.now);
        if is_due(self.refresh_at) {
            self.refresh(inputs, out);
        } else if is_due(self.report_at) {
            self.report_error(out);
            if self.is_starting {
                // The start may now fall back to the files of the previous run.
                self.refresh(inputs, out);
            }
        }
    }

    /// Begins a refresh, if the task needs one.
    fn refresh(&mut self, inputs: &Inputs, out: &mut Vec<Action>) {
        self.refresh_at = None;
        // Never write for a dead task: its secrets directory is no longer a tmpfs.
        if inputs.is_dead && self.mode == Mode::Watching {
            self.mode = Mode::Idle;
        }
        if !self.is_starting && self.mode != Mode::Watching {
            return;
        }
        self.update_placed(inputs.now, out);
        if !self.is_starting && self.templates.iter().any(|one| one.change_script.is_some()) {
            out.push(Action::ExpectScript);
        }
        let is_due = |template: &Template| {
            self.is_starting || !template.once || self.updated_once.contains(&template.dest_path)
        };
        let due = self.templates.iter().enumerate().filter(|(_, template)| is_due(template));
        let templates = due.map(|(index, _)| index).collect();
        out.push(Action::Render { templates, with_fallback: self.is_starting });
    }

    fn on_rendered(
        &mut self,
        mut pass: RenderPass,
        fallback: Option<Environment>,
        inputs: &Inputs,
        out: &mut Vec<Action>,
    ) {
        self.reads.clone_from(&pass.reads);
        self.external_reads = std::mem::take(&mut pass.external_reads);
        let (queries, external) = (self.new_queries(&pass), self.new_external_queries());
        let watched = self.queried.len() + self.cache.external.count();
        if watched + queries.len() + external.len() > MAX_QUERIES {
            let error = format!("more than {MAX_QUERIES} services, variables and keys are read");
            self.reply(Err(format!("Template failed: {error}")), out);
            pass.failures.insert(0, error);
        } else {
            self.queried.extend(queries.iter().map(|query| query.dependency.clone()));
            out.extend(queries.into_iter().map(Action::Query));
            for (query, is_from_job) in external {
                out.push(Action::QueryExternal(self.cache.external.watch(query, is_from_job)));
            }
        }
        if self.is_starting {
            self.set_error(pass.error_message(), inputs.now, out);
            self.write_initial(pass, fallback, out);
        } else {
            self.write_changed(pass, inputs, out);
        }
    }

    /// Returns the queries for the dependencies of `pass` that are not watched yet.
    fn new_queries(&self, pass: &RenderPass) -> Vec<Query> {
        let query = |dependency: &Dependency| {
            let by = TaskIdentity {
                alloc: self.alloc.id.clone(),
                task: self.task.clone(),
                is_from_job: pass.embedded_reads.contains(dependency),
            };
            let request =
                data_cache::query_for(dependency, &by, &self.alloc.namespace, &self.region)?;
            Some(Query { dependency: dependency.clone(), request, after: 0, was_rejected: false })
        };
        pass.reads.difference(&self.queried).filter_map(query).collect()
    }

    /// Writes all files for a starting task, if every template is rendered or has a fallback.
    ///
    /// A template error does not stop a running task, so it must not prevent a restart either.
    fn write_initial(
        &mut self,
        pass: RenderPass,
        fallback: Option<Environment>,
        out: &mut Vec<Action>,
    ) {
        let is_pending = |dependency: &Dependency| {
            self.queried.contains(dependency) && !self.cache.contains(dependency)
        };
        let is_waiting = pass.reads.iter().any(is_pending)
            || self.placed.is_pending()
            || self.external_reads.keys().any(|query| self.cache.external.is_pending(query));
        if self.report_at.is_some() && is_waiting {
            // Give the servers until the error is reported before falling back to old files.
            return;
        }
        let Some(mut environment) = fallback else {
            if let Some(failure) = pass.failures.first().filter(|_| pass.missing.is_empty()) {
                self.reply(Err(format!("Template failed: {failure}")), out);
            }
            return;
        };
        if self.digests.is_empty() {
            let scripts = self.templates.iter().filter_map(|one| one.change_script.as_ref());
            self.first_render_scripts =
                scripts.filter(|script| script.run_on_first_render).cloned().collect();
        }
        environment.extend(pass.files.iter().flat_map(|file| file.environment.clone()));
        self.initial = Some((environment, pass.digests()));
        out.push(Action::WriteInitial(pass.files));
    }

    fn on_initial_written(&mut self, result: Result<(), String>, out: &mut Vec<Action>) {
        let Some((environment, digests)) = self.initial.take() else { return };
        if result.is_ok() {
            self.digests.extend(digests);

            self.mode = Mode::Watching;
        }
        self.reply(result.map(|()| environment), out);
    }

    fn reply(&mut self, result: RenderResult, out: &mut Vec<Action>) {
        if std::mem::take(&mut self.is_starting) {
            out.push(Action::Reply(result));
        }
    }

    /// Writes the files that differ from their last version and are not debounced.
    fn write_changed(&mut self, pass: RenderPass, inputs: &Inputs, out: &mut Vec<Action>) {
        self.pass_error = pass.error_message();
        self.debounced.retain(|path, _| pass.files.iter().any(|file| file.destination == *path));
        let mut changed = Vec::new();
        for file in pass.files {
            self.updated_once.remove(&file.template_dest);
            if self.digests.get(&file.destination) == Some(&file.digest) {
                self.debounced.remove(&file.destination);
            } else if !self.debounce(&file, inputs.now) {
                changed.push(file);
            }
        }
        if changed.is_empty() {
            self.on_changed_written(Vec::new(), inputs, out);
        } else {
            out.push(Action::WriteChanged(changed));
        }
    }

    /// Returns whether the `wait` block of its template holds `file` back.
    fn debounce(&mut self, file: &RenderedFile, now: MonotonicTime) -> bool {
        let template = self.templates.iter().find(|one| one.dest_path == file.template_dest);
        let own = template.and_then(|template| template.wait.as_ref());
        let Some(wait) = self.settings.wait_of(own) else { return false };
        let entry = self.debounced.entry(file.destination.clone());
        let debounce = entry.or_insert_with(|| Debounce::begin(&file.digest, now));
        debounce.note(&file.digest, now);
        let deadline = debounce.ends(&wait);
        if deadline <= now {
            self.debounced.remove(&file.destination);
            return false;
        }
        self.refresh_by(deadline);
        true
    }

    fn refresh_by(&mut self, time: MonotonicTime) {
        self.refresh_at = Some(self.refresh_at.map_or(time, |earlier| earlier.min(time)));
    }

    fn on_changed_written(
        &mut self,
        results: Vec<WriteResult>,
        inputs: &Inputs,
        out: &mut Vec<Action>,
    ) {
        let (mut changed, mut write_error): (Vec<Template>, _) = (Vec::new(), None);
        for WriteResult { file, result } in results {
            if let Err(error) = result {
                write_error = Some(error);
                self.refresh_by(inputs.now.plus(WRITE_RETRY_INTERVAL));
                continue;
            }
            // Notify once per template, not once per file.
            let is_source = |template: &&Template| template.dest_path == file.template_dest;
            if !changed.iter().any(|template| is_source(&template)) {
                changed.extend(self.templates.iter().find(is_source).cloned());
            }
            self.digests.insert(file.destination, file.digest);
        }

        if !changed.is_empty() {
            self.written_at = inputs.wall_clock;
            self.undelivered.retain(|old| changed.iter().all(|new| new.dest_path != old.dest_path));
            self.undelivered.extend(changed);
            self.notify(inputs, out);
        }
        let error = self.pass_error.take().or(write_error);
        self.set_error(error, inputs.now, out);
    }

    /// Starts the next notification. They run one at a time, so that an older reload cannot finish
    /// after a newer one.
    fn notify(&mut self, inputs: &Inputs, out: &mut Vec<Action>) {
        if self.in_flight > 0 || self.undelivered.is_empty() {
            return;
        }
        let changed = std::mem::take(&mut self.undelivered);
        let action = ChangeAction::of(&changed);
        let instances = self.alloc.group().map_or(1, |group| group.count);
        let splay = change_mode::splay(&changed, &action, instances, inputs.random);
        // A process that started after the write has the new files, but not the new environment.
        let changes_environment = changed.iter().any(|template| template.envvars);
        let unless_started_after = (!changes_environment).then_some(self.written_at);
        self.in_flight += 1;
        out.push(Action::Notify(Notification { action, splay, unless_started_after }));
    }

    fn run_first_render_scripts(&mut self, inputs: &Inputs, out: &mut Vec<Action>) {
        if inputs.is_running && !self.first_render_scripts.is_empty() {
            self.in_flight += 1;
            out.push(Action::RunScripts(std::mem::take(&mut self.first_render_scripts)));
        }
    }

    /// Records the current error and publishes the render status if it has changed.
    fn set_error(&mut self, error: Option<String>, now: MonotonicTime, out: &mut Vec<Action>) {
        let index = self.alloc.alloc_modify_index;
        let (known_index, health) = &mut self.status;
        if error != self.error || *health == TemplateHealth::Unknown {
            if error.is_none() {
                self.reported = None;
            }
            self.report_at = error.is_some().then(|| now.plus(REPORT_DELAY));
            *health = error.clone().map_or(TemplateHealth::Rendered(now), TemplateHealth::Broken);
            self.error = error;
        } else if *known_index == index {
            return;
        }
        *known_index = index;
        out.push(Action::PublishStatus(self.status.clone()));
    }

    /// Reports an error that has persisted, once.
    fn report_error(&mut self, out: &mut Vec<Action>) {
        self.report_at = None;
        if let Some(error) = self.error.clone().filter(|_| self.error != self.reported) {
            self.reported = Some(error.clone());
            self.in_flight += 1;
            out.push(Action::Report(error));
        }
    }

    /// Updates the references and the journal, once the task has been notified of everything.
    fn checkpoint(&mut self, inputs: &Inputs, out: &mut Vec<Action>) {
        if !inputs.is_running {
            self.set_references(no_references(), out);
        }
        if self.in_flight > 0 || !self.undelivered.is_empty() {
            return;
        }
        if inputs.is_running && self.mode == Mode::Watching && self.debounced.is_empty() {
            self.set_references(ReferencedAllocs::Only(self.instances()), out);
        }
        if self.journaled != self.digests {
            self.journaled.clone_from(&self.digests);
            out.push(Action::Journal(self.digests.clone()));
        }
    }

    fn set_references(&mut self, references: ReferencedAllocs, out: &mut Vec<Action>) {
        if self.references != references {
            self.references.clone_from(&references);
            out.push(Action::SetReferences(references));
        }
    }
}

fn no_references() -> ReferencedAllocs {
    ReferencedAllocs::Only(BTreeSet::new())
}
