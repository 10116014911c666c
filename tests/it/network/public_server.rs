//! Real agents on hosts with a public address, each in its own network namespace.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use stead_testkit::lab::{Agent, Namespace, Switch, eventually};

use crate::STEAD;

pub(super) fn connects(from: &Namespace, address: &str) -> bool {
    let address: SocketAddr = address.parse().unwrap();
    from.run(move || TcpStream::connect_timeout(&address, Duration::from_millis(500)).is_ok())
}

pub(super) fn reaches(from: &Namespace, address: &str) {
    eventually(&format!("{address} answers"), || connects(from, address).then_some(()));
}

/// A host with the address 203.0.113.`number`, and its agent.
pub(crate) struct Host {
    pub(crate) namespace: Namespace,
    pub(crate) agent: Agent,
}

impl Host {
    pub(crate) fn new(internet: &Switch, number: u8) -> Self {
        let namespace = Namespace::new();
        let ip = internet.attach(&namespace, "eth0", number);
        namespace.sh("ip route add default via 203.0.113.1");
        let agent = Agent::new(STEAD, namespace.clone(), &ip);
        fs::create_dir(agent.dir().join("data")).unwrap();
        Self { namespace, agent }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.agent.dir().join(name)
    }

    /// Returns stdout and stderr of a CLI command.
    pub(crate) fn cli(&self, args: &[&str]) -> String {
        let output = self.agent.as_root(args);
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    pub(crate) fn start(&mut self, name: &str, config: &str) {
        let data = self.path("data");
        let config = format!(
            "name = \"{name}\"\ndata_dir = {:?}\n{config}\n\
             plugin \"raw_exec\" {{\n  config {{ enabled = true }}\n}}\n",
            data.to_str().unwrap()
        );
        self.agent.job("agent.hcl", &config);
        self.restart();
    }

    /// Starts the agent with its last configuration and an empty log.
    pub(crate) fn restart(&mut self) {
        self.agent.terminate();
        fs::write(self.agent.log_path(), "").unwrap();
        self.agent.spawn();
    }

    pub(crate) fn await_node(&self, name: &str) {
        eventually(&format!("node {name} is ready"), || {
            let nodes = self.agent.try_api_as_root("/v1/nodes")?;
            let mut nodes = nodes.as_array()?.iter();
            nodes.any(|node| node["Name"] == name && node["Status"] == "ready").then_some(())
        });
    }

    /// Runs a web server on node `a` with a static port, and returns the output of `job run`.
    pub(super) fn run(&self, name: &str, mode: &str, number: u16, port: &str) -> String {
        let output = self.submit("a", name, mode, number, port);
        reaches(&self.namespace, &format!("127.0.0.1:{number}"));
        output
    }

    fn submit(&self, node: &str, name: &str, mode: &str, number: u16, port: &str) -> String {
        let job = format!(
            r#"job "{name}" {{
              constraint {{
                attribute = "${{node.unique.name}}"
                value     = "{node}"
              }}
              group "g" {{
                network {{
                  mode = "{mode}"
                  port "p" {{
                    static = {number}
                    {port}
                  }}
                }}
                service {{
                  name     = "{name}"
                  port     = "p"
                  provider = "nomad"
                }}
                task "t" {{
                  driver = "raw_exec"
                  config {{
                    command = "/bin/busybox"
                    args    = ["httpd", "-f", "-p", "{number}", "-h", "local"]
                  }}
                  resources {{
                    cpu    = 20
                    memory = 32
                  }}
                }}
              }}
            }}"#
        );
        fs::write(self.path("job.hcl"), job).unwrap();
        self.cli(&["job", "run", "-detach", "job.hcl"])
    }

    fn await_service(&self, name: &str, address: &str) {
        eventually(&format!("{name} is advertised at {address}"), || {
            self.cli(&["service", "info", name]).contains(address).then_some(())
        });
    }

    pub(super) fn doctor(&self) -> String {
        self.cli(&["doctor", "-config", "agent.hcl"])
    }
}

/// Returns the internet, a private network, and a host with the number 2 in both.
pub(super) fn world() -> Option<(Switch, Switch, Host)> {
    stead_testkit::require_root().then(|| {
        let (internet, private) =
            (Switch::with_address("203.0.113"), Switch::with_address("10.0.0"));
        let host = Host::new(&internet, 2);
        private.attach(&host.namespace, "eth1", 2);
        (internet, private, host)
    })
}

