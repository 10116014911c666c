//! An app keeps its protection through changes, as visitors see it.

use super::run;

#[test]
fn a_login_covers_the_domain_of_a_vpn_container() {
    run("access", "vpn");
}

#[test]
fn a_login_follows_a_commit_that_renames_its_service() {
    run("access", "renamed");
}

#[test]
fn an_undo_brings_back_a_login_and_removes_none() {
    run("access", "undone");
}

#[test]
fn going_back_keeps_todays_password() {
    run("access", "passwords");
}

#[test]
fn a_rollback_keeps_the_protection_of_the_failed_change() {
    run("access", "rolled_back");
}

#[test]
fn a_failed_up_without_data_gives_the_old_code_its_restrictions() {
    run("access", "failed");
}

#[test]
fn an_undo_closes_a_public_port_and_a_domain_follows_a_rename_in_a_directory() {
    run("access", "directory");
}

#[test]
fn a_reverted_file_closes_the_route_that_an_undo_has_kept() {
    run("access", "reverted");
}

#[test]
fn going_back_returns_a_working_route_or_names_it() {
    run("access", "routes");
}

#[test]
fn only_a_restore_reads_the_record_of_a_deleted_app() {
    run("access", "deleted");
}

#[test]
fn random_changes_of_seed_1_open_only_what_their_plans_name() {
    run("access-random", "1 25");
}

#[test]
fn random_changes_of_seed_2_open_only_what_their_plans_name() {
    run("access-random", "2 25");
}
