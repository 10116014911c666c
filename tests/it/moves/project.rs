//! Hosts with their own file systems: bind mounts, volume plugins, and the move to new hardware.

use std::fs;

use serde_json::json;
use stead_testkit::lab::{Machines, busybox_archive};
use stead_testkit::{require_program, require_root};

use crate::STEAD;

const PROJECT: &str = r#"
name: site
services:
  app:
    image: web:1
    command: [/bin/busybox, sh, -c, "trap 'exit 0' TERM; cat /app.conf >>/files/starts; echo . >>/state/starts; while :; do usleep 50000; done"]
    volumes: ["./files:/files", "./app.conf:/app.conf:ro", "state:/state"]
volumes:
  state:
"#;
const PLUGIN: &str = "install -D examples/loop-volume.sh /var/lib/stead/host_volume_plugins/loop";

/// Returns a shell expression for the path of a volume.
fn path_of(volume: &str) -> String {
    format!("$(stead volume status -t '{{{{.HostPath}}}}' {volume})")
}

fn join(lab: &Machines) {
    lab.sh("server1", "stead operator join-token >token");
    lab.sh("server9", "stead setup -server -client -join 10.0.0.1 -token \"$(cat token)\"");
}

#[test]
fn a_single_server_moves_to_new_hardware() {
    if !require_root() || !require_program("mkfs.ext4") {
        return;
    }
    let lab = Machines::new(STEAD, &[("server1", 1), ("server9", 9)]);
    fs::write(lab.home().join("web.tar"), busybox_archive(&json!({}))).unwrap();
    fs::write(lab.home().join("compose.yaml"), PROJECT).unwrap();
    lab.follow("start/installation", "Install the service");
    lab.sh("server1", PLUGIN);
    lab.sh("server1", "systemctl restart stead");
    lab.wait_for("server1", "stead node status -self -verbose | grep host_volume.loop");
    lab.sh(
        "server1",
        r#"stead var put photos album=1; stead image load web.tar
        mkdir -p /srv/site/files /srv/registered; echo kept >/srv/registered/file
        node=$(stead node status -self -t '{{.ID}}')
        spec() { printf 'type = "host"\nname = "%s"\nnode_id = "%s"\n%b\n' $1 $node "$2"; }
        spec registered 'host_path = "/srv/registered"' | stead volume register -
        spec limited 'plugin_id = "loop"\ncapacity_max = "16MiB"' | stead volume create -
        cp compose.yaml /srv/site; cd /srv/site; echo conf >app.conf; echo A=1 >.env; stead compose up -detach"#,
    );
    lab.sh("server1", &format!("echo kept >{}/file", path_of("limited")));
    lab.wait_for("server1", "stead job deployments -latest site | grep successful");

    join(&lab);
    lab.wait_for("server1", "stead node status | grep server9 | grep ready");
    // The new host lacks the loaded image, so the move copies it.
    lab.sh("server9", &format!("{PLUGIN}; systemctl restart stead"));
    lab.wait_for("server1", "stead volume move -dry-run limited server9");
    let error = lab.sh("server1", "! stead volume move -dry-run registered server9 2>&1");
    assert!(error.contains("/srv/registered does not exist"), "{error}");
    lab.sh("server9", "mkdir -p /srv/registered /srv/site; echo A=0 >/srv/site/.env");
    let error = lab.sh("server1", "! stead job move -dry-run site server9 2>&1");
    assert!(error.contains("/srv/site/.env is not empty"), "{error}");
    lab.sh("server9", "rm /srv/site/.env");
    lab.sh(
        "server1",
        "stead node drain -enable -self -move-volumes -to server9
        stead operator shrink -to 1 -keep server9; stead setup -remove -yes",
    );
    let id = "$(stead operator raft list-peers | awk '/^server1/ { print $2 }')";
    lab.sh("server9", &format!("stead operator raft remove-peer -peer-id {id}"));

    assert_eq!(lab.sh("server9", "stead var get -item album photos"), "1");
    assert_eq!(lab.sh("server9", "stead operator raft list-peers").lines().count(), 2);
    lab.sh("server9", "stead var put -force photos album=2");
    assert_eq!(lab.sh("server9", "cd /srv/site; cat .env compose.yaml"), format!("A=1\n{PROJECT}"));
    let (state, limited) = (path_of("site_state"), path_of("limited"));
    let files =
        format!("cat /srv/site/files/starts {state}/starts /srv/registered/file {limited}/file");
    assert_eq!(lab.sh("server9", &files), "conf\nconf\n.\n.\nkept\nkept\n");
    lab.sh("server9", &format!("mountpoint {limited}/..; stead volume delete -yes limited"));
    assert_eq!(lab.sh("server1", "cat /srv/site/files/starts"), "conf\n");
    assert_eq!(lab.sh("server9", "stead job allocs site").matches("running").count(), 1);
}

