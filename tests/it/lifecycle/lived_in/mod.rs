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

use description::{App, DESCRIPTION, Source, app};
use findings::{Findings, Kind, Place, Stage};
use operations::Operation;
use serde::de::DeserializeOwned;
use server::{Apps, Server, lock};

use super::{binary, setting};

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/lifecycle/lived_in");

/// Reads the file at run time, so that an edit needs no build.
fn read_toml<T: DeserializeOwned>(name: &str) -> T {
    let text = std::fs::read_to_string(Path::new(DIR).join(name)).unwrap();
    toml::from_str(&text).unwrap_or_else(|error| panic!("invalid {name}: {error}"))
}

fn with_linked(apps: Apps<'_>) -> Vec<&'static App> {
    let names: BTreeSet<_> = apps.iter().flat_map(|it| it.group()).collect();
    names.into_iter().map(app).collect()
}

/// Fails unless the findings are exactly the known failures of what has run.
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

/// Runs one row of the table on a new server.
///
/// The other apps are there as bystanders, except those whose programs take long to install.
fn assert_operation(operation: &Operation) {
    let chosen = setting::<String>("APPS").map(|it| it.split(',').map(app).collect::<Vec<_>>());
    let is_light =
        |it: &App| it.programs.is_empty() && it.source == Source::File && it.group().len() == 1;
    let mut targets = chosen.clone().unwrap_or_else(|| DESCRIPTION.apps.values().collect());
    targets.retain(|it| operation.applies_to(it));
    if !stead_testkit::require(!targets.is_empty(), "applies to none of the chosen apps") {
        return;
    }
    let bystanders = chosen
        .clone()
        .unwrap_or_else(|| DESCRIPTION.apps.values().filter(|it| is_light(it)).collect());
    let installed = with_linked(&[&targets[..], &bystanders].concat());
    let mut findings = Server::with(&binary(), &installed, |server| {
        perform(server, operation, &targets);
        operations::follow_up(server, &targets);
        audit::alerts(server);
    });
    if let (Some(findings), None) = (&mut findings, chosen) {
        let row = findings::KNOWN.iter().filter(|it| it.0.operation == operation.name);
        findings.tested.extend(row.map(|it| it.0.clone()));
    }
    assert_findings(findings);
}

/// Takes one small server through a rollback, a commit, a restore, a move and a failover.
fn short_form(binary: &Path) -> Option<Findings> {
    let all = ["admin", "blog", "books", "notes", "player", "site"].map(app);
    Server::with(binary, &all, |server| {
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
