//! Runs the scripts of `tests/migration`, each with real programs beside an agent.

use std::path::Path;

use stead_testkit::{conda_program, require, require_program};

use crate::scripts::scenario;

#[test]
fn consuls_nodes_and_services_resolve_alike_and_the_rest_is_counted() {
    if conda_program("consul").is_some() && require_program("kdig") {
        scenario("migration/consul");
    }
}

#[test]
fn nomads_csi_volumes_are_registered_before_their_plugin_runs() {
    if conda_program("nomad").is_some() {
        scenario("migration/nomad");
    }
}

#[test]
fn docker_py_reads_every_image_and_the_disk_usage() {
    let is_installed = Path::new("/usr/lib/python3/dist-packages/docker").exists();
    if require(is_installed, "needs the package `python3-docker`") {
        scenario("migration/docker-py");
    }
}

#[test]
fn connect_native_tasks_and_sidecars_reach_each_other() {
    if conda_program("consul").and_then(|_| conda_program("traefik")).is_some() {
        scenario("migration/connect-native");
    }
}
