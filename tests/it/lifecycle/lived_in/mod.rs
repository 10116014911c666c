//! The lived-in server: an owner's operations on untidy apps with real programs, each followed by
//! an audit from outside. docs/internals/testing.md has the commands.
//!
//! | To add | Change |
//! |---|---|
//! | An app | `server.toml` |
//! | An operation | The table in `operations` |
//! | A check | `Kind` in `findings`, and `audit` |
//! | A fault that is not fixed yet | `known-failures.toml` |

mod access;
mod audit;
mod changes;
mod description;
mod files;
mod findings;
mod hosts;
mod images;
mod install;
mod machines;
mod new_code;
mod operations;
mod repository;
mod restores;
mod rows;
mod sequences;
mod server;
mod source;
mod visit;

use std::collections::BTreeSet;
use std::path::Path;

use description::{App, DESCRIPTION, app};
use findings::{Findings, Kind, Place, Stage};
use hosts::Init;
use operations::Operation;
use serde::de::DeserializeOwned;
use server::{Apps, Server, in_parallel, lock};

use super::{binary, setting};

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/lifecycle/lived_in");
/// The limit for an operation on single apps. Its CPU time grows with the square of their number.
const APPS_PER_SERVER: usize = 7;

/// Reads the file at run time, so that an edit needs no build.
fn read_toml<T: DeserializeOwned>(name: &str) -> T {
    let text = std::fs::read_to_string(Path::new(DIR).join(name)).unwrap();
    toml::from_str(&text).unwrap_or_else(|error| panic!("invalid {name}: {error}"))
}

/// Fails unless the findings are exactly the known failures of the tested pairs.
fn assert_findings(findings: Option<Findings>) {
    let surprises = findings.unwrap_or_default().surprises(&findings::KNOWN);
    assert!(
        surprises.is_empty(),
        "{}\nhint: delete a failure that passes from known-failures.toml; repeat one pair with \
         STEAD_TEST_LIFECYCLE_APPS=APP bash tests/run.sh only lived_in::operations::OPERATION",
        surprises.join("\n")
    );
}

fn perform(server: &Server, operation: &Operation, apps: Apps<'_>) {
    audit::alerts(server);
    lock(&server.place).operation = operation.name.into();
    (operation.perform)(server, apps);
}

/// Divides `apps` among servers, and keeps linked apps together.
fn divide(apps: Apps<'_>, limit: usize) -> Vec<Vec<&'static App>> {
    let mut servers: Vec<Vec<_>> = Vec::new();
    for group in apps.iter().map(|it| it.group()).collect::<BTreeSet<_>>() {
        let group = group.into_iter().map(app);
        match servers.iter_mut().find(|it| it.len() + group.len() <= limit) {
            Some(server) => server.extend(group),
            None => servers.push(group.collect()),
        }
    }
    servers
}

/// Runs one row of the table on new servers.
fn assert_operation(operation: &Operation) {
    let chosen = setting::<String>("APPS").map(|it| it.split(',').map(app).collect::<Vec<_>>());
    // The apps that do not run are in every row, because no operation may start them.
    let row = DESCRIPTION.apps.values().filter(|it| operation.applies_to(it) || !it.state.serves());
    let apps = chosen.clone().unwrap_or_else(|| row.collect());
    let is_target =
        |app: &&App| operation.applies_to(app) && apps.iter().any(|it| it.name == app.name);
    if !stead_testkit::require(apps.iter().any(is_target), "applies to none of the chosen apps") {
        return;
    }
    let mut servers = divide(&apps, operation.applies.map_or(usize::MAX, |_| APPS_PER_SERVER));
    servers.retain(|it| it.iter().any(is_target));
    let results = in_parallel(servers, |installed| {
        let targets: Vec<_> = installed.iter().copied().filter(is_target).collect();
        Server::with(&binary(), Init::StandIn, &installed, |server| {
            perform(server, operation, &targets);
            operations::follow_up(server, &targets);
            audit::alerts(server);
        })
    });
    let mut all = Findings::default();
    if chosen.is_none() && results.iter().all(Option::is_some) {
        let row = findings::KNOWN.iter().filter(|it| it.0.operation == operation.name);
        all.tested.extend(row.map(|it| it.0.clone()));
    }
    for Findings { found, tested } in results.into_iter().flatten() {
        all.found.extend(found);
        all.tested.extend(tested);
    }
    assert_findings(Some(all));
}

/// Takes one small server through a rollback, a commit, a restore, a move and a failover.
fn short_form(binary: &Path) -> Option<Findings> {
    let all = ["admin", "blog", "books", "notes", "player", "site"].map(app);
    Server::with(binary, Init::StandIn, &all, |server| {
        let step = |operation, name| perform(server, Operation::named(operation), &[app(name)]);
        step("failing_update", "blog");
        // The restore goes back behind a commit and a pull.
        perform(server, Operation::named("restore_app"), &["notes", "site"].map(app));
        operations::update(server, Stage::Update, &["blog", "notes", "site"].map(app));
        perform(server, Operation::named("move_server"), &all);
        step("fail_over", "blog");
        audit::alerts(server);
    })
}

#[test]
fn short_form_passes_the_audit() {
    assert_findings(short_form(&binary()));
}

#[test]
fn a_moved_server_grows_to_three_and_passes_after_each_reboot() {
    if !["systemd-run", "dbus-daemon", "wg-quick"].into_iter().all(stead_testkit::require_program) {
        return;
    }
    let all: Vec<_> = DESCRIPTION.apps.values().collect();
    assert_findings(Server::with(&binary(), Init::Systemd, &all, |server| {
        for operation in ["move_server", "grow", "reboot"] {
            perform(server, Operation::named(operation), &all);
        }
        server.at_once(Stage::Start, &all, |it| install::start(server, it));
        audit::alerts(server);
    }));
}

/// Tests the audit itself, also once the known failures are fixed.
#[test]
fn audit_finds_the_faults_of_0_4_0() {
    let Some(findings) = crate::released::binary("0.4.0").and_then(|it| short_form(&it)) else {
        return;
    };
    for (operation, stage, app, kind) in [
        ("failing_update", Stage::Act, "blog", Kind::RowsLost),
        ("move_server", Stage::Act, "player", Kind::Files),
        ("move_server", Stage::Act, "admin", Kind::Exposed),
        ("restore_app", Stage::Update, "notes", Kind::Version),
    ] {
        let key = (Place { operation: operation.into(), stage, app: app.into() }, kind);
        assert!(findings.found.contains_key(&key), "the audit misses {key:?}");
    }
}
