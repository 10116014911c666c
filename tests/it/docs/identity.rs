//! Clones, moves and retires hosts that have a volume, and checks that the data stays reachable and
//! has one writer.

use std::fs;

use serde_json::json;
use stead_testkit::lab::{Machines, busybox_archive};
use stead_testkit::require_root;

use crate::STEAD;

const JOB: &str = r#"job "db" {
  update { min_healthy_time = "1s" }
  constraint {
    attribute = "${node.unique.name}"
    value     = "NODE"
  }
  group "g" {
    task "t" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      config {
        image         = "web:1"
        network_mode  = "none"
        entrypoint    = ["/bin/busybox", "sleep", "86400"]
        volume_driver = "local"
        volumes       = ["rows:/data"]
      }
    }
  }
}"#;
const SETUP: &str = ".cargo/bin/stead setup -yes";
const JOIN: &str = ".cargo/bin/stead setup -yes -join 10.0.0.1 -token $TOKEN";
const EXEC: &str = "stead alloc exec -i=false -job db /bin/busybox";
const RUNS: &str = "pgrep -x busybox";
const IS_IDLE: &str = "[ -z \"$(pgrep -x busybox)\" ]";
/// Runs an agent that must exit with an error.
const REFUSED: &str = "timeout 60 stead agent -config /etc/stead 2>&1 || [ $? = 1 ]";
const POWER_OFF: &str = "systemctl stop stead; stead agent -config /etc/stead -end-tasks";
const SAVE_DISK: &str = "tar -C / -cf disk.tar --exclude cgroup.hcl var/lib/stead etc/stead \
    etc/stead.enabled etc/systemd";
const LOAD_DISK: &str = "tar -C / -xf disk.tar";

/// Creates hosts with their own machine IDs, and a cluster on `server1`.
fn cluster(others: &[(&str, u8)]) -> Option<Machines> {
    if !require_root() {
        return None;
    }
    let hosts = [&[("server1", 1)][..], others].concat();
    let lab = Machines::new(STEAD, &hosts);
    // The hosts share one cgroup tree, and two of them may have the same allocation.
    let prepare = r#"tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id; mkdir /etc/stead
        echo "client { cgroup_parent = \"stead-$(</etc/machine-id)\" }" >/etc/stead/cgroup.hcl"#;
    for (host, _) in hosts {
        lab.sh(host, prepare);
    }
    fs::write(lab.home().join("db.tar"), busybox_archive(&json!({}))).unwrap();
    lab.sh("server1", SETUP);
    lab.follow("guides/nodes", "Accept other agents");
    lab.sh("server1", "TOKEN=$(stead operator join-token)");
    Some(lab)
}

fn wait_until_ready(lab: &Machines, server: &str, node: &str) {
    lab.wait_for(server, &format!("stead node status | grep ' {node} .*ready'"));
}

fn load_image(lab: &Machines, server: &str, node: &str) {
    wait_until_ready(lab, server, node);
    let token = lab.sh(server, "cat /var/lib/stead/server/management.token");
    lab.wait_for(node, &format!("NOMAD_TOKEN={} stead image load db.tar", token.trim()));
}

fn run_database(lab: &Machines, node: &str) {
    load_image(lab, "server1", node);
    fs::write(lab.home().join("db.hcl"), JOB.replace("NODE", node)).unwrap();
    lab.sh("server1", &format!("stead job run db.hcl; {EXEC} sh -c 'echo kept >/data/row'"));
}

fn wait_for_database(lab: &Machines, server: &str, node: &str) {
    lab.wait_for(node, RUNS);
    lab.wait_for(server, &format!("{EXEC} cat /data/row | grep kept"));
}

#[track_caller]
fn prints(lab: &Machines, host: &str, script: &str, expected: &str) {
    let output = lab.sh(host, &format!("exec 2>&1; {script}"));
    assert!(output.contains(expected), "{script}: {output}");
}

#[track_caller]
fn fails(lab: &Machines, host: &str, command: &str, expected: &str) {
    prints(lab, host, &format!("if {command}; then exit 1; fi"), expected);
}

/// Returns a cluster whose database is on `client1`, which is off. `client2` has a copy of its disk.
fn cloned() -> Option<Machines> {
    let lab = cluster(&[("client1", 11), ("client2", 12)])?;
    lab.sh("client1", JOIN);
    run_database(&lab, "client1");
    // An installation of an earlier release has no record.
    lab.sh("client1", "rm /var/lib/stead/machine.json; systemctl restart stead");
    lab.sh("client1", &format!("{POWER_OFF}; {SAVE_DISK}"));
    lab.sh("client2", LOAD_DISK);
    Some(lab)
}

