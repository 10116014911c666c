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

#[test]
fn a_restore_of_a_random_tree_does_what_its_plan_counts_and_is_undone() {
    if require_program("python3") {
        scenario("backups/trees");
    }
}

#[test]
fn missing_files_return_alone_and_a_database_returns_whole() {
    if require_program("sqlite3") {
        scenario("backups/missing");
    }
}

#[test]
fn a_deleted_app_keeps_only_its_own_copy_until_it_is_released() {
    scenario("backups/deleted");
}

#[test]
fn each_usual_dump_of_postgres_loads() {
    if require_program("pg_ctlcluster") {
        scenario("backups/postgres");
    }
}

#[test]
fn each_usual_dump_of_mariadb_loads() {
    if require_program("mariadbd") {
        scenario("backups/mariadb");
    }
}

#[test]
fn a_large_file_that_keeps_changing_is_saved_as_of_one_instant() {
    with_disks("backups/large");
}
