//! One test for each script of the full tier.

use super::run;

#[test]
fn gitea_on_postgres_survives_failed_migrations_and_undos() {
    if stead_testkit::require_program("pg_ctlcluster")
        && stead_testkit::conda_program("gitea").is_some()
    {
        run("postgres", "");
    }
}

#[test]
fn an_undo_to_a_backup_can_be_undone() {
    run("backup", "");
}

#[test]
fn the_undo_of_a_restore_reverses_only_that_restore() {
    run("undo-restore", "");
}

#[test]
fn a_commit_that_renames_a_volume_is_held() {
    run("renamed-volume", "");
}

#[test]
fn a_mount_over_the_volume_of_an_image_is_a_risk() {
    run("covered-volume", "");
}

#[test]
fn a_renamed_service_keeps_its_updated_tag() {
    run("renamed-service", "");
}

#[test]
fn a_moved_tag_is_new_code_and_is_rolled_back() {
    run("moved-tag", "");
}

#[test]
fn a_missing_image_changes_nothing() {
    run("missing-image", "");
}

#[test]
fn up_fails_soon_for_a_broken_dependency_and_a_slow_crash() {
    run("failed-start", "");
}

#[test]
fn a_change_completes_without_its_cli() {
    run("killed", "");
}

#[test]
fn an_undo_keeps_its_snapshot_and_todays_access() {
    run("after-undo", "");
}

#[test]
fn the_unfinished_work_of_an_older_agent_continues() {
    if let Some(before) = crate::released::binary("0.3.0") {
        run("older-agent", before.to_str().unwrap());
    }
}

#[test]
fn a_rollback_leaves_the_data_while_clients_can_reach_the_app() {
    run("clients", "");
}

#[test]
fn a_longer_wait_and_no_rollback_are_obeyed() {
    run("longer-wait", "");
}

#[test]
fn a_run_of_new_code_takes_the_snapshot_of_the_next_up() {
    run("one-off", "");
}

#[test]
fn an_undo_returns_the_data_of_a_periodic_job_after_its_run() {
    run("periodic", "");
}

#[test]
fn a_failed_up_after_a_down_starts_the_previous_version_with_its_values() {
    run("down-first", "");
}

#[test]
fn the_form_for_a_domain_preselects_the_service_that_has_one() {
    run("second-domain", "");
}

#[test]
fn another_apps_database_is_named_and_its_operations_refuse_no_change() {
    run("neighbours", "");
}

#[test]
fn plans_and_results_name_each_store() {
    run("stores", "");
}

#[test]
fn snapshots_and_backups_follow_the_owners_symlink() {
    run("symlink", "");
}

#[test]
fn a_rollback_copies_no_file_that_the_update_has_left_alone() {
    run("two-copies", "");
}

#[test]
fn a_job_file_on_postgres_returns_with_every_row() {
    if stead_testkit::require_program("pg_ctlcluster") {
        run("job-postgres", "together");
        run("job-postgres", "apart");
    }
}

#[test]
fn a_job_file_is_an_app() {
    run("job-app", "");
}

#[test]
fn a_hold_is_shown_and_outlasts_all_but_a_request_for_code() {
    run("holds", "");
}

#[test]
fn a_long_tag_list_and_an_expired_login_block_nothing() {
    run("hosted", "");
}

#[test]
fn a_job_file_on_latest_goes_back_to_the_image_that_ran() {
    run("job-latest", "");
}
