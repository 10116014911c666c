//! Runs the scenarios in `tests/backups`.

use std::path::Path;

use stead_testkit::{require, require_program};

use crate::scripts::scenario;

fn with_disks(name: &str) {
    if require(Path::new("/dev/loop-control").exists(), "needs loop devices") {
        scenario(name);
    }
}

#[test]
fn a_month_with_real_programs_is_quiet() {
    if ["micromamba", "pg_ctlcluster", "s6-log", "sqlite3"].into_iter().all(require_program) {
        scenario("backups/month");
    }
}

#[test]
fn only_a_loss_of_many_files_is_reported_and_none_fails() {
    if require_program("sqlite3") {
        scenario("backups/losses");
    }
}

#[test]
fn a_project_is_saved_as_of_one_instant() {
    scenario("backups/instant");
}

#[test]
fn a_rebuild_takes_the_newest_good_copy_of_each_app() {
    with_disks("backups/rebuild");
}

#[test]
fn a_restore_of_the_changed_files_is_exact_and_can_be_undone() {
    with_disks("backups/patches");
}

#[test]
fn updates_on_a_short_disk_spare_a_deleted_volume() {
    with_disks("backups/space");
}

#[test]
fn no_restore_opens_an_app_or_starts_older_code_silently() {
    scenario("backups/risks");
}
