//! Tests of a server that is reachable but has a full disk.

use stead_testkit::lab::{Lan, eventually};

use super::cluster::three;
use super::resize::leader;
use crate::STEAD;
use crate::e2e::resource_exhaustion::Disk;

#[test]
fn leader_with_a_full_disk_transfers_leadership() {
    let Some(lan) = Lan::new(STEAD) else { return };
    // Declared before the servers, so that it is dropped after them.
    let disk = Disk::new();
    let mut servers = three(&lan);
    let small = &mut servers[1];
    small.kill();
    let data = small.dir().join("data/server");
    let moved =
        std::process::Command::new("cp").arg("-a").arg(data.join(".")).arg(disk.path()).status();
    assert!(moved.unwrap().success());
    std::fs::remove_dir_all(&data).unwrap();
    std::os::unix::fs::symlink(disk.path(), &data).unwrap();
    small.spawn();
    let (address, small) = (servers[1].ip.clone(), &servers[1]);
    eventually("the small server is the leader", || {
        let at = format!("{address}:4647");
        drop(servers[0].cli(&["operator", "raft", "transfer-leadership", "-peer-address", &at]));
        leader(small).filter(|leader| *leader == address)
    });
    servers[0].ok(&["var", "put", "a", "k=v"]);

    disk.fill();
    eventually("another server is the leader", || {
        leader(&servers[0]).filter(|leader| *leader != address)
    });
    eventually("writes succeed again", || {
        servers[2].cli(&["var", "put", "b", "k=v"]).status.success().then_some(())
    });
    eventually("the health output names the cause", || {
        let health = servers[0].cli(&["operator", "autopilot", "health"]);
        let health = String::from_utf8_lossy(&health.stdout).into_owned();
        (health.contains("Healthy: false") && health.contains("is full")).then_some(())
    });
}
