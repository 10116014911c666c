//! Updates, their undo, and `down` with `up`.

use std::time::Duration;

use super::audit::{START_TIMEOUT, within};
use super::description::{App, Scope, Source, State};
use super::findings::{Kind, Stage};
use super::hosts::Output;
use super::rows::Presence;
use super::server::{Apps, Server, Update, names, timed};
use super::source::{self, Release};
use crate::lifecycle::world::text;

const AUTOMATIC: &str = "  x-stead-auto-update: digest\n  x-stead-auto-update-interval: 1m\n";
/// Covers the interval, and the updates of the other apps.
const AUTOMATIC_TIMEOUT: Duration = Duration::from_mins(3);
/// A command can fail for another service before the new version has started.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
const FAILURE_ALERTS: [&str; 3] = ["crash-loop", "deployment-failed", "update-rolled-back"];
const UPDATE_ALERTS: [&str; 2] = ["update-available", "update-applied"];

/// Updates the app from its own source.
pub(super) fn update(server: &Server, app: &App, release: Release) {
    source::publish(server, app, release);
    change(server, app, release, || server.run(&source::deploy(server, app)));
}

/// Installs a new image of the app's tag.
pub(super) fn update_image(server: &Server, app: &App, release: Release) {
    source::move_tag(server, app, release);
    server.expected(&app.name).alerts.extend(UPDATE_ALERTS);
    let command = if app.source == Source::Job { "job upgrade" } else { "app update" };
    change(server, app, release, || server.run(&format!("stead {command} -yes {}", app.name)));
}

/// Adds lines to the Compose file, and deploys it.
pub(super) fn configure(server: &Server, app: &App, keys: &'static str) {
    server.expected(&app.name).keys = keys;
    source::save(server, app);
    server.may_restart(app, "");
    server.succeeded(&app.name, &server.run(&source::deploy(server, app)));
}

/// Lets stead find a new image. Its alert takes the place of the exit code.
pub(super) fn update_automatically(server: &Server, apps: Apps<'_>, release: Release) {
    server.at_once(Stage::Prepare, apps, |app| configure(server, app, AUTOMATIC));
    server.at_once(Stage::Act, apps, |app| {
        let earlier = server.alerts.alerts().len();
        let result = || {
            let alerts = server.alerts.alerts().into_iter().skip(earlier);
            let mut own = alerts
                .filter(|it| names(text(&it["Title"]), &app.name) && it["State"] != "resolved");
            own.find(|it| text(&it["Event"]).starts_with("update-")).ok_or(())
        };
        server.expected(&app.name).alerts.extend(UPDATE_ALERTS);
        change(server, app, release, || {
            source::move_tag(server, app, release);
            let alert = within(AUTOMATIC_TIMEOUT, result).unwrap_or_default();
            let code = ["update-applied", "update-rolled-back"]
                .iter()
                .zip(0..)
                .find(|it| alert["Event"] == *it.0);
            server.log(&alert);
            Output { code: code.map_or(-1, |it| it.1), text: alert.to_string() }
        });
    });
    // Further checks would race with the next operation.
    server.at_once(Stage::Start, apps, |app| {
        let expected = server.expected(&app.name);
        server.images.push(app, &expected.tag, &expected.version);
        drop(expected);
        configure(server, app, "");
    });
}

