//! Runs the scripts of `tests/docker-import`, each with a real Docker beside an agent.

use std::path::Path;
use std::process::Command;

use stead_testkit::{conda_program, require, require_program, require_root};

fn run(name: &str) {
    if !require_root() || !require_program("dockerd") || conda_program("docker-compose").is_none() {
        return;
    }
    let script = format!("tests/docker-import/{name}.sh");
    let mut command = Command::new("bash");
    command.args(["tests/differential/run.sh", crate::STEAD, &script]);
    let output = command.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn postgres_and_its_app_arrive_with_every_row() {
    if require(Path::new("/usr/lib/postgresql").exists(), "needs the package `postgresql`") {
        run("postgres");
    }
}

#[test]
fn containers_get_files_and_move_with_their_peers() {
    run("containers");
}

#[test]
fn changed_files_and_pinned_images_arrive() {
    run("layers");
}

#[test]
fn dependent_projects_keep_their_networks_and_data_paths() {
    run("dependencies");
}

#[test]
fn a_different_response_returns_the_project_to_docker() {
    run("differences");
}

#[test]
fn the_ingress_replaces_traefik_with_its_passwords() {
    if conda_program("traefik").is_some() {
        run("ingress");
    }
}

#[test]
fn layers_that_docker_omits_are_pulled() {
    if require_program("docker-registry") {
        run("incomplete-image");
    }
}

#[test]
fn failures_and_interrupts_return_the_project_to_docker() {
    run("failures");
}

#[test]
fn up_does_not_start_empty_beside_data_in_docker() {
    run("guard");
}

#[test]
fn only_a_management_token_imports_and_other_tokens_are_guarded() {
    run("tokens");
}
