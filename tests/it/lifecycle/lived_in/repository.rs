//! The audit of a backup, which restic reads in place of stead.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use stead_testkit::conda_program;
use stead_testkit::lab::succeed;

use super::findings::Kind;
use super::server::Server;
use crate::lifecycle::records::entries;

pub(super) fn snapshots(server: &Server) -> BTreeSet<PathBuf> {
    entries(&server.hosts.lab.join("backups/snapshots")).collect()
}

/// Requires a database or a row's file of each store in the snapshots that were added to `earlier`.
pub(super) fn check(server: &Server, earlier: &BTreeSet<PathBuf>) {
    let mut restic = Command::new(conda_program("restic").unwrap());
    restic.args("--no-cache --no-lock -r backups -p recovery-key find".split(' '));
    for snapshot in snapshots(server).difference(earlier) {
        restic.arg("--snapshot").arg(snapshot.file_name().unwrap());
    }
    let listed =
        succeed(restic.args(["app.db", "PG_VERSION", "[0-9]*"]).current_dir(&server.hosts.lab));
    for app in server.usable(&server.apps) {
        for store in app.mounted_stores() {
            let has_file = |path: &str| path.contains(&store.name) && path.starts_with("/stead/");
            if !listed.lines().any(has_file) {
                server.report(&app.name, Kind::NotBackedUp, &store.name);
            }
        }
    }
}
