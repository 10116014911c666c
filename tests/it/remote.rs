//! `setup -host`, `setup -cluster`, `server move` and `ssh://` addresses. The scenarios are in
//! `tests/remote`.

use std::path::Path;

use stead_testkit::{require_program, require_root};

use crate::{STEAD, released, scripts};

pub(crate) fn scenario(name: &str, before: Option<&Path>) {
    let programs = ["busybox", "jq", "openssl", "ssh", "sshd", "strip", "sudo"];
    if require_root() && programs.into_iter().all(require_program) {
        let before = format!("STEAD_TEST_BEFORE={}", before.and_then(Path::to_str).unwrap_or(""));
        scripts::run("env", &[before.as_str(), "bash", "tests/remote/run.sh", STEAD, name]);
    }
}

#[test]
fn a_workstation_builds_and_upgrades_a_cluster() {
    scenario("cluster", None);
}

#[test]
fn a_server_moves_under_load_although_each_phase_is_killed() {
    if require_program("pg_ctlcluster") {
        scenario("move", None);
    }
}

#[test]
fn a_server_moves_with_all_that_its_apps_have() {
    scenario("inventory", None);
}

#[test]
fn a_short_absence_costs_nothing_later() {
    scenario("absence", None);
}

#[test]
fn commands_work_through_a_jump_host() {
    scenario("address", None);
}

#[test]
fn setup_handles_sudo_packages_and_unsuitable_binaries() {
    scenario("hosts", None);
}

#[test]
fn setup_names_the_domains_that_an_upgrade_closes() {
    scenario("closing", None);
}

#[test]
fn upgrade_from_0_2_0_loses_no_write() {
    if let Some(before) = released::binary("0.2.0") {
        scenario("released", Some(&before));
    }
}