/// Deploys `file` on `server1`, with a copy on `server9`.
fn with_standby(file: &str) -> Machines {
    let lab = Machines::new(STEAD, &[("server1", 1), ("server9", 9)]);
    let file = format!("x-stead-standby: true\nx-stead-standby-interval: 1s{file}");
    fs::write(lab.home().join("web.tar"), busybox_archive(&json!({}))).unwrap();
    fs::write(lab.home().join("compose.yaml"), file).unwrap();
    lab.follow("start/installation", "Install the service");
    join(&lab);
    lab.wait_for("server1", "stead node status | grep server9 | grep ready");
    lab.sh("server9", "mkdir -p /srv; echo nine >/srv/host");
    lab.sh(
        "server1",
        "stead image load web.tar; mkdir -p /srv/site/files /srv/pages; cp compose.yaml /srv/site
        cd /srv/site; echo old | tee app.conf ../pages/index ../host; stead compose up -detach",
    );
    await_standby(&lab);
    lab
}

fn await_standby(lab: &Machines) {
    lab.wait_for("server1", "stead job deployments -latest site | grep successful");
    lab.wait_for("server1", "stead job standby | grep -w current");
}

#[test]
fn a_failback_brings_read_only_mounts_and_spares_those_of_the_host() {
    if !require_root() {
        return;
    }
    let mounts = r#"state:/state", "/srv/pages:/pages:ro", "/srv/host:/host:ro"#;
    let lab = with_standby(&PROJECT.replace("state:/state", mounts));
    let printed = lab.sh("server1", "stead job failover -yes site 2>&1");
    assert!(printed.contains("/srv/host is not copied"), "{printed}");
    assert_eq!(lab.sh("server9", "cat /srv/host"), "nine\n");
    await_standby(&lab);
    lab.sh("server1", "echo '# edited' >>/srv/site/compose.yaml");
    lab.wait_for("server1", "stead job failover -dry-run site 2>&1 | grep 'compose.yaml differs'");
    lab.sh("server9", "echo new | tee /srv/site/app.conf /srv/pages/index");
    lab.sh("server9", "cd /srv/site; stead compose up -detach");
    await_standby(&lab);
    lab.wait_for("server1", "stead job failover -dry-run site");
    lab.sh("server1", "stead job failover -yes site");
    assert_eq!(lab.sh("server1", "cd /srv; cat site/app.conf pages/index host"), "new\nnew\nold\n");
}

#[test]
fn a_project_with_only_bind_mounts_keeps_its_copy_and_its_node_while_down() {
    if !require_root() {
        return;
    }
    let file = PROJECT.replace("state:/state", "./state:/state");
    let lab = with_standby(&file.replace("volumes:\n  state:\n", ""));
    lab.sh("server1", "stead job failover -yes site");
    await_standby(&lab);
    lab.sh("server1", "cd /srv/site; stead compose down");
    lab.wait_for("server1", "stead job standby | grep -w paused");
    lab.sh("server1", "cd /srv/site; stead compose up -detach");
    lab.wait_for("server9", "wc -l </srv/site/files/starts | grep -x 3");
    await_standby(&lab);
    let trash = lab.sh("server1", "stead trash list");
    assert!(!trash.contains("standby copy"), "{trash}");
}

