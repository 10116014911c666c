//! Names and floating IPs follow a healthy node of three servers. Knot serves the zones of all four
//! providers, and the stand-in for Hetzner routes the floating IPs.

use std::time::Duration;

use stead_sys::clock;
use stead_testkit::lab::eventually;
use stead_testkit::require_program;

use crate::autoscaler::cloud::{Cloud, TOKEN, URL};

/// Twice the time after which a silent node is down.
const BUDGET: Duration = Duration::from_secs(40);
const FLOATING_IP: &str = "203.0.113.7";
const FLOATING_IPV6: &str = "2001:db8:f::1";
const SERVERS: [(&str, u8); 3] = [("server1", 1), ("server2", 12), ("server3", 13)];
/// The names whose only address is that of one node.
const NAMES: [&str; 7] = [
    "app.example.com",
    "*.apps.example.com",
    "app.example.edu",
    "app.example.net",
    "new.example.net",
    "example.org",
    "new.example.org",
];
const CONFIG: &str = r#"
client {
  host_network "local" { interface = "lo" }
}
plugin "raw_exec" {
  config { enabled = true }
}
ingress {
  enabled = true
  acme {
    resolvers     = ["10.0.0.2"]
    local_domains = ["example.com"]
    dns "example.com" {
      provider         = "rfc2136"
      server           = "10.0.0.2"
      tsig_key         = "stead"
      tsig_secret_file = "/root/tsig"
    }
    dns "example.edu" {
      provider = "script"
      command  = ["/root/dns.sh"]
    }
    dns "example.net" {
      provider   = "cloudflare"
      endpoint   = "http://10.0.0.2:8080/cloudflare"
      token_file = "/root/token"
    }
    dns "example.org" {
      provider   = "hetzner"
      endpoint   = "http://10.0.0.2:8080/v1"
      token_file = "/root/token"
    }
  }
}
"#;
const JOB: &str = r#"
job "site" {
  type = "system"
  group "site" {
    network {
      port "http" { static = 8000 }
    }
    service {
      provider = "nomad"
      port     = "http"
      tags     = ["ingress=app.example.com,www.example.com,static.example.com"]
    }
    task "site" {
      driver = "raw_exec"
      config {
        command = "/usr/bin/python3"
        args    = ["-m", "http.server", "${NOMAD_PORT_http}"]
      }
    }
  }
}
"#;

fn start() -> Option<Cloud> {
    let has_knot = ["knotd", "knsupdate", "kdig"].into_iter().all(require_program);
    let cloud = has_knot.then(|| Cloud::with_hosts(&SERVERS[1..])).flatten()?;
    cloud.lab.sh("cloud", "./dns.sh start");
    for (name, text) in [("token", TOKEN), ("ingress.hcl", CONFIG), ("site.hcl", JOB)] {
        cloud.write(name, text);
    }
    cloud.sh("cp ingress.hcl /etc/stead; cp -r /etc/ssl .; systemctl restart stead");
    cloud.lab.wait_for("server1", "TOKEN=$(stead operator join-token)");
    for (host, _) in &SERVERS[1..] {
        let join = "mkdir /etc/stead; cp ingress.hcl /etc/stead; cp -r ssl /etc
            stead setup -yes -server -client -grow -join 10.0.0.1 -token \"$TOKEN\"";
        cloud.lab.sh(host, join);
    }
    cloud.sh("stead job run -detach site.hcl");
    cloud.sh(&format!("stead alert add webhook {URL}/fake/alert"));
    for (host, number) in SERVERS {
        cloud.lab.sh(host, &format!("ip address add fd00:5::{number}/64 dev eth0 nodad"));
        cloud.control(&format!("adopt/{host}/{number}"));
        await_site(&cloud, &format!("10.0.0.{number}"));
    }
    Some(cloud)
}

fn await_site(cloud: &Cloud, address: &str) {
    let curl = format!("curl -ksf -m 1 --resolve app.example.com:443:{address}");
    cloud.lab.wait_for("cloud", &format!("{curl} https://app.example.com"));
}

fn dig(cloud: &Cloud, name: &str, kind: &str) -> String {
    let script = format!("kdig @10.0.0.2 +short '{name}' {kind} | sort | xargs");
    cloud.lab.sh("cloud", &script).trim().to_owned()
}

/// Returns the host to which Hetzner sends the traffic of the floating IP.
fn routed(cloud: &Cloud) -> String {
    let script = format!("ip route show {FLOATING_IP} | cut -d' ' -f3");
    cloud.lab.sh("cloud", &script).trim().to_owned()
}

fn await_output(cloud: &Cloud, host: &str, command: &str, text: &str) {
    let script = format!("({command} || true) >output.log 2>&1; grep -F -- '{text}' output.log");
    cloud.lab.wait_for(host, &script);
}