#[test]
fn only_requested_ports_are_public_and_every_command_shows_it() {
    let Some((internet, private, mut host)) = world() else { return };
    host.start("a", "");
    host.await_node("a");
    let output = host.run("db", "bridge", 5432, "");
    assert!(output.contains("5432       this host and private networks"), "{output}");
    let plan = host.cli(&["job", "plan", "job.hcl"]);
    assert!(plan.contains("this host and private networks"), "{plan}");
    host.run("shared", "host", 9100, "ignore_collision = true");
    assert!(host.run("web", "bridge", 80, "").contains("the internet"));
    assert!(host.run("game", "host", 7777, "host_network = \"public\"").contains("the internet"));
    assert!(host.run("admin", "bridge", 9000, "host_network = \"loopback\"").contains("host only"));
    host.await_service("db", "10.0.0.2:5432");
    host.await_service("game", "203.0.113.2:7777");
    let alloc = host.cli(&["job", "allocs", "-t", "{{ (index . 0).ID }}", "web"]);
    let status = host.cli(&["alloc", "status", alloc.trim()]);
    assert!(status.contains("the internet (public)"), "{status}");

    // A restart must not open anything.
    host.start("a", "");
    host.await_node("a");
    for number in [5432, 9100, 80] {
        reaches(&private.namespace, &format!("10.0.0.2:{number}"));
    }
    assert!(!connects(&private.namespace, "10.0.0.2:9000"));
    let is_public = |number: &u16| connects(&internet.namespace, &format!("203.0.113.2:{number}"));
    reaches(&internet.namespace, "203.0.113.2:80");
    reaches(&internet.namespace, "203.0.113.2:7777");
    assert_eq!([5432, 9100, 9000, 4646].into_iter().find(is_public), None);
    let doctor = host.doctor();
    let listed: Vec<&str> = doctor.lines().filter(|line| line.contains(" is public: ")).collect();
    assert_eq!(listed.len(), 2, "{doctor}");
    assert!(listed[0].contains("job `web`") && listed[1].contains("job `game`"), "{doctor}");
}

#[test]
fn upgraded_host_keeps_public_ports_until_safe_defaults_are_set() {
    let Some((internet, private, mut host)) = world() else { return };
    host.start("a", "safe_defaults = false");
    host.await_node("a");
    assert!(host.run("db", "bridge", 5432, "").contains("the internet"));
    host.run("metrics", "host", 9100, "");
    fs::remove_file(host.path("data/safe-defaults")).unwrap();
    host.start("a", "");
    host.await_node("a");
    reaches(&internet.namespace, "203.0.113.2:5432");
    reaches(&internet.namespace, "203.0.113.2:9100");
    let doctor = host.doctor();
    assert!(host.agent.log().contains("safe_defaults = true"), "{}", host.agent.log());
    assert!(doctor.contains("safe_defaults = true") && doctor.contains("job `db`"), "{doctor}");

    host.start("a", "safe_defaults = true");
    host.await_service("db", "10.0.0.2:5432");
    for number in [5432, 9100] {
        reaches(&private.namespace, &format!("10.0.0.2:{number}"));
        assert!(!connects(&internet.namespace, &format!("203.0.113.2:{number}")));
    }
}

#[test]
fn explicit_interface_and_wildcard_are_obeyed() {
    let Some((internet, private, mut host)) = world() else { return };
    let interface = r#"{{ GetAllInterfaces | include \"name\" \"eth0\" | attr \"name\" }}"#;
    host.start("a", &format!("client {{ network_interface = \"{interface}\" }}"));
    host.await_node("a");
    host.run("db", "bridge", 5432, "");
    host.await_service("db", "203.0.113.2:5432");
    reaches(&internet.namespace, "203.0.113.2:5432");
    assert!(!connects(&private.namespace, "10.0.0.2:5432"));

    host.start("a", "client { network_interface = \"eht1\" }");
    host.await_node("a");
    for text in [host.agent.log(), host.doctor(), host.cli(&["config", "validate", "agent.hcl"])] {
        assert!(text.contains("this host has no interface `eht1`"), "{text}");
    }
    assert!(!connects(&internet.namespace, "203.0.113.2:5432"));

    host.start("a", "client { bind_wildcard_default_host_network = true }");
    reaches(&private.namespace, "10.0.0.2:5432");
    reaches(&internet.namespace, "203.0.113.2:5432");
}

