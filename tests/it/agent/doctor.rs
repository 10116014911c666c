//! `/v1/agent/doctor`: the checks that a running agent makes of its own host.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use stead_testkit::lab::{Agent, Lan, client_of, eventually};
use stead_testkit::require_root;

use crate::STEAD;

const PATH: &str = "/v1/agent/doctor";
/// Reports a synchronized clock, unless another run of the checks is in progress.
const TIMEDATECTL: &str = "#!/bin/sh
mkdir running || exit
sleep 0.3
rmdir running
echo yes
";

/// An agent process with a stand-in for `timedatectl`.
struct Process(Child);

impl Process {
    fn start(host: &Agent, flags: &[&str]) -> Self {
        // Without a route, the DNS check fails at once.
        host.namespace.sh("ip route del default");
        let stub = host.dir().join("timedatectl");
        fs::write(&stub, TIMEDATECTL).unwrap();
        fs::set_permissions(&stub, fs::Permissions::from_mode(0o755)).unwrap();
        let path = format!("{}:{}", host.dir().display(), std::env::var("PATH").unwrap());
        let mut command = host.command(&[&["agent", "-config", "agent.hcl"], flags].concat());
        command.env("PATH", path).env("TMPDIR", host.dir()).stderr(Stdio::null());
        Self(host.on(|| command.stdout(Stdio::null()).spawn().unwrap()))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM).unwrap();
        self.0.wait().unwrap();
    }
}

/// Returns the state and the text of each finding of a check.
fn found(findings: &Value, check: &str) -> Vec<String> {
    let own = findings.as_array().unwrap().iter().filter(|finding| finding["Check"] == check);
    own.map(|it| format!("{}: {}", it["State"].as_str().unwrap(), it["Found"].as_str().unwrap()))
        .collect()
}

#[test]
fn a_dev_agent_checks_its_own_ports_and_directory_one_run_at_a_time() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let host = lan.agent("server", "");
    fs::write(host.dir().join("agent.hcl"), "client {\n  enabled = false\n}\n").unwrap();
    let process = Process::start(&host, &["-dev"]);
    host.wait_for_leader();
    // A `-dev` agent has no RPC listener, so another program may have that port.
    let _other = host.on(|| std::net::TcpListener::bind("127.0.0.1:4647").unwrap());
    let runs = std::thread::scope(|scope| {
        [(); 2].map(|()| scope.spawn(|| host.api(PATH))).map(|run| run.join().unwrap())
    });
    for findings in &runs {
        assert_eq!(found(findings, "clock"), ["good: synchronized by NTP"]);
        assert_eq!(found(findings, "port"), ["good: 4646 is in use by the stead agent"]);
        assert_eq!(found(findings, "data"), ["good: no damaged or missing database or key file"]);
    }

    let server = host.dir().join(format!("stead-dev-{}/server", process.0.id()));
    fs::create_dir_all(&server).unwrap();
    fs::write(server.join("state.db"), "not a database, but long enough to have a header").unwrap();
    let data = found(&host.api(PATH), "data");
    assert!(data[0].starts_with(&format!("bad: {}/state.db", server.display())), "{data:?}");

    // The agent would not start again with this file.
    fs::write(host.dir().join("agent.hcl"), "unknown = 1\n").unwrap();
    let findings = host.api(PATH);
    assert!(found(&findings, "config")[0].starts_with("bad: "), "{findings}");
    assert_eq!(found(&findings, "port"), [""; 0]);
}

#[test]
fn a_host_without_ipv4_gets_an_explanation() {
    const CAUSE: &str = "no IPv4 route";
    let Some(lan) = Lan::new(STEAD) else { return };
    let host = lan.agent("server", "");
    fs::write(host.dir().join("agent.hcl"), "").unwrap();
    let _process = Process::start(&host, &["-dev"]);
    host.wait_for_nodes("ready", 1);
    let warns = || found(&host.api(PATH), "network").concat().contains(CAUSE);
    assert!(!warns(), "a host without any route has another problem");
    host.namespace
        .sh("ip link add six type veth peer name far && ip link set six up && ip link set far up");
    host.namespace
        .sh("ip address add 2001:db8::2/64 dev six nodad && ip -6 route replace default dev six");
    assert!(warns());
    host.fails(&["image", "pull", "203.0.113.1/app:1"], CAUSE);
    host.fails(&["git", "add", "git://203.0.113.1/app.git"], CAUSE);
}