/// Runs the command that installs the published version, and records its expected effects.
fn change(server: &Server, app: &App, release: Release, command: impl FnOnce() -> Output) {
    let name = &app.name;
    let inspect = format!("stead job inspect {name} | jq -j .Job.Version");
    let job_version =
        (app.source == Source::Job).then(|| server.hosts.must(server.hosts.home(), &inspect));
    server.may_restart(app, "");
    let (span, output) = timed(command);
    let mut expected = server.expected(name);
    let version = expected.published.clone();
    expected.last_update = None;
    if release == Release::Good {
        if server.succeeded(name, &output) {
            let from = std::mem::replace(&mut expected.version, version);
            expected.last_update =
                Some(Update { span, from, job_version: job_version.unwrap_or_default() });
            expected.state = State::Running;
        }
        return;
    }
    expected.alerts.extend(FAILURE_ALERTS);
    drop(expected);
    if output.code != 1 {
        server.report(
            name,
            Kind::ExitCode,
            format_args!("a failed update exits with {}", output.code),
        );
    }
    let report = format!("GET /{name}/{version}");
    let find_report =
        || server.monitor.requests().into_iter().find(|it| it.request == report).ok_or(());
    let has_run = within(REPORT_TIMEOUT, find_report).is_ok();
    // As under Docker, `compose up` leaves a failed app without own data to its owner.
    if output.text.contains("The change stays") {
        if app.own_stores().next().is_some() {
            server.report(name, Kind::Version, format_args!("{version} is not rolled back"));
        }
        let from = server.expected(name).version.clone();
        revert(server, app, &from, &format!("stead app undo -yes {name}"));
    }
    if !has_run {
        return server.report(name, Kind::Version, format_args!("{version} has never run"));
    }
    // No acknowledged row may go. The migration must leave the own stores if the result claims
    // that, or if the service had to stop, so that no client could write after the snapshot.
    let has_stopped = app.base.is_some()
        || app.own_stores().any(|it| it.kind != "postgres")
        || (server.expected(name).keys == AUTOMATIC
            && app.routes.iter().all(|it| it.port.is_none()));
    let returns = (has_stopped && app.source != Source::Job)
        || output.text.contains("restored with its data");
    for (store, rows) in app.stores.iter().zip(server.rows(app).iter_mut()) {
        let presence = match store.scope {
            Scope::Own if returns => Presence::Forbidden,
            Scope::Own => Presence::Optional,
            _ => Presence::Required,
        };
        rows.insert(-source::number(&version), span.clone(), presence);
    }
}

/// Undoes the last update with the app's own stores. A plain `job run` has taken no snapshot.
pub(super) fn undo(server: &Server, app: &App) {
    let name = &app.name;
    let Some(update) = server.expected(name).last_update.take() else { return };
    if app.source == Source::Job {
        revert(
            server,
            app,
            &update.from,
            &format!("stead job revert {name} {}", update.job_version),
        );
        return;
    }
    let plan = server.run(&format!("stead app undo -dry-run {name}")).text;
    let (span, is_done) =
        timed(|| revert(server, app, &update.from, &format!("stead app undo -yes {name}")));
    for store in app.own_stores().filter(|_| is_done) {
        server.go_back(store, &update.span, &span, Presence::Forbidden);
        require_in_plan(server, app, &plan, &store.name);
    }
}

pub(super) fn undo_code(server: &Server, app: &App) {
    let Some(update) = server.expected(&app.name).last_update.take() else { return };
    revert(server, app, &update.from, &format!("stead app undo -yes -keep-data {}", app.name));
}

fn revert(server: &Server, app: &App, version: &str, command: &str) -> bool {
    server.may_restart(app, "");
    let output = server.run(command);
    let has_left_shared_data =
        output.code == 2 && app.stores.iter().any(|it| it.scope == Scope::Shared);
    let is_done = has_left_shared_data || server.succeeded(&app.name, &output);
    if is_done {
        server.expected(&app.name).version = version.into();
    }
    is_done
}

pub(super) fn require_in_plan(server: &Server, app: &App, plan: &str, store: &str) {
    if !plan.contains(store) {
        server.report(&app.name, Kind::Unplanned, format_args!("the plan does not name {store}"));
    }
}

pub(super) fn down_and_up(server: &Server, app: &App) {
    let down = match app.source {
        Source::Job => "stead job stop",
        Source::Git | Source::Pasted => "stead app stop",
        _ => "stead compose down -p",
    };
    let (name, dir) = (&app.name, source::directory(server, app));
    server.may_restart(app, "");
    server.succeeded(name, &server.run(&format!("cd {dir}; {down} {name}")));
    if !app.is_periodic()
        && within(START_TIMEOUT, || server.query(app, "").err().ok_or(())).is_err()
    {
        server.report(name, Kind::ExitCode, "the app still serves after its stop");
    }
    let up = match app.source {
        Source::Git | Source::Pasted => format!("stead app start {name}"),
        _ => source::deploy(server, app),
    };
    let output = server.run(&up);
    // `up` rightly fails for a service that does not become healthy.
    if app.state != State::Unhealthy {
        server.succeeded(name, &output);
    }
}
