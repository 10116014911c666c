//! Deployments from real git servers.

mod cluster;

use crate::compose::logs::assert_script_succeeds;

fn run(script: &str, programs: &[&str]) {
    let is_installed = |name: &&str| stead_testkit::conda_program(name).is_some();
    if stead_testkit::require_root() && programs.iter().all(is_installed) {
        assert_script_succeeds(&format!("../git/{script}.sh"));
    }
}

#[test]
fn a_project_keeps_its_site_and_its_data_through_broken_commits() {
    run("project", &[]);
}

#[test]
fn projects_and_job_files_have_only_the_permissions_of_their_user() {
    run("rights", &[]);
}

#[test]
fn private_repositories_deploy_on_a_webhook_and_by_polling() {
    run("servers", &["gitea"]);
}

#[test]
fn each_commit_is_built_as_an_image_of_its_own() {
    run("build", &["buildkitd"]);
}

#[test]
fn a_site_with_a_writable_mount_deploys_over_http() {
    run("writable", &[]);
}
