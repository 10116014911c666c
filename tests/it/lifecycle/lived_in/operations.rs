//! The table of operations, with the apps to which each applies. Each row is a test.

use super::description::{App, Scope, Source, State};
use super::findings::Stage::{self, Act, Prepare};
use super::findings::passing;
use super::server::{Apps, Server};
use super::source::Release::{Bad, Good};
use super::{changes, install, machines, restores};

pub(super) struct Operation {
    pub(super) name: &'static str,
    /// `None` for an operation on the whole server.
    pub(super) applies: Option<fn(&App) -> bool>,
    pub(super) perform: fn(&Server, Apps<'_>),
}

impl Operation {
    pub(super) fn named(name: &str) -> &'static Self {
        OPERATIONS.iter().find(|it| it.name == name).unwrap()
    }

    pub(super) fn applies_to(&self, app: &App) -> bool {
        self.applies.is_none_or(|it| it(app))
    }
}

macro_rules! table {
    ($($name:ident: $applies:expr, $perform:expr;)*) => {
        pub(super) const OPERATIONS: &[Operation] =
            &[$(Operation { name: stringify!($name), applies: $applies, perform: $perform }),*];
        $(
            #[test]
            fn $name() {
                super::assert_operation(Operation::named(stringify!($name)));
            }
        )*
    };
}

// No name is the start of another, so that `tests/run.sh only` can select one.
table! {
    good_update: Some(|_| true),
        |server, apps| server.at_once(Act, apps, |it| changes::update(server, it, Good));
    failing_update: Some(is_service),
        |server, apps| server.at_once(Act, apps, |it| changes::update(server, it, Bad));
    good_image: Some(pulls),
        |server, apps| server.in_turn(Act, apps, |it| changes::update_image(server, it, Good));
    failing_image: Some(pulls),
        |server, apps| server.in_turn(Act, apps, |it| changes::update_image(server, it, Bad));
    good_automatic: Some(has_named_volume),
        |server, apps| changes::update_automatically(server, apps, Good);
    failing_automatic: Some(has_named_volume),
        |server, apps| changes::update_automatically(server, apps, Bad);
    undo_update: Some(|it| it.state.serves()), |server, apps| {
        update(server, Prepare, apps);
        server.at_once(Act, apps, |it| changes::undo(server, it));
    };
    undo_code: Some(|it| it.state.serves()), |server, apps| {
        update(server, Prepare, apps);
        server.at_once(Act, apps, |it| changes::undo_code(server, it));
    };
    undo_restore: Some(|it| has(it, "files") && it.stores[0].scope == Scope::Own),
        restores::undo_file;
    restore_app: Some(|it| it.state.serves()), restores::app;
    restore_deleted: Some(|it| it.source != Source::Job && it.state == State::Running),
        restores::deleted_app;
    restore_volume: Some(|it| it.mounted_stores().next().is_some()), restores::volume;
    restore_folder: Some(|it| has(it, "files")), restores::folder;
    restore_file: Some(|it| has(it, "files") || has(it, "sqlite")),
        |server, apps| drop(restores::file(server, Act, apps));
    restore_beside: Some(|it| has(it, "files")), restores::beside;
    restore_dump: Some(|it| it.file.contains("x-stead-backup-dump")), restores::dump;
    restore_trash: Some(has_named_volume),
        |server, apps| server.in_turn(Act, apps, |it| restores::trash(server, it));
    down_and_up: Some(|it| it.state.serves()),
        |server, apps| server.at_once(Act, apps, |it| changes::down_and_up(server, it));
    restart_agent: None, machines::restart_agent;
    reboot: None, machines::reboot;
    rebuild: None, machines::rebuild;
    move_server: None, machines::move_server;
    grow: None, |server, apps| machines::grow(server, Act, apps);
    fail_over: Some(|it| has_named_volume(it) && it.stores.len() == 1), machines::fail_over;
}

fn is_service(app: &App) -> bool {
    app.state.serves() && !app.is_periodic()
}

fn pulls(app: &App) -> bool {
    is_service(app) && ["{image}", "*web"].iter().any(|it| app.file.contains(it))
}

/// Whether the app serves, and mounts its first store, which is of this kind.
fn has(app: &App, kind: &str) -> bool {
    app.state.serves() && app.mounted_stores().next().is_some_and(|it| it.kind == kind)
}

/// Whether the app runs from a directory, and has a named volume that no other app depends on.
fn has_named_volume(app: &App) -> bool {
    app.state == State::Running
        && app.directory().is_some()
        && app.group().len() == 1
        && app.own_stores().any(|it| !it.name.starts_with('/'))
}

/// Updates `apps` before or after another operation. A known failure of the update itself is left to
/// its own row, as is one of the undo below.
pub(super) fn update(server: &Server, stage: Stage, apps: Apps<'_>) {
    server.at_once(stage, &passing("good_update", apps), |it| changes::update(server, it, Good));
}

/// Starts all apps, which lets the audit read their rows. `apps` must then update, back up and undo.
pub(super) fn follow_up(server: &Server, apps: Apps<'_>) {
    server.at_once(Stage::Start, &server.apps, |it| install::start(server, it));
    update(server, Stage::Update, apps);
    restores::back_up(server, Stage::Backup, apps);
    server.at_once(Stage::Undo, &passing("undo_update", apps), |it| changes::undo(server, it));
}
