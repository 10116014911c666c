//! Runs the numbered procedures of the pages on simulated hosts, and checks their stated results.

use std::process::Command;

use stead_testkit::lab::{Machines, succeed};
use stead_testkit::require_root;

use crate::STEAD;
use crate::e2e::examples;

pub(super) const SERVERS: [(&str, u8); 3] = [("server1", 1), ("server2", 2), ("server3", 3)];

/// Creates the hosts, and installs the service on the first, `server1`. Returns `None` if the test
/// is skipped.
pub(super) fn installed(hosts: &[(&str, u8)]) -> Option<Machines> {
    if !require_root() {
        return None;
    }
    let lab = Machines::new(STEAD, hosts);
    lab.follow("start/installation", "Install the service");
    wait_for_nodes(&lab, "server1", 1);
    Some(lab)
}

pub(super) fn wait_for_nodes(lab: &Machines, host: &str, count: usize) {
    let ready = "stead node status -quiet -filter 'Status == \"ready\"'";
    lab.wait_for(host, &format!("[ $({ready} | wc -l) = {count} ]"));
}

fn voters(lab: &Machines) -> usize {
    lab.sh("server1", "stead operator raft list-peers").matches("true").count()
}

pub(super) fn three_servers() -> Option<Machines> {
    let lab = installed(&SERVERS)?;
    lab.sh("server1", "stead var put photos album=1");
    lab.follow("guides/nodes", "Grow to three servers");
    assert_eq!(voters(&lab), 3);
    Some(lab)
}

/// Loads a prebuilt image under a Docker Hub name, because the lab reaches no registry.
fn preload(lab: &Machines, name: &str, entrypoint: &str) {
    let source =
        examples::layout(if entrypoint == "busybox" { "busybox-image" } else { "examples-image" });
    let layout = lab.home().join(entrypoint);
    succeed(Command::new("cp").arg("-al").args([&source, &layout]));
    let tagged = format!("{}:all", layout.display());
    let mut umoci = Command::new("umoci");
    succeed(umoci.args(["config", "--image", &tagged, "--config.cmd", entrypoint]));
    lab.sh("server1", &format!("stead image load -name {name} {entrypoint}"));
}

/// Runs a job on the node `host`, and returns the PID of its task.
pub(super) fn run_sleeper(lab: &Machines, host: &str) -> String {
    let job = format!(
        r#"job "sleeper" {{
  constraint {{
    attribute = "${{node.unique.name}}"
    value     = "{host}"
  }}
  group "g" {{
    task "t" {{
      driver = "exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "echo out; exec sleep 86400"]
      }}
    }}
  }}
}}"#
    );
    std::fs::write(lab.home().join("sleeper.hcl"), job).unwrap();
    lab.sh("server1", "stead job run -detach sleeper.hcl");
    lab.wait_for(host, "pgrep -x sleep");
    lab.sh(host, "pgrep -x sleep")
}

#[test]
fn install_upgrade_and_uninstall() {
    let Some(lab) = installed(&SERVERS[..1]) else { return };
    let task = run_sleeper(&lab, "server1");
    let agent = || lab.sh("server1", "pgrep -f '^/usr/local/bin/stead agent'");
    let old_agent = agent();
    // A trailing byte makes the installed binary differ from the one in ~/.cargo/bin.
    lab.sh("server1", "cd /usr/local/bin; cp stead old; echo >>old; mv old stead");

    lab.follow("guides/upgrade", "Upgrade");
    lab.sh("server1", "cmp /usr/local/bin/stead .cargo/bin/stead");
    assert_ne!(agent(), old_agent);
    assert_eq!(lab.sh("server1", "pgrep -x sleep"), task);

    lab.follow("start/installation", "Uninstall");
    lab.sh("server1", "[ -z \"$(pgrep -x sleep)\" ]");
    lab.sh("server1", "for path in /usr/local/bin /etc /var/lib; do [ ! -e $path/stead ]; done");
}