#[test]
fn a_stopped_project_starts_after_a_planned_and_an_automatic_failover() {
    if !require_root() {
        return;
    }
    let lab =
        with_standby(&format!("\nx-stead-failover: auto\nx-stead-failover-wait: 30s{PROJECT}"));
    lab.sh("server1", "stead project stop site");
    lab.wait_for("server1", "stead job failover -dry-run site");
    lab.sh("server1", "stead job failover -yes site; stead project start site");
    assert_eq!(lab.sh("server9", "cat /srv/site/files/starts"), "old\nold\n");
    lab.sh("server9", "cmp compose.yaml /srv/site/compose.yaml");
    lab.sh("server1", "stead backup init -no-backup /root/backup; stead backup run");

    await_standby(&lab);
    lab.sh("server1", "stead project stop site");
    lose_server9(&lab);
    let printed = lab.sh("server1", "stead project start site 2>&1");
    assert!(printed.contains("of writes are lost"), "{printed}");
    assert_eq!(lab.sh("server1", "cat /srv/site/files/starts"), "old\nold\nold\n");
}

/// Stops the agent that has no vote.
fn lose_server9(lab: &Machines) {
    lab.sh("server9", "systemctl stop stead");
    lab.wait_for("server1", "stead node status | grep server9 | grep -w down");
}

#[test]
fn a_spare_compose_file_on_a_lost_node_does_not_block_a_restore() {
    if !require_root() {
        return;
    }
    let lab = with_standby(PROJECT);
    let up = |host: &str| lab.sh(host, "cd /srv/site; stead compose up -detach 2>&1");
    for host in ["server9", "server1"] {
        lab.wait_for("server1", "stead job failover -dry-run site");
        lab.sh("server1", "stead job failover -yes site");
        await_standby(&lab);
        let printed = up(host);
        assert!(printed.contains("Standby copy: ") && !printed.contains("reverts"), "{printed}");
    }
    let printed = up("server9");
    assert!(printed.contains("copy your changes to server1"), "{printed}");
    lab.sh("server1", "echo complete >/srv/site/files/file; stead backup init /root/backup");
    lose_server9(&lab);

    let restore = |expected: &str| {
        let script = "echo damaged >/srv/site/files/file; stead backup restore -yes -job site 2>&1";
        let printed = lab.sh("server1", script);
        assert_eq!(lab.sh("server1", "cat /srv/site/files/file"), expected, "{printed}");
        printed
    };
    let printed = restore("complete\n");
    assert!(printed.contains("is not restored: that node does not respond"), "{printed}");
    lab.sh("server1", "echo partial >/srv/site/files/file; stead backup run || true");
    restore("partial\n");
}

#[test]
fn a_standby_is_current_only_while_the_project_would_start_there() {
    if !require_root() {
        return;
    }
    // This source must exist, and only the copy brings it.
    let mounts = r#"state:/state", {type: bind, source: /srv/pages, target: /pages, read_only: true, bind: {create_host_path: false}}"#;
    let lab = with_standby(&PROJECT.replace("state:/state\"", mounts));
    let deny = r#"echo 'plugin "docker" { config { allow_privileged = false } }' >/etc/stead/docker.hcl
        systemctl restart stead"#;
    lab.sh("server9", deny);
    lab.sh("server1", "sed -i 's/^    image:/    privileged: true\\n&/' /srv/site/compose.yaml");
    lab.wait_for("server1", "cd /srv/site; stead compose up -detach -yes");
    lab.wait_for("server1", "stead job standby | grep -w blocked");
    for command in ["failover -yes site", "move site server9"] {
        lab.wait_for(
            "server1",
            &format!("(stead job {command} 2>&1 || true) | grep allow_privileged"),
        );
    }
    lab.sh("server1", "stead job standby | grep 'server1 *server9'");
    // The grant moves with the project.
    lab.sh("server9", "rm /etc/stead/docker.hcl; systemctl restart stead");
    await_standby(&lab);
    lab.sh("server1", "stead job failover -yes site");

    await_standby(&lab);
    let status = lab.sh("server1", "stead job standby");
    assert!(!status.contains("differ"), "{status}");
    lab.sh("server1", "echo edited >/srv/pages/index");
    lab.wait_for("server1", "stead job standby | grep '/srv/pages may differ'");
}
