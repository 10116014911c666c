//! The actions that reboot a host slowly: with services that take long to stop, or with late disks.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::apps::{STORES, Store};
use super::host::Disk;
use super::model::Model;
use super::records::entries;
use super::world::{HOSTS, World, items, text, until};

/// Marks a silent node down within 7 seconds.
const SHORT_HEARTBEAT: &str = "server {\nmin_heartbeat_ttl = \"1s\"\nheartbeat_grace = \"5s\"\n}\n";
/// Time for which the services keep writing after their stop signal.
const STOP_DURATION: Duration = Duration::from_secs(9);

/// Returns the IDs of the allocations that the server's host is meant to run.
fn allocations(world: &World) -> BTreeSet<String> {
    let all = world.get("allocations");
    let own = items(&all).filter(|it| it["NodeName"] == HOSTS[0] && it["DesiredStatus"] == "run");
    let live = own.filter(|it| matches!(text(&it["ClientStatus"]), "pending" | "running"));
    live.map(|it| text(&it["ID"]).to_owned()).collect()
}

/// Shuts the server's host down for longer than a node may be silent, and boots it.
pub(super) fn slow_shutdown(world: &World) {
    let had_fault = world.has_fault();
    let config = world.host(0).on_disk("/etc/stead/zz.hcl");
    fs::write(&config, SHORT_HEARTBEAT).unwrap();
    let start = world.host(0).log().len();
    world.host(0).kill_agent();
    world.host(0).await_log(start, "stead is running");
    fs::remove_file(config).unwrap();
    let (before, table) = (allocations(world), world.host(0).inside("/proc"));
    let is_app = |process: &PathBuf| {
        let status = fs::read_to_string(process.join("status")).unwrap_or_default();
        status.lines().any(|it| it.starts_with("NSpid") && it.ends_with("\t1"))
            && process.join("root/dev/acks").exists()
    };
    let apps: Vec<_> = entries(&table).filter(is_app).map(|it| it.join("root/dev")).collect();
    for app in &apps {
        super::user_namespaces::create_file(app, "linger");
    }
    let agent = world.host(0).begin_shutdown();
    let wait = |state: &str, is_over: &dyn Fn() -> bool| {
        until(|| is_over().then_some(()).ok_or_else(|| state.to_owned()));
    };
    wait("a service has no stop signal", &|| apps.iter().all(|it| it.join("stopping").exists()));
    let signaled = Instant::now();
    wait("the services are stopping", &|| signaled.elapsed() > STOP_DURATION);
    for app in &apps {
        fs::remove_file(app.join("linger")).expect("a service lacks its grace period");
    }
    wait("the agent does not exit", &|| !agent.exists());
    world.host(0).reboot();
    let after = allocations(world);
    assert!(had_fault || before == after, "a shutdown replaces allocations: {before:?} {after:?}");
}

/// Boots a host without its disks. The data directory arrives first, and then the apps' disks.
pub(super) fn late_disks(world: &World, model: &Model, index: usize) {
    let sleeping = super::sleep::sleeping(world, &model.sleepers);
    let runs_here = |it: &Store| {
        model.seen.homes[it.app()] == index
            && !sleeping.contains(it.service)
            && model.seen.modes.get(it.service).is_some_and(|mode| mode.has_process())
    };
    let has_tasks = !world.has_fault() && STORES.iter().any(runs_here);
    let mut host = world.host(index);
    host.reboot_without_disks();
    let (start, before) = (host.log().len(), host.below_mount_points());
    host.start_agent();
    host.await_log(start, "waiting for the data directory");
    host.mount(Disk::Data);
    host.await_log(start, if has_tasks { "task waits for its data" } else { "stead is running" });
    host.mount(Disk::Volumes);
    host.mount(Disk::Archive);
    assert_eq!(host.below_mount_points(), before, "files were written below a mount point");
}
