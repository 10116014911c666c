//! Runs the scenarios of `tests/homelab`, which start with seven projects under a real Docker.

use std::process::Command;

use stead_testkit::{conda_program, require_program, require_root};

#[test]
fn one_import_keeps_every_response_across_reboots() {
    if !require_root()
        || !["dockerd", "dnsmasq", "kdig", "psql", "wireguard-go"].into_iter().all(require_program)
        || ["docker-compose", "traefik"].into_iter().any(|name| conda_program(name).is_none())
    {
        return;
    }
    let mut command = Command::new("bash");
    command.args(["tests/homelab/run.sh", crate::STEAD, "tests/homelab/import.sh"]);
    let output = command.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
