use proptest::prelude::*;
use stead_model::task::WaitConfig;
use stead_model::{Job, ServiceRegistration, Task, TaskGroup};

use super::*;
use crate::template::paths::ConfinedPath;
use crate::template::sink::FilePermissions;
use crate::upstream::WatchResult;

const DEST: &str = "local/app.conf";

fn template(change_mode: &str) -> Template {
    Template {
        dest_path: DEST.to_owned(),
        change_mode: change_mode.to_owned(),
        change_signal: "SIGHUP".to_owned(),
        ..Template::default()
    }
}

fn alloc(template: Template, index: Index) -> Arc<Allocation> {
    let task = Task { name: "main".to_owned(), templates: vec![template], ..Task::default() };
    let group = TaskGroup { name: "app".to_owned(), tasks: vec![task], ..TaskGroup::default() };
    let job = Job { task_groups: vec![group].into(), ..Job::default() };
    Arc::new(Allocation {
        task_group: "app".to_owned(),
        job: Some(Arc::new(job)),
        alloc_modify_index: index,
        ..Allocation::default()
    })
}

fn service(name: &str) -> Dependency {
    Dependency::Service(name.to_owned(), None)
}

fn file(text: &str) -> RenderedFile {
    RenderedFile {
        template_dest: DEST.to_owned(),
        destination: DEST.to_owned(),
        location: ConfinedPath { base: "/".into(), path: DEST.into() },
        permissions: FilePermissions { mode: 0o644, uid: None, gid: None },
        bytes: Vec::new(),
        digest: text.to_owned(),
        environment: vec![("TEXT".to_owned(), text.to_owned())],
        rendered_at: None,
    }
}

/// A fake runner for one template, which prints the allocation of the service `db`.
struct Harness {
    state: State,
    inputs: Inputs,
    /// Dependencies that the template reads.
    reads: Vec<Dependency>,
    /// Error to render instead of a file.
    failure: Option<String>,
    has_old_file: bool,
    is_disk_full: bool,
    query: Option<Query>,
}

impl Harness {
    fn new(template: Template, journaled: Option<&str>, is_recovered: bool) -> Self {
        let state = State::new(Config {
            alloc: alloc(template, 1),
            task: "main".to_owned(),
            region: "global".to_owned(),
            settings: TemplateConfig::default(),
            digests: journaled.map(|text| (DEST.to_owned(), text.to_owned())).into_iter().collect(),
            is_recovered,
        });
        let inputs = Inputs {
            now: MonotonicTime(0),
            wall_clock: Timestamp(7),
            random: 0,
            is_running: is_recovered,
            is_dead: false,
        };
        Self {
            state: state.unwrap(),
            inputs,
            reads: vec![service("db")],
            failure: None,
            has_old_file: journaled.is_some(),
            is_disk_full: false,
            query: None,
        }
    }

    /// Returns a task that has started with the instance `a`.
    fn running(template: Template) -> Self {
        let mut harness = Self::new(template, None, false);
        harness.send(Event::StartRequested);
        harness.instance("a");
        harness.inputs.is_running = true;
        harness.send(Event::TaskChanged);
        harness
    }

    fn render(&self, templates: &[usize], with_fallback: bool) -> Event {
        let mut pass = RenderPass::default();
        if !templates.is_empty() {
            pass.reads.extend(self.reads.iter().cloned());
            match (&self.failure, self.state.cache().instances().first()) {
                (Some(failure), _) => pass.failures.push(failure.clone()),
                (None, Some(instance)) => pass.files.push(file(instance.as_str())),
                (None, None) => drop(pass.missing.insert("db".to_owned())),
            }
        }
        let is_usable = with_fallback && (self.has_old_file || !pass.files.is_empty());
        Event::Rendered { pass: Box::new(pass), fallback: is_usable.then(Environment::new) }
    }

    fn write(&self, file: &RenderedFile, log: &mut Vec<String>) -> Result<(), String> {
        if self.is_disk_full {
            return Err("disk full".to_owned());
        }
        log.push(format!("write {}", file.digest));
        Ok(())
    }

