//! A running lived-in server: the owner's expectations, the apps' clients and the stages of a test.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::TcpListener;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::description::{App, State, Store};
use super::files::Files;
use super::findings::{Findings, Kind, Place, SERVER, Stage};
use super::hosts::{Hosts, INTERNET, Init, Output};
use super::images::{self, Images};
use super::rows::{Presence, Rows, Span};
use super::visit::{Page, Visit};
use super::{audit, install};
use crate::alerts::receiver::Receiver;
use crate::git::Daemon;
use crate::lifecycle::host::with_switch;

/// The interval of a client whose app the operation itself affects, and of the others.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
const BYSTANDER_INTERVAL: Duration = Duration::from_secs(5);

pub(super) type Apps<'a> = &'a [&'static App];

/// The state that the owner expects of an app. After a finding, the audit adopts the real state,
/// so that one fault is reported once.
#[derive(Default)]
pub(super) struct Expected {
    pub(super) state: State,
    /// The version that the app serves.
    pub(super) version: String,
    /// The last version that was published, and the tag in the app's file.
    pub(super) published: String,
    pub(super) tag: String,
    /// Lines that follow the preamble of the Compose file.
    pub(super) keys: &'static str,
    pub(super) files: Files,
    /// `None` if the app may have restarted since the last audit.
    pub(super) start_id: Option<String>,
    pub(super) last_update: Option<Update>,
    /// The events of the alerts that have a cause.
    pub(super) alerts: BTreeSet<&'static str>,
    /// The leaks that were reported, each as a network and a domain or a port.
    pub(super) leaks: BTreeSet<String>,
    /// The app is out of the test, because a finding has left it unusable.
    pub(super) is_abandoned: bool,
}

pub(super) struct Update {
    pub(super) span: Span,
    pub(super) from: String,
    /// The argument of `job revert`, for a job file.
    pub(super) job_version: String,
}

pub(super) struct Server {
    pub(super) hosts: Hosts,
    pub(super) images: Images,
    /// An app follows those that it needs.
    pub(super) apps: Vec<&'static App>,
    pub(super) alerts: Receiver,
    /// The number of alerts that were audited.
    pub(super) audited_alerts: Mutex<usize>,
    /// Receives the reports of the periodic job and of the bad versions.
    pub(super) monitor: Receiver,
    /// Passes the apps' logins.
    pub(super) token: OnceLock<String>,
    pub(super) started: Instant,
    pub(super) place: Mutex<Place>,
    pub(super) findings: Mutex<Findings>,
    expected: BTreeMap<&'static str, Mutex<Expected>>,
    /// One item per store. A client holds the lock during its request.
    rows: BTreeMap<&'static str, Mutex<Vec<Rows>>>,
    next_row: AtomicI64,
}

/// Ignores poison, so that a panic is not followed by one in each client.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn timed<T>(work: impl FnOnce() -> T) -> (Span, T) {
    let (start, result) = (Instant::now(), work());
    (start..Instant::now(), result)
}

/// Maps each item on a thread of its own.
pub(super) fn in_parallel<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    // The thread's name identifies the test in panics and skips.
    let named = || thread::Builder::new().name(thread::current().name().unwrap_or("lab").into());
    thread::scope(|scope| {
        let threads: Vec<_> =
            items.into_iter().map(|it| named().spawn_scoped(scope, || work(it)).unwrap()).collect();
        threads.into_iter().map(|it| it.join().unwrap_or_else(|it| resume_unwind(it))).collect()
    })
}

impl Server {
    /// Installs `apps` and runs `test` while their clients write. Returns `None` after a skip.
    pub(super) fn with(
        binary: &Path,
        init: Init,
        apps: Apps<'_>,
        test: impl FnOnce(&Self) + Send,
    ) -> Option<Findings> {
        let layers = install::is_supported(apps).then(|| images::layers(apps))??;
        Some(with_switch(INTERNET, |lab, _| {
            let server = Self::new(lab, binary, init, apps, Images::start(lab, &layers));
            let (_daemon, is_over) = (Daemon::serve(lab), AtomicBool::new(false));
            let result = thread::scope(|scope| {
                for app in apps.iter().filter(|it| !it.stores.is_empty()) {
                    scope.spawn(|| server.keep_writing(app, &is_over));
                }
                let result = catch_unwind(AssertUnwindSafe(|| {
                    install::all(&server);
                    test(&server);
                }));
                is_over.store(true, Ordering::Relaxed);
                result
            });
            server.hosts.print_logs();
            result.unwrap_or_else(|panic| resume_unwind(panic));
            server.findings.into_inner().unwrap()
        }))
    }