fn add_addresses(cloud: &Cloud) {
    let hetzner = format!("-hetzner-endpoint {URL}/v1 -hetzner-token-file");
    cloud.write("read-only", &format!("{TOKEN}-read-only"));
    for (arguments, cause) in [
        ("other.example.com", "points to 192.0.2.9, which belongs to no node"),
        ("www.example.com", "has a CNAME record"),
        ("a.example.test", "no DNS provider"),
        ("'a b'", "expected a DNS name"),
        ("app.example.edu", "add -script"),
        (&format!("{hetzner} token 203.0.113.8"), "has no floating IP"),
        (&format!("{hetzner} read-only {FLOATING_IP}"), "read and write access"),
    ] {
        let refusal = cloud.sh(&format!("stead ingress address add {arguments} 2>&1 && exit 1"));
        assert!(refusal.contains(cause) && !refusal.contains(TOKEN), "{refusal}");
    }
    let names = NAMES.iter().chain(&["mixed.example.com", "taken.example.com"]);
    let floating = [FLOATING_IP, FLOATING_IPV6].map(|ip| format!("{hetzner} token {ip}"));
    for arguments in names.map(|name| format!("-script '{name}'")).chain(floating) {
        let added = cloud.sh(&format!("stead ingress address add {arguments}"));
        assert!(added.contains("points to node server1"), "{added}");
    }
    let record = cloud.sh("kdig @10.0.0.2 +noall +answer app.example.com A | xargs");
    assert!(record.contains("app.example.com. 15 IN A 10.0.0.1"), "{record}");
    await_site(cloud, FLOATING_IP);

    // The task listens on all addresses, but its port is private.
    let curl = "curl -sf -m 2 -o /dev/null";
    cloud.lab.wait_for("server1", &format!("{curl} {FLOATING_IP}:8000"));
    let reply = cloud.lab.sh("cloud", &format!("{curl} {FLOATING_IP}:8000 || echo closed"));
    assert_eq!(reply.trim(), "closed");
}

/// Returns the address of the node that has taken over.
fn lose_the_leader(cloud: &Cloud) -> String {
    cloud.sh("./dns.sh update example.com 'add mixed.example.com. 15 A 192.0.2.9' \
         'delete taken.example.com. A' 'add taken.example.com. 15 A 192.0.2.9'");
    assert_eq!(cloud.get("status/leader"), "10.0.0.1:4647");
    cloud.sh("ip link set eth0 down");
    let started = clock::monotonic();
    let holder = eventually("all addresses have moved", || {
        let holder = Some(routed(cloud)).filter(|holder| holder != "10.0.0.1")?;
        NAMES.iter().all(|name| dig(cloud, name, "A") == holder).then_some(holder)
    });
    await_site(cloud, FLOATING_IP);
    let outage = started.elapsed();
    eprintln!("the site answered after {outage:?}");
    assert!(outage < BUDGET, "{outage:?}");
    assert_eq!(dig(cloud, "app.example.com", "AAAA"), holder.replace("10.0.0.", "fd00:5::"));
    assert_eq!(dig(cloud, "mixed.example.com", "A"), format!("{holder} 192.0.2.9"));
    assert_eq!(dig(cloud, "taken.example.com", "A"), "192.0.2.9");
    assert_eq!(dig(cloud, "static.example.com", "A"), "10.0.0.1");
    assert_eq!(dig(cloud, "app.example.com", "TXT"), "kept");
    cloud.sh("ip link set eth0 up; ip route replace default via 10.0.0.254");
    holder
}

#[test]
fn names_and_floating_ips_follow_a_healthy_node() {
    let Some(cloud) = start() else { return };
    await_output(&cloud, "server1", "stead doctor", "www.example.com depend on one node");
    add_addresses(&cloud);
    await_output(&cloud, "server1", "stead doctor", "static.example.com depends on one node");

    // Neither the old node's return nor a restart of the new one's agent moves anything.
    let holder = lose_the_leader(&cloud);
    let host = if holder == "10.0.0.12" { "server2" } else { "server3" };
    let list = "stead ingress address list";
    await_output(&cloud, host, list, "server1,server");
    cloud.lab.sh(host, "systemctl restart stead");
    await_output(&cloud, host, &format!("{list} | grep ^{FLOATING_IP}.*server1,"), "ready");
    assert_eq!([routed(&cloud), dig(&cloud, NAMES[0], "A")], [holder.as_str(); 2]);

    // A drain moves the addresses. An action that fails is reported, and retried.
    cloud.control("fail/assign_floating_ip");
    cloud.lab.sh(host, "stead node drain -self -enable -yes -detach");
    await_output(&cloud, host, list, "assign_floating_ip ended with action_failed");
    let title = format!("{FLOATING_IP} cannot be kept on a healthy node");
    let count = || cloud.control("report")["alerts"].to_string().matches(&title).count();
    let firing = eventually("the alert is sent", || Some(count()).filter(|it| *it > 0));
    assert_ne!(dig(&cloud, NAMES[0], "A"), holder);
    cloud.control("fail/nothing");
    eventually("the alert has ended", || (count() > firing).then_some(()));
    assert_ne!(routed(&cloud), holder);
    await_site(&cloud, FLOATING_IP);

    // A floating IP is in no host network, so neither the mesh nor a port of `lo` uses it.
    let node = cloud.lab.sh(host, "stead node status -self -json");
    assert!(!node.contains(FLOATING_IP) && !node.contains(FLOATING_IPV6), "{node}");
    cloud.sh(&format!("ip address show lo | grep {FLOATING_IPV6}.*deprecated"));
    cloud.sh(&format!("stead ingress address delete {FLOATING_IPV6}"));
    let has = |address: &str| format!("ip address show lo | grep -c {address}");
    await_output(&cloud, host, &has(FLOATING_IPV6), "0");
    let seen = cloud.sh(&format!("{list} -json; cat /run/lab/host/agent.log"));
    assert!(!seen.contains(TOKEN));

    // A node that boots without a leader accepts the traffic again.
    for (host, _) in SERVERS {
        cloud.lab.sh(host, "systemctl stop stead");
    }
    cloud.sh(&format!("ip address del {FLOATING_IP}/32 dev lo; systemctl start stead"));
    await_output(&cloud, "server1", &has(FLOATING_IP), "1");
}