#[test]
fn a_copied_disk_needs_a_takeover_and_the_former_machine_stays_out() {
    let Some(lab) = cloned() else { return };
    prints(&lab, "client2", REFUSED, "last used on another machine");
    lab.sh("client2", &format!("{IS_IDLE}; echo 'name = \"client1\"' >/etc/stead/name.hcl"));
    // The former machine becomes unreachable while its task runs.
    lab.sh("client1", "systemctl start stead");
    wait_for_database(&lab, "server1", "client1");
    lab.sh("client1", "systemctl stop stead");
    lab.follow("guides/nodes", "Move a disk to another machine");
    wait_for_database(&lab, "server1", "client2");

    lab.sh("client2", "systemctl stop stead");
    prints(&lab, "client1", &format!("{RUNS}; {REFUSED}"), "belongs to another machine");
    lab.sh("client1", &format!("{IS_IDLE}; grep kept /var/lib/stead/host_volumes/*/row"));
    lab.sh("client2", "systemctl start stead");
    wait_for_database(&lab, "server1", "client2");
}

#[test]
fn an_exact_clone_stays_refused_and_can_join_as_a_new_node() {
    let Some(lab) = cloned() else { return };
    lab.sh("client1", "cp /etc/machine-id .; systemctl start stead");
    wait_for_database(&lab, "server1", "client1");
    prints(&lab, "client2", &format!("cp machine-id /etc; {REFUSED}"), "clone of the other");
    let take_over = format!("stead node take-over -yes; {REFUSED}");
    prints(&lab, "client2", &take_over, "clone of the other");
    lab.sh("client1", "systemctl stop stead");
    prints(&lab, "client2", REFUSED, "refusing to use");
    lab.sh("client1", "systemctl start stead");

    lab.sh("client2", JOIN);
    wait_until_ready(&lab, "server1", "client2");
    lab.sh("client2", &format!("{IS_IDLE}; grep kept /var/lib/stead/kept-1/host_volumes/*/row"));
    wait_for_database(&lab, "server1", "client1");
}

#[test]
fn an_image_on_which_setup_ran_joins_as_a_new_node() {
    let Some(lab) = cluster(&[("image", 10), ("client1", 11), ("client2", 12)]) else { return };
    lab.sh("image", &format!("{SETUP}; stead var put own a=b"));
    lab.sh("image", "echo 'datacenter = \"cloud\"' >>/etc/stead/stead.hcl");
    fails(&lab, "image", JOIN, "has a cluster with data");
    lab.sh("image", &format!("{POWER_OFF}; {SAVE_DISK}"));
    // A single server starts on any machine, before or after the first-boot script.
    lab.sh("client1", &format!("{LOAD_DISK}; systemctl start stead; stead var get own; {JOIN}"));
    lab.sh("client2", &format!("{LOAD_DISK}; {JOIN}; {JOIN}"));
    lab.sh("image", &format!("systemctl start stead; stead var purge own; {JOIN}"));
    lab.wait_for("server1", "[ $(stead node status | grep -c 'cloud.*ready') = 3 ]");
    lab.sh("server1", "[ $(stead server members | grep -c alive) = 1 ]");
}

#[test]
fn a_moved_single_server_joins_with_its_volume_in_its_first_boot() {
    let Some(lab) = cluster(&[("server9", 9), ("client1", 11)]) else { return };
    lab.sh("server9", &format!("{SETUP}; stead operator join-token -listen 10.0.0.9 >token"));
    let join = format!("{SETUP} -join 10.0.0.9 -token $(<token)");
    run_database(&lab, "server1");
    let id = lab.sh("server1", "cat /var/lib/stead/client/client-id");
    lab.sh("server1", &format!("{POWER_OFF}; {SAVE_DISK}"));
    lab.sh("client1", &format!(r"{LOAD_DISK}; sed -i 's/10\.0\.0\.1/&1/' /etc/stead/*.hcl"));
    fails(&lab, "client1", &join, "stead node take-over");
    lab.sh("client1", "systemctl start stead");
    fails(&lab, "client1", &join, "has a cluster with data");

    lab.sh("client1", &format!("systemctl stop stead; {join}"));
    lab.wait_for("server9", &format!("stead node status -verbose | grep '{}.*ready'", id.trim()));
    lab.sh("client1", "grep kept /var/lib/stead/host_volumes/*/row");
}

