//! Deployments from real git servers.

mod cluster;

use std::path::Path;
use std::process::{Child, Command};

use crate::compose::logs::assert_script_succeeds;

/// A `git daemon` in the network of the calling thread.
pub(crate) struct Daemon(Child);

impl Daemon {
    pub(crate) fn serve(dir: &Path) -> Self {
        Self(
            Command::new("/usr/lib/git-core/git-daemon")
                .arg("--export-all")
                .arg(dir)
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

fn run(script: &str, programs: &[&str]) {
    let is_installed = |name: &&str| stead_testkit::conda_program(name).is_some();
    if stead_testkit::require_root() && programs.iter().all(is_installed) {
        assert_script_succeeds(&format!("../git/{script}.sh"));
    }
}

#[test]
fn a_webhook_can_have_a_signing_token() {
    run("signing-token", &[]);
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
fn a_switched_login_outlasts_a_commit_and_an_undo() {
    run("login", &[]);
}

#[test]
fn only_an_admin_grants_a_project_its_privileges() {
    run("grants", &[]);
}

#[test]
fn private_repositories_deploy_on_a_webhook_and_by_polling() {
    run("servers", &["gitea"]);
}

#[test]
fn each_commit_is_built_as_an_image_of_its_own() {
    if stead_testkit::require_program("runc") {
        run("build", &["buildkitd"]);
    }
}

#[test]
fn a_dockerfile_alone_becomes_an_app_and_builds_with_a_registry_login() {
    if ["runc", "docker-registry", "htpasswd", "skopeo"]
        .into_iter()
        .all(stead_testkit::require_program)
    {
        run("dockerfile", &["buildkitd"]);
    }
}

#[test]
fn a_site_with_a_writable_mount_deploys_over_http() {
    run("writable", &[]);
}

#[test]
fn an_unfinished_deployment_is_not_in_a_good_backup() {
    run("unfinished", &[]);
}

#[test]
fn setup_installs_a_missing_git_and_completes_without_it() {
    if !stead_testkit::require_root() {
        return;
    }
    let lab = stead_testkit::lab::Machines::new(crate::STEAD, &[("server1", 1)]);
    let on = |script: &str| lab.sh("server1", script);
    on(r#"mount --bind /dev/null /usr/bin/git
        printf '#!/bin/sh\necho "$*" >>/root/apt; exit 100\n' | install /dev/stdin /usr/local/bin/apt-get"#);
    let plan = on("sudo .cargo/bin/stead setup -dry-run; [ ! -e /root/apt ]");
    assert!(plan.contains("install git with apt-get"), "{plan}");
    let output = on("sudo .cargo/bin/stead setup -yes 2>&1; grep '^install .* git$' /root/apt");
    assert!(output.contains("will not work") && output.contains("stead is running"), "{output}");
    let error = on("stead git add git://127.0.0.1/site.git 2>&1 || true");
    assert!(error.contains("apt install git"), "{error}");
}
