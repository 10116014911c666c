//! Backups, and each kind of restore on a running server.

use std::collections::BTreeMap;

use regex::Regex;

use super::audit::{START_TIMEOUT, within};
use super::changes::require_in_plan;
use super::description::{App, Store};
use super::findings::{Kind, SERVER, Stage};
use super::install::route_flags;
use super::repository;
use super::rows::{Presence, Span};
use super::server::{Apps, Server, timed};
use super::source;

pub(super) fn back_up(server: &Server, stage: Stage, apps: Apps<'_>) -> Span {
    server.stage(stage, apps, || {
        let earlier = repository::snapshots(server);
        let (span, output) = timed(|| server.run("stead backup run"));
        if !server.succeeded(SERVER, &output) {
            server.expected(SERVER).alerts.insert("backup-failed");
        } else if stage == Stage::Backup {
            // The other backups are restored.
            repository::check(server, &earlier);
        }
        span
    })
}

/// Reads the plan of a restore and confirms it. Returns the plan if `stores` are back at `backup`.
fn restore(
    server: &Server,
    app: &App,
    flags: &str,
    stores: &[&Store],
    backup: &Span,
) -> Option<String> {
    let plan = server.run(&format!("stead backup restore -dry-run {flags}")).text;
    server.may_restart(app, &plan);
    let (span, output) = timed(|| server.run(&format!("stead backup restore -yes {flags}")));
    server.succeeded(&app.name, &output).then_some(())?;
    server.may_wake(app);
    for store in stores {
        server.go_back(store, backup, &span, Presence::Forbidden);
        require_in_plan(server, app, &plan, &store.name);
    }
    Some(plan)
}

fn restore_job(server: &Server, app: &App, backup: &Span) -> bool {
    let stores: Vec<_> = app.mounted_stores().collect();
    restore(server, app, &format!("-job {}", app.name), &stores, backup).is_some()
}

/// Restores apps from before an update.
pub(super) fn app(server: &Server, apps: Apps<'_>) {
    let backup = back_up(server, Stage::Prepare, apps);
    let remember = |app: &&'static App| {
        let expected = server.expected(&app.name);
        (&app.name, (expected.version.clone(), expected.files.clone()))
    };
    let before: BTreeMap<_, _> = apps.iter().map(remember).collect();
    super::operations::update(server, Stage::Prepare, apps);
    server.in_turn(Stage::Act, apps, |app| {
        if restore_job(server, app, &backup) {
            let mut expected = server.expected(&app.name);
            (expected.version, expected.files) = before[&app.name].clone();
            expected.files.retain(|path, _| is_in_backup(path));
        }
    });
}

/// A backup has the built image, and not its source.
pub(super) fn is_in_backup(path: &str) -> bool {
    !path.ends_with("/Dockerfile")
}

pub(super) fn deleted_app(server: &Server, apps: Apps<'_>) {
    let backup = back_up(server, Stage::Prepare, apps);
    server.in_turn(Stage::Act, apps, |app| {
        let name = &app.name;
        if server.succeeded(name, &server.run(&format!("stead app delete -yes -volumes {name}"))) {
            let is_back = restore_job(server, app, &backup);
            server.expected(name).is_abandoned = !is_back;
        }
    });
}

pub(super) fn volume(server: &Server, apps: Apps<'_>) {
    let backup = back_up(server, Stage::Prepare, apps);
    server.in_turn(Stage::Act, apps, |app| {
        let store = app.mounted_stores().next().unwrap();
        restore(server, app, &format!("-volume {}", store.name), &[store], &backup);
    });
}

/// The copy has a row that was deleted after the backup, and the app is untouched.
pub(super) fn beside(server: &Server, apps: Apps<'_>) {
    let (_, deleted) = delete_after_backup(server, apps);
    server.in_turn(Stage::Act, apps, |app| {
        let (name, row) = (&app.name, deleted[app.name.as_str()]);
        let command = format!("stead backup restore -yes -beside -volume {}", app.stores[0].name);
        let search = format!("grep -x {row} /var/lib/stead/host_volumes/*/rows/{row}");
        if server.succeeded(name, &server.run(&command)) && server.run(&search).code != 0 {
            server.report(name, Kind::RowsLost, format_args!("no volume has row {row}"));
        }
    });
}