#[test]
fn a_server_or_node_with_a_volume_is_removed_only_on_request_and_can_return() {
    let Some(lab) = cluster(&[("server2", 2)]) else { return };
    lab.sh("server2", &format!("{JOIN} -server -client"));
    run_database(&lab, "server2");
    let held = "node \"server2\" has volumes: rows";
    prints(&lab, "server1", "stead operator shrink -to 1", held);
    let remove = "stead operator raft remove-peer -peer-id \
        $(stead operator raft list-peers | awk '/^server2/ { print $2 }')";
    fails(&lab, "server1", remove, held);
    lab.sh("server2", "systemctl stop stead");
    lab.wait_for("server1", "(stead server force-leave server2 2>&1 || true) | grep leave-volumes");
    prints(&lab, "server1", &format!("{remove} -leave-volumes"), held);
    // The removed server's own state is frozen, but its node follows the cluster.
    lab.sh("server2", "systemctl start stead");
    lab.sh("server1", "stead job stop -detach db");
    lab.wait_for("server2", IS_IDLE);
    lab.sh("server2", &format!("systemctl stop stead; {JOIN}"));
    lab.sh("server1", "stead job run -detach db.hcl");
    wait_for_database(&lab, "server1", "server2");

    let id = lab.sh("server2", "cat /var/lib/stead/client/client-id");
    fails(&lab, "server1", "stead node remove -yes server2", held);
    prints(&lab, "server1", "stead node remove -yes -leave-volumes server2", held);
    lab.wait_for("server2", IS_IDLE);
    lab.sh("server1", &format!("stead node remove -undo {id}"));
    wait_for_database(&lab, "server1", "server2");
    let purge = format!("stead operator api -X PUT /v1/node/{id}/purge");
    prints(&lab, "server1", &purge, "has volumes: rows");
}

#[test]
fn a_removed_host_is_ready_after_a_join_with_a_valid_token_only() {
    let Some(lab) = cluster(&[("server2", 2), ("client1", 11)]) else { return };
    let is_ready = "stead node status | grep 'client1.*ready'";
    let remove = "stead node remove -yes client1";
    lab.sh("server2", &format!("{JOIN} -server"));
    lab.sh("client1", JOIN);
    lab.sh("server1", &format!("{is_ready}; stead operator snapshot save member.snap; {remove}"));
    lab.sh("server1", "stead operator snapshot restore member.snap");
    assert!(!lab.sh("server1", "stead node status").contains("client1"));
    lab.sh("server1", "stead operator snapshot save removed.snap");
    lab.sh("server1", "stead operator join-token -ttl 1ms >expired");
    fails(&lab, "client1", &JOIN.replace("$TOKEN", "$(<expired)"), "node remove -undo");
    lab.sh("client1", JOIN);
    lab.sh("server1", &format!("{is_ready}; stead operator snapshot restore removed.snap"));
    lab.sh("client1", &JOIN.replace("$TOKEN", "$(<expired)"));

    lab.sh("server1", remove);
    let through_follower = JOIN.replace("10.0.0.1", "10.0.0.2");
    lab.sh("client1", &format!("stead setup -remove -yes; {through_follower}"));
    lab.sh("server1", is_ready);
}

#[test]
fn a_joined_host_gains_the_other_role() {
    let Some(lab) = cluster(&[("server2", 2), ("client1", 11)]) else { return };
    let both = format!("{JOIN} -server -client");
    lab.sh("client1", &format!("{SETUP}; echo 'log_level = \"info\"' >>/etc/stead/stead.hcl"));
    lab.sh("client1", &format!("{JOIN}; [ -e /etc/stead/zz-client-only.hcl ]"));
    run_database(&lab, "client1");
    let task = lab.sh("client1", RUNS);
    lab.sh("server1", "stead operator join-token -client >client");
    fails(&lab, "client1", &both.replace("$TOKEN", "$(<client)"), "for clients only");
    fails(&lab, "client1", &format!("{JOIN} -server"), "all roles");
    lab.sh("client1", &both);
    prints(&lab, "server2", &format!("{JOIN} -server; {both} -grow"), "3 voters");
    lab.sh("server1", "[ $(stead node status | grep -c ready) = 3 ]");
    assert_eq!(lab.sh("client1", RUNS), task);
}

