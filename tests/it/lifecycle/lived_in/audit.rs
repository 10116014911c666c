//! Compares the server with the owner's expectations. It uses the apps' routes, the hosts' disks
//! and kernels, and the alerts that a webhook has received. It never queries stead.

use std::time::{Duration, Instant};
use std::{fs, thread};

use super::access;
use super::description::{App, State};
use super::files::File;
use super::findings::{Kind, SERVER, Stage};
use super::hosts::Number;
use super::rows::Difference;
use super::server::{Server, in_parallel, lock};
use super::visit::Page;
use crate::lifecycle::records::entries;
use crate::lifecycle::world::text;

/// Time for an app to answer. After a boot, all apps start at once.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(90);
/// Time for which a replaced process may still run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Polls `check` until it succeeds. Returns its last error after `timeout`.
pub(super) fn within<T, E>(
    timeout: Duration,
    mut check: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let start = Instant::now();
    loop {
        let is_last = start.elapsed() > timeout;
        match check() {
            Err(_) if !is_last => thread::park_timeout(Duration::from_millis(500)),
            result => return result,
        }
    }
}

pub(super) fn all(server: &Server) {
    in_parallel(server.usable(&server.apps), |app| {
        let state = server.expected(&app.name).state;
        if !state.serves() {
            has_no_process(server, app, state);
        } else if let Err(error) = serves(server, app) {
            server.report(&app.name, Kind::Unreachable, error);
            server.expected(&app.name).is_abandoned = true;
        }
        files(server, app);
    });
    access::check(server);
}

fn serves(server: &Server, app: &App) -> Result<(), String> {
    // The wait for the next run would slow every stage down.
    let is_untouched = server.expected(&app.name).start_id.is_some();
    if app.is_periodic() && is_untouched && lock(&server.place).stage != Stage::Act {
        return Ok(());
    }
    code(server, app)?;
    if !app.stores.is_empty() {
        // Each stage thus has a row of its own.
        within(START_TIMEOUT, || server.write(app))?;
        within(START_TIMEOUT, || rows(server, app))?;
    }
    within(START_TIMEOUT, || access::reaches_audience(server, app))
}

/// Returns a new response of the app, or the next report of a periodic one.
fn identify(server: &Server, app: &App) -> Result<Page, String> {
    if !app.is_periodic() {
        return within(START_TIMEOUT, || server.query(app, ""));
    }
    let earlier = server.monitor.requests().len();
    within(START_TIMEOUT, || {
        let reports = server.monitor.requests().into_iter().skip(earlier);
        let mut pages = reports.filter_map(|it| Page::new(it.headers.get("x-app")?, ""));
        pages.find(|it| it.app == app.name).ok_or_else(|| "the job does not run".to_owned())
    })
}

fn code(server: &Server, app: &App) -> Result<(), String> {
    let wanted = server.expected(&app.name).version.clone();
    let (Ok(page) | Err(page)) = within(DRAIN_TIMEOUT, || match identify(server, app) {
        Ok(page) if page.version != wanted => Err(Ok(page)),
        other => Ok(other),
    });
    let (page, mut expected) = (page?, server.expected(&app.name));
    if page.version != wanted {
        server.report(
            &app.name,
            Kind::Version,
            format_args!("serves {}, not {wanted}", page.version),
        );
        (expected.version, expected.last_update) = (page.version, None);
    }
    let before = expected.start_id.replace(page.start_id.clone());
    // A template restarts its task at its own pace.
    let is_steady = !app.is_periodic() && !app.file.contains("template {");
    if is_steady && before.is_some_and(|it| it != page.start_id) {
        server.report(&app.name, Kind::Started, "the app has restarted");
    }
    Ok(())
}

fn rows(server: &Server, app: &App) -> Result<(), String> {
    let mut stores = server.rows(app);
    let body = server.query(app, "read")?.body;
    let mut instants = Vec::new();
    for (store, rows) in app.stores.iter().zip(stores.iter_mut()) {
        let found = body.lines().filter_map(|it| it.strip_prefix(&store.kind)?.trim().parse().ok());
        let found = found.collect();
        let instant = rows.instant(&found);
        let Difference { lost, kept } = rows.compare(&found);
        // A store that has not gone back at all is another finding.
        instants.extend(instant.filter(|_| kept.is_empty()));
        for (kind, numbers) in [(Kind::RowsLost, lost), (Kind::RowsKept, kept)] {
            if let Some(first) = numbers.first() {
                let detail = format!("{} rows of {}, from {first} on", numbers.len(), store.name);
                server.report(&app.name, kind, detail);
            }
        }
    }
    // One request can be between two stores.
    if instants.windows(2).any(|it| it[0].abs_diff(it[1]) > 1) {
        server.report(&app.name, Kind::Torn, format_args!("the stores keep {instants:?} rows"));
    }
    Ok(())
}

fn files(server: &Server, app: &App) {
    server.expected(&app.name).files.retain(|path, wanted| {
        let found = File::read(&server.hosts.on_disk(server.hosts.home(), path));
        let is_same = found.as_ref() == Some(wanted);
        if !is_same {
            let found = found.map_or_else(|| "missing".into(), |it| format!("{it}, not {wanted}"));
            server.report(&app.name, Kind::Files, format_args!("{path} is {found}"));
        }
        is_same
    });
}

pub(super) fn runs_on(server: &Server, app: &App, host: Number) -> bool {
    let variable = format!("APP={}", app.name);
    let processes = entries(&server.hosts.with(host, |it| it.inside("/proc")));
    let mut environments = processes.filter_map(|it| fs::read_to_string(it.join("environ")).ok());
    environments.any(|all| all.split('\0').any(|it| it == variable))
}

fn has_no_process(server: &Server, app: &App, state: State) {
    let runs = |host: &_| runs_on(server, app, *host);
    let check = || server.hosts.members().into_iter().find(runs).map_or(Ok(()), Err);
    if within(DRAIN_TIMEOUT, check).is_err() {
        server.report(&app.name, Kind::Started, format_args!("the app runs, and was {state:?}"));
        server.expected(&app.name).state = State::Running;
    }
}

/// Reports the new alerts that have no cause. An alert can arrive long after its stage, so all count
/// for the operation itself.
pub(super) fn alerts(server: &Server) {
    lock(&server.place).stage = Stage::Act;
    let all = server.alerts.alerts();
    let audited = std::mem::replace(&mut *lock(&server.audited_alerts), all.len());
    for alert in all[audited..].iter().filter(|it| it["State"] != "resolved") {
        let [event, title, detail] = ["Event", "Title", "Detail"].map(|it| text(&alert[it]));
        let app = server.subject(title);
        // An alert about a command that has failed, or about an app that is down, is true.
        let has_failed = lock(&server.findings).found.keys().any(|(place, kind)| {
            place.app == app && matches!(kind, Kind::ExitCode | Kind::Unreachable)
        });
        server.log(format_args!("alert {event}: {title}"));
        if !has_failed && ![app, SERVER].iter().any(|it| server.expected(it).alerts.contains(event))
        {
            server.report(app, Kind::FalseAlert, format_args!("{event}: {title}: {detail}"));
        }
    }
}
