//! The ingress behind `haproxy`. Each script runs against an agent in namespaces of its own.

use std::process::Command;

use stead_testkit::{conda_program, require_program, require_root};

fn run(script: &str) {
    let programs = ["busybox", "curl", "haproxy", "jq", "openssl", "python3"];
    if !(require_root() && programs.into_iter().all(require_program)) {
        return;
    }
    let path = format!("tests/it/ingress/fronts/{script}.sh");
    let mut command = Command::new("bash");
    command.args(["tests/differential/run.sh", crate::STEAD, &path]);
    let output = command.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{}{stdout}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn every_front_with_every_kind_of_route() {
    run("table");
}

#[test]
fn every_rule_uses_the_same_client_and_scheme() {
    run("rules");
}

#[test]
fn the_settings_in_the_guides_work() {
    run("guides");
}

#[test]
fn protected_ports_admit_only_the_cluster_unless_published() {
    if ["nft", "prometheus"].into_iter().all(require_program) && conda_program("traefik").is_some()
    {
        run("ports");
    }
}