    fn new(lab: &Path, binary: &Path, init: Init, apps: Apps<'_>, images: Images) -> Self {
        let listen = |address: &str| Receiver::on(TcpListener::bind(address).unwrap());
        let absent = || Mutex::new(Expected { state: State::Down, ..Expected::default() });
        let rows = |app: &App| Mutex::new(app.stores.iter().map(|_| Rows::default()).collect());
        let mut apps = apps.to_vec();
        apps.sort_by_key(|it| (it.needs.len(), &it.name));
        let names = apps.iter().map(|it| it.name.as_str()).chain([SERVER]);
        Self {
            hosts: Hosts::new(lab, binary, &images.registry.host, init),
            images,
            alerts: listen(&format!("{INTERNET}.1:8000")),
            audited_alerts: Mutex::default(),
            monitor: listen("0.0.0.0:8001"),
            token: OnceLock::new(),
            started: Instant::now(),
            place: Mutex::default(),
            findings: Mutex::default(),
            expected: names.map(|it| (it, absent())).collect(),
            rows: apps.iter().map(|it| (it.name.as_str(), rows(it))).collect(),
            next_row: AtomicI64::new(1),
            apps,
        }
    }

    /// Takes the name of an app, or [`SERVER`].
    pub(super) fn expected(&self, name: &str) -> MutexGuard<'_, Expected> {
        lock(&self.expected[name])
    }

    pub(super) fn rows(&self, app: &App) -> MutexGuard<'_, Vec<Rows>> {
        lock(&self.rows[app.name.as_str()])
    }

    /// Starts the line with the first app, which identifies the server within its test.
    pub(super) fn log(&self, text: impl Display) {
        eprintln!("{:5.0} s  [{}] {text}", self.started.elapsed().as_secs_f32(), self.apps[0].name);
    }

    pub(super) fn report(&self, app: &str, kind: Kind, detail: impl Display) {
        let place = Place { app: app.into(), ..lock(&self.place).clone() };
        self.log(format_args!("finding: {place} {kind:?}: {detail}"));
        lock(&self.findings).found.entry((place, kind)).or_insert_with(|| detail.to_string());
    }

    /// Runs `work`, which concerns `apps`, and then audits the whole server.
    pub(super) fn stage<T>(&self, stage: Stage, apps: Apps<'_>, work: impl FnOnce() -> T) -> T {
        lock(&self.place).stage = stage;
        let place = lock(&self.place).clone();
        self.log(format_args!("== {place}"));
        let tested = apps.iter().map(|it| Place { app: it.name.clone(), ..place.clone() });
        lock(&self.findings).tested.extend(tested);
        let result = work();
        audit::all(self);
        result
    }

    /// Runs a stage on all apps at once, except that linked apps take turns.
    pub(super) fn at_once(&self, stage: Stage, apps: Apps<'_>, work: impl Fn(&'static App) + Sync) {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for app in self.usable(apps) {
            groups.entry(app.group()).or_default().push(app);
        }
        let run = |group: Vec<_>| group.into_iter().for_each(&work);
        self.stage(stage, apps, || in_parallel(groups.into_values(), run));
    }

    /// Runs a stage on one app after the other, for commands of which stead runs one at a time.
    pub(super) fn in_turn(&self, stage: Stage, apps: Apps<'_>, work: impl FnMut(&'static App)) {
        self.stage(stage, apps, || self.usable(apps).into_iter().for_each(work));
    }

    /// Returns those of `apps` that are still in the test, each after the apps that it needs.
    pub(super) fn usable(&self, apps: Apps<'_>) -> Vec<&'static App> {
        let chosen =
            self.apps.iter().copied().filter(|app| apps.iter().any(|it| it.name == app.name));
        chosen.filter(|it| !self.expected(&it.name).is_abandoned).collect()
    }

    /// Runs a script on the owner's host, and logs its output.
    pub(super) fn run(&self, script: &str) -> Output {
        let output = self.hosts.run(self.hosts.home(), script);
        let lines = output.text.trim_end().replace('\n', "\n           ");
        self.log(format_args!("$ {script} [exit {}]\n           {lines}", output.code));
        output
    }

    /// Reports a command that should have succeeded. Returns whether it has.
    pub(super) fn succeeded(&self, app: &str, output: &Output) -> bool {
        if output.code != 0 {
            self.report(
                app,
                Kind::ExitCode,
                format_args!("exit {}: {}", output.code, output.end()),
            );
        }
        output.code == 0
    }

    /// Returns the first app that a message names, or else [`SERVER`].
    pub(super) fn subject(&self, message: &str) -> &'static str {
        self.apps.iter().map(|it| it.name.as_str()).find(|it| names(message, it)).unwrap_or(SERVER)
    }

    /// Permits a restart of the app, of its clients, and of the apps that `plan` names.
    pub(super) fn may_restart(&self, app: &App, plan: &str) {
        for other in &self.apps {
            if other.name == app.name || other.needs.contains(&app.name) || names(plan, &other.name)
            {
                self.expected(&other.name).start_id = None;
            }
        }
    }

    /// Permits the end of a sleep. The app's client then wakes it in any case.
    pub(super) fn may_wake(&self, app: &App) {
        let mut expected = self.expected(&app.name);
        if expected.state == State::Asleep {
            expected.state = State::Running;
        }
    }

    /// Applies [`Rows::go_back`] to each app that has rows in `store`.
    pub(super) fn go_back(&self, store: &Store, point: &Span, command: &Span, later: Presence) {
        for app in &self.apps {
            if let Some(index) = app.stores.iter().position(|it| it.name == store.name) {
                self.rows(app)[index].go_back(point, command, later);
            }
        }
    }

    /// Sends a query as the owner to the first host that answers.
    pub(super) fn query(&self, app: &App, query: &str) -> Result<Page, String> {
        let mut errors = Vec::new();
        for host in self.hosts.members() {
            let visit = Visit::of(&app.routes[0], app.routes[0].network().addresses(host)[0]);
            match (Visit { token: self.token.get().map(String::as_str), ..visit }).get(query) {
                Ok(page) if page.app == app.name => return Ok(page),
                Ok(page) => errors.push(format!("{} answers instead", page.app)),
                Err(error) => errors.push(error),
            }
        }
        Err(errors.join("; "))
    }

    /// Writes a row to all stores of the app, and returns its number.
    pub(super) fn write(&self, app: &App) -> Result<i64, String> {
        let (mut stores, number) = (self.rows(app), self.next_row.fetch_add(1, Ordering::Relaxed));
        let (span, result) = timed(|| self.query(app, &format!("write={number}")));
        result?;
        for rows in stores.iter_mut() {
            rows.insert(number, span.clone(), Presence::Required);
        }
        Ok(number)
    }

    fn keep_writing(&self, app: &App, is_over: &AtomicBool) {
        let mut last = Instant::now();
        while !is_over.load(Ordering::Relaxed) {
            let is_acting = lock(&self.place).stage == Stage::Act;
            let is_target = is_acting && self.expected(&app.name).start_id.is_none();
            let is_due = is_target || last.elapsed() > BYSTANDER_INTERVAL;
            if is_due && self.expected(&app.name).state.serves() {
                last = Instant::now();
                // A failed request promises nothing.
                drop(self.write(app));
            }
            thread::park_timeout(WRITE_INTERVAL);
        }
    }
}

/// Returns whether `text` has `app` as a word, or as a part of a volume's name or of a path.
pub(super) fn names(text: &str, app: &str) -> bool {
    text.split(|it: char| !it.is_alphanumeric()).any(|it| it == app)
}