#[test]
fn a_server_moves_with_a_snapshot_and_its_volume_follows() {
    let Some(lab) = cluster(&[("server9", 9), ("client1", 11)]) else { return };
    lab.sh("client1", JOIN);
    run_database(&lab, "server1");
    prints(&lab, "server1", "stead operator snapshot save first.snap", "has volumes: rows");
    lab.follow("guides/disaster-recovery", "Save a snapshot");
    let task = lab.sh("server1", RUNS);
    lab.follow("guides/disaster-recovery", "Move a server with a snapshot");
    wait_for_database(&lab, "server9", "server1");
    assert_eq!(lab.sh("server1", RUNS), task, "the task keeps running");

    load_image(&lab, "server9", "server9");
    lab.follow("guides/disaster-recovery", "Bring the volumes to the new server");
    wait_for_database(&lab, "server9", "server9");
    lab.sh("server1", &format!("{IS_IDLE}; [ -e /var/lib/stead/kept-1/server/raft.db ]"));
}

/// A site whose page lists the variables of its job.
const SITE: &str = r#"job "site" {
  update { min_healthy_time = "1s" }
  group "g" {
    network {
      mode = "bridge"
      port "http" { to = 8080 }
    }
    service {
      name     = "site"
      provider = "nomad"
      port     = "http"
      tags     = ["ingress=site.test"]
    }
    task "t" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      template {
        destination = "local/index.html"
        data        = "{{ range nomadVarList }}{{ .Path }}{{ end }}"
      }
      config {
        image      = "web:1"
        entrypoint = ["/bin/busybox", "httpd", "-f", "-p", "8080", "-h", "/local"]
      }
    }
  }
}"#;

#[test]
fn a_site_keeps_its_route_names_and_subnet_until_its_snapshot_is_restored() {
    let Some(lab) = cluster(&[("server9", 9)]) else { return };
    load_image(&lab, "server1", "server1");
    fs::write(lab.home().join("site.hcl"), SITE).unwrap();
    lab.sh("server1", "stead var put nomad/jobs/site k=v; stead job run site.hcl");
    let page = "curl -fskL -m 5 --connect-to ::10.0.0.1: http://site.test | grep nomad/jobs/site";
    let name = "nsenter -n -t $(pgrep -ox busybox) busybox nslookup -type=a \
        site.default.service.stead 172.26.64.1";
    lab.wait_for("server9", page);
    lab.wait_for("server1", name);
    let task = lab.sh("server1", "pgrep -ox busybox");
    lab.follow("guides/disaster-recovery", "Save a snapshot");
    lab.sh("server9", &format!("{SETUP}; TOKEN=$(stead operator join-token -listen 10.0.0.9)"));
    let join = format!("systemctl stop stead; {}", JOIN.replace("10.0.0.1", "10.0.0.9"));
    for (count, start) in [(1, join.as_str()), (2, "systemctl restart stead")] {
        lab.sh("server1", start);
        let holds = "grep -c 'keeps its last routes' /run/lab/host/agent.log";
        lab.wait_for("server1", &format!("[ $({holds}) -ge {count} ]"));
        lab.wait_for("server1", "[ ! -e /var/lib/stead/client/dns-standby.json ]");
        lab.sh("server9", page);
        lab.sh("server1", name);
    }

    lab.sh("server9", "stead operator snapshot restore -passphrase-file passphrase backup.snap");
    lab.wait_for("server9", "stead node status -self -verbose | grep 'gateway.*172.26.96.1'");
    lab.sh("server1", "[ ! -e /var/lib/stead/client/bridge-subnet ]");
    lab.sh("server9", page);
    lab.wait_for("server9", &page.replace("10.0.0.1", "10.0.0.9"));
    assert_eq!(lab.sh("server1", "pgrep -ox busybox"), task);
    lab.sh("server9", "stead var put nomad/jobs/site/g k=v");
    lab.wait_for("server9", &format!("{page}/g"));
}

#[test]
fn an_uninstalled_server_joins_after_the_restore_of_its_snapshot() {
    let Some(lab) = cluster(&[("server9", 9)]) else { return };
    run_database(&lab, "server1");
    lab.follow("guides/disaster-recovery", "Save a snapshot");
    lab.sh("server1", "stead setup -remove -yes");
    let listen = "printf 'bind_addr = \"10.0.0.9\"\\ntls { rpc = true }' >/etc/stead/cluster.hcl";
    let restore = "stead operator snapshot restore -passphrase-file passphrase backup.snap";
    prints(&lab, "server9", &format!("{listen}; {SETUP}; {restore}"), "stead setup -join");
    lab.sh("server9", "TOKEN=$(stead operator join-token -client)");
    lab.sh("server1", &JOIN.replace("10.0.0.1", "10.0.0.9"));
    wait_for_database(&lab, "server9", "server1");
}