    /// Applies `event` as the runner does, and describes the visible effects.
    fn send(&mut self, event: Event) -> Vec<String> {
        let (mut log, mut next) = (Vec::new(), Some(event));
        while let Some(event) = next.take() {
            for action in self.state.step(event, &self.inputs) {
                match action {
                    Action::Render { templates, with_fallback } => {
                        next = Some(self.render(&templates, with_fallback));
                    }
                    Action::WriteInitial(files) => {
                        let result = files.iter().try_for_each(|file| self.write(file, &mut log));
                        next = Some(Event::InitialWritten(result));
                    }
                    Action::WriteChanged(files) => {
                        let write =
                            |file| WriteResult { result: self.write(&file, &mut log), file };
                        next = Some(Event::ChangedWritten(files.into_iter().map(write).collect()));
                    }
                    Action::Query(query) => self.query = Some(query),
                    Action::QueryPlaced { read, .. } => {
                        self.state.placed.insert(&read, None, &self.state.templates);
                    }
                    other => log.extend(describe(other)),
                }
            }
        }
        log
    }

    fn respond(&mut self, result: Result<WatchResult, String>) -> Vec<String> {
        let Query { dependency, request, after, .. } = self.query.take().unwrap();
        let result = QueryResult { dependency, request, index: after + 1, result };
        self.send(Event::QueryResults(vec![result]))
    }

    fn instance(&mut self, alloc: &str) -> Vec<String> {
        let instance = ServiceRegistration { alloc_id: alloc.into(), ..Default::default() };
        self.respond(Ok(WatchResult::Service(vec![instance])))
    }

    /// Advances the clock to the next timer, which must be `secs` from now.
    fn tick(&mut self, secs: i64) -> Vec<String> {
        self.inputs.now = self.inputs.now.plus(Nanos::from_secs(secs));
        assert_eq!(self.state.wake_at(), Some(self.inputs.now));
        self.send(Event::Tick)
    }
}

fn describe(action: Action) -> Option<String> {
    Some(match action {
        Action::Reply(Ok(environment)) => format!("start {environment:?}"),
        Action::Reply(Err(error)) => format!("fail: {error}"),
        Action::Notify(notification) => match notification.action {
            ChangeAction::Restart => "restart".to_owned(),
            ChangeAction::Tell { .. } => "notify".to_owned(),
        },
        Action::RunScripts(scripts) => format!("run {}", scripts[0].command),
        Action::Report(error) => format!("report: {error}"),
        Action::SetReferences(ReferencedAllocs::Only(allocs)) => {
            let ids: Vec<_> = allocs.iter().map(ToString::to_string).collect();
            format!("references [{}]", ids.join(" "))
        }
        Action::Journal(digests) => format!("journal {}", digests[DEST]),
        _ => return None,
    })
}

const NOTHING: [&str; 0] = [];

