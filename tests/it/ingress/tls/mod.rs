//! Old TLS backends, client certificates and hosts outside the cluster, with nginx and Traefik.

use std::process::Command;

use stead_testkit::{conda_program, require_program, require_root};

fn run(script: &str) {
    let programs = ["busybox", "curl", "jq", "nginx", "openssl"];
    if !(require_root() && programs.into_iter().all(require_program)) {
        return;
    }
    let path = format!("tests/it/ingress/tls/{script}.sh");
    let mut bash = Command::new("bash");
    bash.args(["tests/differential/run.sh", crate::STEAD, &path]);
    let output = bash.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}

#[test]
fn old_servers_are_reached_as_through_traefik() {
    if conda_program("traefik").is_some() {
        run("backends");
    }
}

#[test]
fn every_request_needs_a_currently_valid_certificate() {
    if conda_program("traefik").is_some() {
        run("clients");
    }
}

#[test]
fn external_hosts_are_served_and_give_a_job_no_further_reach() {
    run("external");
}