#[test]
fn a_server_forwards_the_checks_to_a_node() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();
    let more = "ports {\n  http = 5555\n}\nclient {\n  host_volume \"gone\" {\n    path = \"/no/such\"\n  }\n}";
    let host = lan.agent("client", &client_of(&server.ip));
    fs::write(host.dir().join("more.hcl"), more).unwrap();
    let _process = Process::start(&host, &["-config", "more.hcl"]);
    server.wait_for_nodes("ready", 1);
    let node = server.api("/v1/nodes")[0]["ID"].as_str().unwrap().to_owned();
    let findings: Value = eventually("the node has its reverse connection", || {
        server.try_api(&format!("{PATH}?node_id={node}"))
    });
    assert_eq!(found(&findings, "port"), ["good: 5555 is in use by the stead agent"]);
    assert!(found(&findings, "config")[0].contains("/no/such does not exist"), "{findings}");
    let unknown = format!("{PATH}?node_id=00000000-0000-0000-0000-000000000001");
    server.fails(&["operator", "api", &unknown], "node");
}

#[test]
fn the_admin_user_gets_the_findings_of_root_and_no_user_gets_false_errors() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::with(STEAD, "acl {\n  admin_user = \"daemon\"\n}");
    let status = |root: &str| {
        agent.namespace.sh(&format!(
            "cd {}; mkdir -p root/usr root/run; cp -Pn /lib* root; unshare --mount sh -ec '\
             mount --rbind /usr root/usr; mount --rbind /run root/run; chroot {root} curl -s \
             -w %{{http_code}} --unix-socket /run/stead-admin/1-14646/api.sock http://a/v1/jobs \
             || true'",
            agent.dir().display()
        ))
    };
    assert!(status("/").trim().ends_with("200"));
    assert_eq!(status("root").trim(), "000", "a container that mounts /run has access");
    agent.namespace.sh("ip route flush default");
    fs::set_permissions(agent.dir(), fs::Permissions::from_mode(0o755)).unwrap();
    let doctor = |user: &str| -> Value {
        // The user may be unable to enter the binary's directory.
        let output = agent.namespace.sh(&format!(
            "setpriv --reuid {user} --regid 1 --clear-groups /proc/self/fd/3 doctor -json \
             -config {}/agent.hcl 3<{STEAD} || true",
            agent.dir().display()
        ));
        serde_json::from_str(&output).unwrap()
    };
    for findings in ["root", "daemon"].map(doctor) {
        assert_eq!(found(&findings, "container"), ["good: a test container ran"], "{findings}");
        assert_eq!(found(&findings, "port")[0], "good: 14646 is in use by the stead agent");
        assert_eq!(found(&findings, "user"), [""; 0]);
    }
    let findings = doctor("nobody");
    assert!(found(&findings, "user")[0].starts_with("bad: "), "{findings}");
    assert!(!findings.to_string().contains("stop that process"), "{findings}");
    fs::set_permissions(agent.dir().join("agent.hcl"), fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(found(&doctor("nobody"), "config"), [""; 0]);
    agent.terminate();
    assert!(!fs::exists("/run/stead-admin/1-14646").unwrap());
}

#[test]
fn a_running_service_that_does_not_start_at_boot_is_reported() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let host = lan.agent("server", "");
    host.namespace.sh("ip route del default");
    let stub = "#!/bin/sh\n[ $1 = is-active ] && exit\nread state <state\necho $state\n\
                [ $state = enabled ]\n";
    fs::set_permissions(host.job("systemctl", stub), fs::Permissions::from_mode(0o755)).unwrap();
    for (state, expected) in [("enabled", "good"), ("disabled", "warning"), ("masked", "warning")] {
        host.job("state", state);
        let mut command = host.command(&["doctor", "-json", "-config", "agent.hcl"]);
        let output = host.on(|| command.env("PATH", host.dir()).output().unwrap());
        let service = found(&serde_json::from_slice(&output.stdout).unwrap(), "service");
        assert!(service[0].starts_with(expected) && service[0].contains(state), "{service:?}");
    }
}