#[test]
fn start_waits_for_dependencies_and_reports_them_once() {
    let mut harness = Harness::new(template("signal"), None, false);
    assert_eq!(harness.send(Event::StartRequested), NOTHING);
    assert_eq!(harness.tick(3), ["report: Missing: db"]);
    assert_eq!(harness.state.wake_at(), None);
    assert_eq!(harness.send(Event::Delivered), NOTHING);
    assert_eq!(harness.instance("a"), ["write a", r#"start {"TEXT": "a"}"#, "journal a"]);
    assert_eq!(harness.state.status(), &(1, TemplateHealth::Rendered(harness.inputs.now)));
}

#[test]
fn render_or_write_error_fails_the_first_start() {
    let mut harness = Harness::new(template("signal"), None, false);
    (harness.failure, harness.reads) = (Some("bad syntax".to_owned()), Vec::new());
    assert_eq!(harness.send(Event::StartRequested), ["fail: Template failed: bad syntax"]);

    let mut harness = Harness::new(template("signal"), None, false);
    harness.is_disk_full = true;
    harness.send(Event::StartRequested);
    assert_eq!(harness.instance("a"), ["fail: disk full"]);
    assert!(harness.state.digests().is_empty());
}

#[test]
fn restart_falls_back_to_old_files_only_after_the_servers_had_time_to_respond() {
    let mut harness = Harness::new(template("signal"), Some("a"), false);
    assert_eq!(harness.send(Event::StartRequested), NOTHING);
    assert_eq!(harness.tick(3), ["report: Missing: db", "start {}"]);
}

#[test]
fn journal_and_references_are_updated_only_after_the_notification() {
    let mut harness = Harness::running(template("signal"));
    assert_eq!(harness.instance("b"), ["write b", "notify"]);
    assert_eq!(harness.send(Event::Delivered), ["references [b]", "journal b"]);
    assert_eq!(harness.instance("b"), NOTHING);
}

#[test]
fn changes_during_a_notification_are_coalesced_into_the_next_one() {
    let mut harness = Harness::running(template("restart"));
    assert_eq!(harness.instance("b"), ["write b", "restart"]);
    assert_eq!(harness.instance("c"), ["write c"]);
    assert_eq!(harness.instance("d"), ["write d"]);
    assert_eq!(harness.send(Event::Delivered), ["restart"]);
    assert_eq!(harness.send(Event::Delivered), ["references [d]", "journal d"]);
}

#[test]
fn start_discards_pending_notifications() {
    let mut harness = Harness::running(template("signal"));
    harness.instance("b");
    harness.instance("c");
    harness.inputs.is_running = false;
    let restarted = harness.send(Event::StartRequested);
    assert_eq!(restarted, ["write c", r#"start {"TEXT": "c"}"#, "references []"]);
    assert_eq!(harness.send(Event::Delivered), ["journal c"]);
}

#[test]
fn process_started_after_the_write_is_notified_only_of_environment_changes() {
    for (envvars, expected) in [(false, Some(Timestamp(7))), (true, None)] {
        let mut harness = Harness::running(Template { envvars, ..template("restart") });
        let written = vec![WriteResult { file: file("b"), result: Ok(()) }];
        let actions = harness.state.step(Event::ChangedWritten(written), &harness.inputs);
        let [Action::Notify(notification)] = &actions[..] else { panic!("{actions:?}") };
        assert_eq!(notification.unless_started_after, expected);
    }
}

#[test]
fn wait_block_debounces_the_write_and_keeps_the_old_references() {
    let wait = WaitConfig { min: Some(Nanos::from_secs(2)), max: None };
    let mut harness = Harness::running(Template { wait: Some(wait), ..template("signal") });
    assert_eq!(harness.instance("b"), NOTHING);
    harness.inputs.now = harness.inputs.now.plus(Nanos::from_secs(1));
    assert_eq!(harness.instance("c"), NOTHING);
    assert_eq!(harness.tick(2), ["write c", "notify"]);
}

#[test]
fn failed_write_is_retried_and_marks_the_templates_as_broken() {
    let mut harness = Harness::running(template("signal"));
    harness.is_disk_full = true;
    harness.instance("b");
    assert_eq!(harness.state.status().1, TemplateHealth::Broken("disk full".to_owned()));
    assert_eq!(harness.state.digests()[DEST], "a");
    harness.is_disk_full = false;
    assert_eq!(harness.tick(3), ["write b", "notify"]);
    assert_eq!(harness.state.wake_at(), None);
}

#[test]
fn nothing_is_written_for_a_dead_task() {
    let mut harness = Harness::running(template("signal"));
    (harness.inputs.is_running, harness.inputs.is_dead) = (false, true);
    assert_eq!(harness.instance("b"), ["references []"]);
}

#[test]
fn recovered_task_is_notified_only_of_changes_that_it_missed() {
    for (current, expected) in [("a", vec!["references [a]"]), ("b", vec!["write b", "notify"])] {
        let mut harness = Harness::new(template("signal"), Some("a"), true);
        assert_eq!(harness.state.references(), &ReferencedAllocs::Unknown);
        assert_eq!(harness.send(Event::FileChanged), NOTHING);
        harness.send(Event::SandboxReady);
        assert_eq!(harness.instance(current), expected);
    }
}

#[test]
fn once_template_is_rendered_again_only_after_an_update() {
    let once = Template { once: true, ..template("signal") };
    let mut harness = Harness::running(once.clone());
    assert_eq!(harness.instance("b"), ["references [b]"]);
    assert_eq!(harness.send(Event::AllocUpdated(alloc(once.clone(), 2))), NOTHING);
    assert_eq!(harness.state.status().0, 2);
    let edited = Template { embedded_tmpl: "edited".to_owned(), ..once };
    assert_eq!(harness.send(Event::AllocUpdated(alloc(edited, 3))), ["write b", "notify"]);
}

#[test]
fn first_render_script_runs_once_when_the_task_is_running() {
    let script = ChangeScript {
        command: "/init".to_owned(),
        run_on_first_render: true,
        ..ChangeScript::default()
    };
    let template = Template { change_script: Some(script), ..template("script") };
    let mut harness = Harness::new(template, None, false);
    harness.send(Event::StartRequested);
    harness.instance("a");
    assert_eq!(harness.send(Event::TaskChanged), NOTHING);
    harness.inputs.is_running = true;
    assert_eq!(harness.send(Event::TaskChanged), ["run /init"]);
    assert_eq!(harness.send(Event::TaskChanged), NOTHING);
}

#[test]
fn rejected_query_is_repeated_and_an_unused_one_is_dropped() {
    let mut harness = Harness::running(template("signal"));
    assert_eq!(harness.respond(Err("permission denied".to_owned())), NOTHING);
    assert!(harness.query.as_ref().unwrap().was_rejected);
    harness.reads.clear();
    harness.send(Event::FileChanged);
    harness.instance("b");
    assert!(harness.query.is_none());
    assert!(!harness.state.cache().contains(&service("db")));
}

#[test]
fn too_many_dependencies_fail_the_start_without_any_query() {
    let mut harness = Harness::new(template("signal"), None, false);
    harness.reads = (0..=MAX_QUERIES).map(|n| service(&format!("s{n}"))).collect();
    let expected = "fail: Template failed: more than 1000 services, variables and keys are read";
    assert_eq!(harness.send(Event::StartRequested), [expected]);
    assert!(harness.query.is_none());
}

proptest! {
    /// For any interleaving of changes and deliveries, at most one notification is in flight, and
    /// a digest is journaled only after a notification that followed its write has finished.
    #[test]
    fn task_is_notified_before_a_change_is_journaled(
        steps in proptest::collection::vec(proptest::option::of("[a-d]"), 0..40),
    ) {
        let mut harness = Harness::running(template("signal"));
        let (mut written, mut delivered) = ("a".to_owned(), "a".to_owned());
        let mut in_flight: Option<String> = None;
        // `None` completes a delivery. Two at the end drain the queue.
        for step in steps.into_iter().chain([None, None]) {
            let log = if let Some(instance) = step {
                harness.instance(&instance)
            } else if let Some(version) = in_flight.take() {
                delivered = version;
                harness.send(Event::Delivered)
            } else {
                continue;
            };
            for entry in log {
                match entry.split_once(' ') {
                    Some(("write", version)) => version.clone_into(&mut written),
                    Some(("journal", version)) => prop_assert_eq!(version, &delivered),
                    None => prop_assert!(in_flight.replace(written.clone()).is_none()),
                    Some(_) => {}
                }
            }
        }
        prop_assert_eq!(&delivered, &written);
        prop_assert_eq!(&harness.state.journaled[DEST], &written);
    }
}

#[test]
fn health_from_before_a_reboot_does_not_end_the_wait_for_a_healthy_instance() {
    for (journaled, secs, is_kept) in
        [(Some("a"), 1, true), (Some("a"), 60, false), (None, 1, false)]
    {
        let mut harness = Harness::new(template("signal"), journaled, false);
        harness.send(Event::StartRequested);
        harness.instance("a");
        harness.inputs.now = harness.inputs.now.plus(Nanos::from_secs(secs));
        harness.state.cache.insert(service("db"), Ok(WatchResult::Service(Vec::new())));
        harness.state.step(Event::FileChanged, &harness.inputs);
        assert_eq!(harness.state.placed.is_pending(), is_kept);
    }
}