pub(super) fn dump(server: &Server, apps: Apps<'_>) {
    let backup = back_up(server, Stage::Prepare, apps);
    server.in_turn(Stage::Act, apps, |app| {
        let stores: Vec<_> = app.own_stores().filter(|it| it.kind == "postgres").collect();
        restore(server, app, &format!("-dump -job {}", app.name), &stores, &backup);
    });
}

/// Takes a backup, and then deletes one of its rows from each app.
fn delete_after_backup(server: &Server, apps: Apps<'_>) -> (Span, BTreeMap<&'static str, i64>) {
    let write = |app: &'static App| {
        (app.name.as_str(), within(START_TIMEOUT, || server.write(app)).unwrap())
    };
    let deleted: BTreeMap<_, _> = server.usable(apps).into_iter().map(write).collect();
    let backup = back_up(server, Stage::Prepare, apps);
    for app in server.usable(apps) {
        let row = deleted[app.name.as_str()];
        server.query(app, &format!("delete={row}")).unwrap();
        server.rows(app).iter_mut().for_each(|it| it.set(row, Presence::Forbidden));
    }
    (backup, deleted)
}

/// Restores the file that has a deleted row. Returns that row of each app whose command succeeded.
pub(super) fn file(server: &Server, stage: Stage, apps: Apps<'_>) -> BTreeMap<&'static str, i64> {
    let (backup, mut deleted) = delete_after_backup(server, apps);
    server.in_turn(stage, apps, |app| {
        let (store, row) = (&app.stores[0], deleted[app.name.as_str()]);
        let (path, stores) = if store.kind == "sqlite" {
            ("app.db".into(), vec![store])
        } else {
            (format!("rows/{row}"), vec![])
        };
        if restore(server, app, &format!("-volume {} -path {path}", store.name), &stores, &backup)
            .is_some()
        {
            server.rows(app)[0].set(row, Presence::Required);
        } else {
            deleted.remove(app.name.as_str());
        }
    });
    deleted
}

/// The undo takes the restored file away, and nothing else.
pub(super) fn undo_file(server: &Server, apps: Apps<'_>) {
    let restored = file(server, Stage::Prepare, apps);
    server.in_turn(Stage::Act, apps, |app| {
        let Some(row) = restored.get(app.name.as_str()) else { return };
        server.may_restart(app, "");
        if server.succeeded(&app.name, &server.run(&format!("stead app undo -yes {}", app.name))) {
            server.rows(app)[0].set(*row, Presence::Forbidden);
        }
    });
}

/// The restore removes the folder's newer files, which its plan must state.
pub(super) fn folder(server: &Server, apps: Apps<'_>) {
    let removal = Regex::new("(?i)(remov|delet).*file|file.*(remov|delet)").unwrap();
    let (backup, deleted) = delete_after_backup(server, apps);
    server.in_turn(Stage::Act, apps, |app| {
        let store = &app.stores[0];
        let flags = format!("-volume {} -path rows", store.name);
        let Some(plan) = restore(server, app, &flags, &[store], &backup) else { return };
        server.rows(app)[0].set(deleted[app.name.as_str()], Presence::Required);
        if !removal.is_match(&plan) {
            server.report(
                &app.name,
                Kind::Unplanned,
                "the plan does not mention the removed files",
            );
        }
    });
}

/// Puts the volumes back after `down -volumes`, with every row.
pub(super) fn trash(server: &Server, app: &App) {
    let volumes = app.own_stores().filter(|it| !it.name.starts_with('/'));
    let ids = volumes.map(|it| {
        format!("$(stead trash list | awk '$2 == \"{}\" {{ print $1; exit }}')", it.name)
    });
    let script = format!(
        "cd {}; stead compose down -volumes; stead trash restore -yes {}; {}{}",
        source::directory(server, app),
        ids.collect::<Vec<_>>().join(" "),
        source::deploy(server, app),
        route_flags(app)
    );
    server.may_restart(app, "");
    server.succeeded(&app.name, &server.run(&script));
}