#[test]
fn nodes_with_only_public_addresses_admit_each_other() {
    if !stead_testkit::require_root() {
        return;
    }
    let internet = Switch::with_address("203.0.113");
    let (mut server, mut client) = (Host::new(&internet, 2), Host::new(&internet, 3));
    server.start("a", "addresses { rpc = \"203.0.113.2\" }\ntls { rpc = true }");
    server.await_node("a");
    assert!(server.run("db", "bridge", 5432, "").contains("cluster nodes only"));
    server.run("metrics", "host", 9100, "");
    assert!(!connects(&client.namespace, "203.0.113.2:5432"));
    let doctor = server.doctor();
    assert!(doctor.contains("4647/tcp on 203.0.113.2 is public: the agent's RPC"), "{doctor}");
    assert!(!doctor.contains("5432") && !doctor.contains("9100"), "{doctor}");

    let token = server.agent.as_root(&["operator", "join-token", "-client"]);
    fs::write(client.path("data/join-token"), token.stdout).unwrap();
    client.start("b", "client {\n  enabled = true\n  servers = [\"203.0.113.2\"]\n}");
    server.await_node("b");
    for address in ["203.0.113.2:5432", "203.0.113.2:9100"] {
        reaches(&client.namespace, address);
        assert!(!connects(&internet.namespace, address));
    }
}

#[test]
fn nodes_with_a_join_token_keep_closed_web_ports_unless_they_list_them() {
    if !stead_testkit::require_root() {
        return;
    }
    let internet = Switch::with_address("203.0.113");
    let mut server = Host::new(&internet, 2);
    server.start("a", "addresses { rpc = \"203.0.113.2\" }\ntls { rpc = true }\nclient { network_interface = \"lo\" }");
    server.await_node("a");
    let mut hosts = Vec::new();
    for (number, name, setting) in [(3, "b", ""), (4, "c", "public_ports = [80, 443]")] {
        let mut host = Host::new(&internet, number);
        let token = server.agent.as_root(&["operator", "join-token", "-client"]);
        fs::write(host.path("data/join-token"), token.stdout).unwrap();
        host.start(
            name,
            &format!("client {{\n  enabled = true\n  servers = [\"203.0.113.2\"]\n{setting}\n}}"),
        );
        server.await_node(name);
        server.submit(name, name, "bridge", 80, "");
        let address = format!("203.0.113.{number}:80");
        reaches(&host.namespace, &address);
        assert_eq!(connects(&internet.namespace, &address), !setting.is_empty());
        hosts.push(host);
    }
}

#[test]
fn blocking_firewall_is_shown_until_it_accepts_the_bridge() {
    let Some((_internet, _private, mut host)) = world() else { return };
    let policy =
        "table inet mine { chain f { type filter hook forward priority 0; policy drop; }; }";
    host.namespace.sh(&format!("echo '{policy}' | nft -f -"));
    host.start("a", "client { bridge_network_name = \"jobs0\" }");
    host.await_node("a");
    host.run("db", "bridge", 5432, "");
    let is_shown = || {
        let status = host.cli(&["node", "status", "-self"]);
        status.lines().any(|line| line.starts_with("Firewall") && line.contains("blocks outbound"))
    };
    eventually("the firewall is shown", || is_shown().then_some(()));
    assert!(host.doctor().contains("`inet mine` drops traffic from tasks on `jobs0`"));
    host.namespace.sh("nft add rule inet mine f iifname jobs0 accept");
    eventually("the firewall is no longer shown", || (!is_shown()).then_some(()));
    assert!(!host.doctor().contains("drops traffic"));
}

#[test]
fn configured_default_network_is_the_only_one_that_its_ports_answer_on() {
    let Some((internet, private, mut host)) = world() else { return };
    let vpn = Switch::with_address("10.9.0");
    vpn.attach(&host.namespace, "eth2", 2);
    host.start("a", "client {\nhost_network \"default\" { cidr = \"10.9.0.0/24\" }\n}");
    host.await_node("a");
    host.run("web", "bridge", 80, "");
    reaches(&vpn.namespace, "10.9.0.2:80");
    assert!(!connects(&internet.namespace, "203.0.113.2:80"));
    assert!(!connects(&private.namespace, "10.0.0.2:80"));
}
