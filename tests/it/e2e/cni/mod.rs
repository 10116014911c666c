//! CNI networks with Debian's plugins and real containers. Each test runs its agent in a network
//! namespace whose only neighbours are a simulated LAN and, on request, a simulated internet.

mod faults;
mod networks;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Namespace, eventually};
use stead_testkit::require;
use tempfile::TempDir;

use super::examples;
use crate::STEAD;

const DEBIAN_PLUGINS: &str = "/usr/lib/cni";

/// A host at 192.168.1.2, its LAN's router at 192.168.1.1, and the host's CNI directories.
struct Site {
    host: Namespace,
    lan: Namespace,
    dir: TempDir,
}

/// Runs `test` on a thread in the host's namespace, which the agent and the CLI inherit.
fn on_site(test: impl FnOnce(&Site) + Send + 'static) {
    let has_plugins = Path::new(DEBIAN_PLUGINS).join("macvlan").exists();
    if !stead_testkit::require_root()
        || !require(has_plugins, "containernetworking-plugins is not installed")
    {
        return;
    }

    let (host, lan) = (Namespace::new(), Namespace::new());
    host.connect("eth0", &lan, "lan0");
    lan.sh("ip addr add 192.168.1.1/24 dev lan0");
    host.sh("ip addr add 192.168.1.2/24 dev eth0
             ip route add default via 192.168.1.1");
    let site = Site { host: host.clone(), lan, dir: tempfile::tempdir().unwrap() };
    host.run(move || test(&site));
}

impl Site {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts an agent that has the site's own plugins before Debian's.
    fn agent(&self, settings: &str) -> Agent {
        let dir = self.dir.path().display();
        Agent::with(
            STEAD,
            &format!(
                "client {{\n cni_config_dir = \"{dir}/config\"\n \
             cni_path = \"{dir}/bin:{DEBIAN_PLUGINS}\"\n {settings}\n}}"
            ),
        )
    }

    fn write(&self, name: &str, text: &str, mode: u32) {
        let (path, temporary) = (self.path(name), self.path("new"));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&temporary, text).unwrap();
        fs::set_permissions(&temporary, fs::Permissions::from_mode(mode)).unwrap();
        fs::rename(temporary, path).unwrap();
    }

    /// Installs a network, and moves the state of its plugins into the site's directory.
    fn define(&self, mut network: Value) {
        if let Some(ipam) = network.pointer_mut("/plugins/0/ipam") {
            ipam["dataDir"] = json!(self.path("leases"));
            ipam["daemonSocketPath"] = json!(self.path("run/dhcp.sock"));
        }
        let name = format!("config/{}.conflist", network["name"].as_str().unwrap());
        self.write(&name, &network.to_string(), 0o644);
    }

    /// Installs a file of the repository's `cni` directory.
    fn define_shipped(&self, name: &str) {
        let path = format!("{}/cni/{name}.conflist", env!("CARGO_MANIFEST_DIR"));
        self.define(serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap());
    }

    /// Installs a plugin that runs `script` for ADD and DEL, and then returns the previous result.
    /// The script finds its input in `$input`, and the site's directory in `$site`.
    fn plugin(&self, name: &str, script: &str) {
        let text = format!(
            "#!/bin/sh\nsite={}\ninput=$(cat)\n\
             case $CNI_COMMAND in ADD | DEL) ;; *) echo 'CNI {name} plugin v9.8.7' >&2; exit ;; esac\n\
             {script}\n\
             [ \"$CNI_COMMAND\" = DEL ] || printf %s \"$input\" | sed 's/.*\"prevResult\"://; s/}}$//'\n",
            self.dir.path().display()
        );
        self.write(&format!("bin/{name}"), &text, 0o755);
    }

    /// Returns the addresses that `host-local` has reserved in a network.
    fn leases(&self, network: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path("leases").join(network)).into_iter().flatten();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.parse::<std::net::IpAddr>().is_ok()).collect()
    }

    /// Returns the plugins' iptables rules and links that belong to an allocation.
    fn residue(&self) -> Vec<String> {
        let listing = self.host.sh("iptables -t nat -S; ip -o link");
        let is_own =
            |line: &&str| ["CNI-DN-", "id: ", ": veth", ": bwp"].iter().any(|it| line.contains(it));
        listing.lines().filter(is_own).map(str::to_owned).collect()
    }
}

/// Returns a network with a routed bridge, followed by `chained`.
fn bridge_network(name: &str, chained: &[Value]) -> Value {
    let ipam = json!({ "type": "host-local", "subnet": "10.89.0.0/24" });
    let bridge =
        json!({ "type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "ipam": ipam });
    let plugins = [&[bridge][..], chained].concat();
    json!({ "cniVersion": "1.0.0", "name": name, "plugins": plugins })
}

/// Writes a job whose container serves `body` on port 80, and returns its path. `network` and
/// `group` are added to those blocks.
fn web_job(agent: &Agent, name: &str, body: &str, network: &str, group: &str) -> String {
    let image = examples::busybox();
    let text = format!(
        r#"job "{name}" {{
          group "web" {{
            network {{
              {network}
            }}
            {group}
            reschedule {{
              attempts  = 0
              unlimited = false
            }}
            update {{
              min_healthy_time = "1ms"
            }}
            task "main" {{
              driver      = "docker"
              kill_signal = "SIGKILL"
              config {{
                image   = "{image}"
                command = "/bin/busybox"
                args    = ["sh", "-c", "echo {body} >/local/index.html; exec /bin/busybox httpd -f -p 80 -h /local"]
              }}
              resources {{
                cpu    = 10
                memory = 32
              }}
            }}
          }}
        }}"#
    );
    agent.job(&format!("{name}.hcl"), &text)
}

/// Submits a job, and returns the output with the warnings.
fn submit(agent: &Agent, file: &str) -> String {
    let out = agent.cli(&["job", "run", "-detach", file]);
    let text = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    assert!(out.status.success(), "{text}");
    text
}

/// Returns the page at `address`, or `None` if it does not answer.
fn fetch(from: &Namespace, address: &str) -> Option<String> {
    let address: SocketAddr = address.parse().unwrap();
    from.run(move || {
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_millis(400)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(2))).ok()?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        Some(response.split_once("\r\n\r\n")?.1.trim().to_owned())
    })
}

fn await_page(from: &Namespace, address: &str, body: &str) {
    eventually(&format!("{address} serves {body}"), || {
        fetch(from, address).filter(|it| it == body)
    });
}

/// Waits until the text of an API response contains `expected`.
fn await_text(agent: &Agent, path: &str, expected: &str) {
    eventually(&format!("{path} contains {expected}"), || {
        agent.api(path).to_string().contains(expected).then_some(())
    });
}

fn node_path(agent: &Agent) -> String {
    format!("/v1/node/{}", agent.api("/v1/nodes")[0]["ID"].as_str().unwrap())
}

/// Runs a shell command in the container of an allocation.
fn inside(agent: &Agent, alloc: &str, script: &str) -> String {
    agent.ok(&["alloc", "exec", "-i=false", "-t=false", alloc, "/bin/busybox", "sh", "-c", script])
}

fn stop(agent: &Agent, job: &str) {
    agent.ok(&["job", "stop", "-detach", job]);
}