#[test]
fn setup_changes_nothing_on_a_read_only_system() {
    let Some(lab) = installed(&SERVERS[..1]) else { return };
    lab.follow("start/installation", "Uninstall");
    lab.sh(
        "server1",
        "mkdir -p /etc/systemd/system; mount -t tmpfs -o ro units /etc/systemd/system",
    );
    let error = lab.sh("server1", ".cargo/bin/stead setup -yes 2>&1 || true");
    assert!(error.contains("read-only file system: /etc/systemd/system/stead.service"), "{error}");
    lab.sh("server1", "[ ! -e /etc/stead ] && [ ! -e /usr/local/bin/stead ]");
}

#[test]
fn first_job() {
    let Some(lab) = installed(&SERVERS[..1]) else { return };
    preload(&lab, "redis:7", "redis-server");
    let output = lab.follow("guides/jobs", "Run your first job");
    assert!(output.contains("Ready to accept connections") && output.contains("PONG"), "{output}");
}

#[test]
fn update_a_job_and_pass_a_secret() {
    let Some(lab) = installed(&SERVERS[..1]) else { return };
    preload(&lab, "busybox:1", "busybox");
    let output = lab.follow("guides/jobs", "Update a job");
    assert!(output.contains(r#""version 1\n" => "version 2\n""#), "{output}");
    let running = r#"{{ range . }}{{ if eq .DesiredStatus "run" }}{{ .ID }} {{ end }}{{ end }}"#;
    let script = format!(
        "for id in $(stead job allocs -t '{running}' app); do
           stead alloc fs $id httpd/local/index.html
         done"
    );
    assert_eq!(lab.sh("server1", &script), "version 1\nversion 1\n");

    preload(&lab, "redis:7", "redis-server");
    let output = lab.follow("guides/jobs", "Pass a secret to a task");
    assert!(output.contains("10.0.0.1:6380"), "{output}");
    let ping = "password=$(stead var get -item password nomad/jobs/redis)
                stead alloc exec -job redis redis-cli ping
                stead alloc exec -job redis redis-cli -a \"$password\" ping";
    let replies = lab.sh("server1", ping);
    assert!(replies.starts_with("NOAUTH") && replies.ends_with("PONG\n"), "{replies}");
}

#[test]
fn add_a_node_from_the_web_ui() {
    let Some(lab) = installed(&[("server1", 1), ("client1", 4)]) else { return };
    let task = run_sleeper(&lab, "server1");
    lab.sh("server1", include_str!("add-node.sh"));
    assert_eq!(lab.sh("server1", "pgrep -x sleep"), task, "tasks keep running");
    let status = |url: &str| {
        lab.sh("client1", &format!("curl -sk -o /dev/null -w '%{{http_code}}' {url} || true"))
    };
    assert_eq!(status("http://10.0.0.1:4646/v1/regions"), "000", "the API stays on loopback");
    assert_eq!(status("https://10.0.0.1:4647/binary/00000000-0000-0000-0000-000000000000"), "404");
    // A download may outlast the minute that other connections without a certificate get.
    let slow = "curl -fsSk --limit-rate $(($(stat -c %s .cargo/bin/stead) / 75)) \
                $(grep -o 'https://[^;]*' join.sh) | cmp - .cargo/bin/stead";
    lab.sh("client1", slow);
    lab.sh("client1", "rm -f /usr/local/bin/stead; sh join.sh");
    wait_for_nodes(&lab, "server1", 2);
}

#[test]
fn add_a_host_volume() {
    let Some(lab) = installed(&SERVERS[..1]) else { return };
    lab.follow("guides/storage", "Add a host volume");
    lab.wait_for("server1", "[ -e /srv/photos/hello ]");
}

#[test]
fn tokens_and_https() {
    let Some(lab) = installed(&SERVERS[..1]) else { return };
    let status = |token: &str| {
        let curl = "curl -s -o /dev/null -w '%{http_code}' http://127.0.0.1:4646/v1/acl/tokens";
        lab.sh("server1", &format!("{curl} -H \"X-Nomad-Token: {}\"", token.trim()))
    };
    let leaked = lab.sh("server1", "cat /var/lib/stead/server/management.token");
    assert_eq!(status(&leaked), "200");
    lab.follow("guides/access", "Replace the management token");
    assert_eq!([status(&leaked), status("$TOKEN")], ["403", "200"]);

    lab.follow("guides/access", "Create a token");
    assert_eq!(status("$TOKEN"), "403", "the token is limited to its policy");
    lab.follow("guides/access", "Serve the API over HTTPS");
}

#[test]
fn save_and_restore_a_snapshot() {
    let Some(lab) = installed(&SERVERS[..1]) else { return };
    let task = run_sleeper(&lab, "server1");
    lab.sh("server1", "stead var put photos album=1");
    lab.follow("guides/disaster-recovery", "Save a snapshot");
    lab.sh("server1", "stead var purge photos");
    lab.follow("guides/disaster-recovery", "Restore a snapshot");
    assert_eq!(lab.sh("server1", "stead var get -item album photos"), "1");
    assert_eq!(lab.sh("server1", "pgrep -x sleep"), task);
}

#[test]
fn grow_replace_a_server_and_shrink() {
    let Some(lab) = three_servers() else { return };
    lab.follow("guides/disaster-recovery", "Replace a server's state");
    // The replacement votes: it forms a quorum with server1.
    lab.sh("server2", "systemctl stop stead");
    lab.wait_for("server3", "stead var put -force photos album=2");
    lab.sh("server2", "systemctl start stead");

    lab.follow("guides/nodes", "Shrink to one server");
    assert_eq!(voters(&lab), 1);
}

#[test]
fn federate_two_clusters() {
    let Some(lab) = installed(&SERVERS[..2]) else { return };
    // The second cluster has a certificate for `global` before it is renamed.
    lab.sh("server2", "mkdir -p /etc/stead; echo 'tls { rpc = true }' >/etc/stead/cluster.hcl");
    lab.sh("server2", "stead setup -yes; [ -e /var/lib/stead/tls/cert.pem ]");
    wait_for_nodes(&lab, "server2", 1);
    lab.sh("server2", "stead var put photos album=1");
    let members = lab.follow("guides/regions", "Federate two clusters");
    assert!(members.contains("server1.global") && members.contains("server2.eu"), "{members}");
    let read = "stead var get -region eu -token \"$TOKEN\" -item album photos";
    lab.wait_for("server1", &format!("[ $({read}) = 1 ]"));
}

fn recovers_from_quorum_loss(procedure: &str) {
    let Some(lab) = three_servers() else { return };
    lab.sh("server2", "systemctl stop stead");
    lab.sh("server3", "systemctl stop stead");
    lab.wait_for(
        "server1",
        "(stead var put -force probe k=v 2>&1 || true) | grep 'No cluster leader'",
    );
    lab.follow("guides/disaster-recovery", procedure);
    assert_eq!(lab.sh("server1", "stead var get -item album photos"), "1");
    lab.sh("server1", "stead var put -force photos album=2");
    assert_eq!(voters(&lab), 1);
}

#[test]
fn recover_with_the_command() {
    recovers_from_quorum_loss("Recover from quorum loss");
}

#[test]
fn recover_with_peers_json() {
    recovers_from_quorum_loss("Recover with peers.json");
}

#[test]
fn add_a_client_and_move_the_server() {
    let Some(lab) = installed(&[("server1", 1), ("server9", 9), ("client1", 11)]) else { return };
    lab.follow("guides/nodes", "Accept other agents");
    lab.follow("guides/nodes", "Add a client");
    wait_for_nodes(&lab, "server1", 2);
    let task = run_sleeper(&lab, "client1");
    let allocs =
        "stead job allocs -t '{{ range . }}{{ .ID }} {{ .ClientStatus }}{{ end }}' sleeper";
    lab.wait_for("server1", &format!("{allocs} | grep running"));
    let before = lab.sh("server1", allocs);
    lab.sh("server1", "stead var put photos album=1");

    lab.follow("guides/disaster-recovery", "Save a snapshot");
    lab.follow("guides/disaster-recovery", "Move a server with a snapshot");
    assert_eq!(lab.sh("server9", "stead var get -item album photos"), "1");
    lab.wait_for("server9", "[ \"$(stead alloc logs -stdout -job sleeper)\" = out ]");
    assert_eq!(lab.sh("server9", allocs), before);
    assert_eq!(lab.sh("client1", "pgrep -x sleep"), task);
}
