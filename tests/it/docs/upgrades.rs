//! Runs the scenarios of `upgrade.sh`. With `STEAD_TEST_UPGRADE_FROM`, they start from that binary.

use std::fs;

use stead_testkit::docs::root;
use stead_testkit::lab::Machines;
use stead_testkit::require_program;

use super::{packages, procedures};

fn run(lab: &Machines, host: &str, scenario: &str) {
    if !["busybox", "curl"].into_iter().all(require_program) {
        return;
    }
    fs::copy(root().join("tests/it/docs/upgrade.sh"), lab.home().join("upgrade.sh")).unwrap();
    if let Some(before) = std::env::var_os("STEAD_TEST_UPGRADE_FROM") {
        fs::copy(before, lab.home().join("before")).unwrap();
    }
    // On a busy machine, a scenario outlasts the time limit of one script.
    lab.sh(
        host,
        &format!(
            "exec 9>running; flock 9; (bash upgrade.sh {scenario} 9>&-; touch passed) >log 2>&1 &"
        ),
    );
    for _ in 0..3 {
        lab.sh(host, "flock -w 170 running true || true");
    }
    println!("{}", lab.sh(host, "cat log; [ -e passed ]"));
}

fn on_one_host(scenario: &str) {
    if stead_testkit::require_root() {
        run(&Machines::new(crate::STEAD, &[("server1", 1)]), "server1", scenario);
    }
}

#[test]
fn a_crash_is_undone_without_losing_a_write_or_a_request() {
    on_one_host("crashes");
}

#[test]
fn a_hung_agent_and_a_failed_proxy_are_undone() {
    on_one_host("hangs");
}

#[test]
fn an_interrupted_upgrade_is_completed_or_undone() {
    on_one_host("interruptions");
}

#[test]
fn a_full_disk_a_downgrade_and_a_running_backup_are_refused() {
    on_one_host("refusals");
}

#[test]
fn a_domain_that_closes_is_named_first() {
    on_one_host("closing");
}

#[test]
fn a_broken_server_is_saved_and_repaired() {
    on_one_host("repair");
}

#[test]
fn a_package_that_fails_is_undone() {
    let Some(lab) = packages::lab(&[("server1", 1)]) else { return };
    run(&lab, "server1", "package");
}

#[test]
fn a_client_must_reconnect_only_if_it_was_connected() {
    let Some(lab) = procedures::installed(&[("server1", 1), ("client", 2)]) else { return };
    lab.follow("guides/nodes", "Accept other agents");
    lab.sh("server1", "TOKEN=$(stead operator join-token -client)");
    run(&lab, "client", "client");
}

#[test]
fn a_server_without_a_leader_is_upgraded() {
    let Some(lab) = procedures::three_servers() else { return };
    lab.sh("server2", "systemctl stop stead");
    lab.sh("server3", "systemctl stop stead");
    run(&lab, "server1", "leaderless");
}
