//! The networks in `cni/`, and the protocol between the agent and plugins.

use std::fs;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use stead_testkit::lab::{Namespace, eventually};

use super::{
    DEBIAN_PLUGINS, await_page, await_text, bridge_network, fetch, inside, node_path, on_site,
    stop, submit, web_job,
};

const STATIC: &str = r#"mode = "cni/macvlan-static"
    hostname = "nas"
    cni {
      args = { IP = "192.168.1.50/24", GATEWAY = "192.168.1.1" }
    }
    port "http" { to = 80 }"#;

/// Returns a service with a check, both in one address mode.
fn service(name: &str, mode: &str) -> String {
    format!(
        r#"service {{
          name         = "{name}"
          provider     = "nomad"
          port         = "http"
          address_mode = "{mode}"
          check {{
            type         = "http"
            path         = "/"
            address_mode = "{mode}"
            interval     = "1s"
            timeout      = "1s"
          }}
        }}"#
    )
}

#[test]
fn macvlan_container_keeps_its_lan_address_across_a_restart_and_an_update() {
    on_site(|site| {
        site.define_shipped("macvlan-static");
        let mut agent = site.agent("");
        let output =
            submit(&agent, &web_job(&agent, "web", "one", STATIC, &service("web", "alloc")));
        assert!(output.contains("anyone who reaches CNI network \"macvlan-static\""), "{output}");
        assert!(!output.contains("hint:"), "{output}");
        await_page(&site.lan, "192.168.1.50:80", "one");
        let alloc = agent.alloc_with("web", "running");
        let status = agent.ok(&["alloc", "status", &alloc]);
        assert!(status.contains("(not filtered)") && status.contains("192.168.1.50"), "{status}");
        await_text(&agent, "/v1/service/web", "192.168.1.50");
        let seen = inside(&agent, &alloc, "echo $NOMAD_ALLOC_ADDR_http; cat /etc/hosts");
        assert!(
            seen.starts_with("192.168.1.50:80") && seen.contains("192.168.1.50\tnas"),
            "{seen}"
        );

        agent.kill();
        assert_eq!(fetch(&site.lan, "192.168.1.50:80").as_deref(), Some("one"));
        agent.launch();
        // DNS lists only instances whose check passes, and the host has no route to this one.
        await_text(&agent, &format!("/v1/client/allocation/{alloc}/checks"), "success");
        let answer = inside(&agent, &alloc, "nslookup -type=a web.service.stead.");
        assert!(answer.contains("Address: 192.168.1.50"), "{answer}");
        let answer = inside(&agent, &alloc, "nslookup -type=a consul.service.consul.");
        assert!(answer.contains("Name:\tconsul.service.consul"), "{answer}");
        assert_eq!(agent.allocs("web")[0]["TaskStates"]["main"]["Restarts"], 0);

        submit(&agent, &web_job(&agent, "web", "two", STATIC, &service("web", "alloc")));
        await_page(&site.lan, "192.168.1.50:80", "two");
        assert_eq!(agent.allocs("web").len(), 2);

        let output =
            submit(&agent, &web_job(&agent, "twin", "x", STATIC, &service("twin", "host")));
        assert!(output.contains("maps no ports"), "{output}");
        await_text(&agent, "/v1/job/twin/allocations", "192.168.1.50 is in use by allocation");
        stop(&agent, "web");
        eventually("the address is gone", || {
            fetch(&site.lan, "192.168.1.50:80").is_none().then_some(())
        });
    });
}

/// A server process, which is killed on drop.
struct Daemon(Child);

impl Daemon {
    fn start(namespace: &Namespace, mut command: Command) -> Self {
        Self(namespace.run(move || command.stdin(Stdio::null()).spawn().unwrap()))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn dhcp_network_waits_for_its_daemon_and_gets_the_reserved_lease() {
    on_site(|site| {
        site.define_shipped("macvlan-dhcp");
        let (dir, mac) = (site.dir.path().display(), "02:00:00:00:00:77");
        let config = format!(
            "start 192.168.1.100\nend 192.168.1.110\nmax_leases 11\ninterface lan0\n\
             lease_file {dir}/udhcpd.leases\npidfile {dir}/udhcpd.pid\n\
             option subnet 255.255.255.0\noption router 192.168.1.1\nstatic_lease {mac} 192.168.1.77\n"
        );
        site.write("udhcpd.conf", &config, 0o644);
        site.write("udhcpd.leases", "", 0o644);
        let mut server = Command::new("busybox");
        server.args(["udhcpd", "-f"]).arg(site.path("udhcpd.conf"));
        let _server = Daemon::start(&site.lan, server);
        // Declared before the agent, which needs it until its jobs have stopped.
        let _daemon;
        let agent = site.agent("");
        let network =
            format!("mode = \"cni/macvlan-dhcp\"\ncni {{\nargs = {{ MAC = \"{mac}\" }}\n}}");
        let output = submit(&agent, &web_job(&agent, "web", "leased", &network, ""));
        assert!(output.contains("systemctl enable --now cni-dhcp"), "{output}");
        assert!(agent.allocs("web").is_empty());

        let mut daemon = Command::new(format!("{DEBIAN_PLUGINS}/dhcp"));
        daemon.args(["daemon", "-socketpath"]).arg(site.path("run/dhcp.sock"));
        daemon.stderr(fs::File::create(site.path("dhcp.log")).unwrap());
        _daemon = Daemon::start(&site.host, daemon);
        await_page(&site.lan, "192.168.1.77:80", "leased");
        stop(&agent, "web");
        eventually("the lease is released", || {
            fs::read_to_string(site.path("dhcp.log")).unwrap().contains("releasing").then_some(())
        });
    });
}

#[test]
fn mapped_ports_of_the_limited_bridge_are_public_only_on_request() {
    const NETWORK: &str = r#"mode = "cni/bridge-bandwidth"
        port "admin" {
          static = 8080
          to     = 80
        }
        port "http" { static = 80 }"#;
    on_site(|site| {
        let internet = Namespace::new();
        site.host.connect("wan0", &internet, "net0");
        site.host.sh("ip addr add 203.0.113.2/24 dev wan0; echo 0 >/proc/sys/net/ipv4/ip_forward");
        internet.sh("ip addr add 203.0.113.1/24 dev net0; ip route add default via 203.0.113.2");
        site.define_shipped("bridge-bandwidth");
        let mut agent = site.agent("");
        let output = submit(&agent, &web_job(&agent, "web", "one", NETWORK, ""));
        assert!(output.contains("8080       this host and private networks, and CNI"), "{output}");
        assert!(output.contains("80         the internet (public), and CNI"), "{output}");
        await_page(&internet, "203.0.113.2:80", "one");
        await_page(&site.lan, "192.168.1.2:8080", "one");
        await_page(&site.host, "127.0.0.1:8080", "one");
        let own = format!("{}:80", site.leases("bridge-bandwidth")[0]);
        let is_closed = || {
            ["203.0.113.2:8080", "192.168.1.2:8080", &own]
                .iter()
                .all(|at| fetch(&internet, at).is_none())
        };
        assert!(is_closed());
        let limits = site.host.sh("tc qdisc");
        assert!(limits.contains("rate 100Mbit") && limits.contains("rate 20Mbit"), "{limits}");
        let config = agent.dir().join("agent.hcl");
        let doctor = agent.cli(&["doctor", "-config", config.to_str().unwrap()]).stdout;
        let doctor = String::from_utf8_lossy(&doctor);
        assert!(doctor.contains("job `web`") && !doctor.contains("8080"), "{doctor}");

        agent.terminate();
        assert!(is_closed() && fetch(&site.lan, "192.168.1.2:8080").is_some());
        agent.launch();
        let vpn = Namespace::new();
        site.host.connect("tailscale0", &vpn, "peer0");
        vpn.sh("ip addr add 100.64.0.1/24 dev peer0");
        site.host.sh("ip addr add 100.64.0.2/24 dev tailscale0");
        await_page(&vpn, "100.64.0.2:8080", "one");

        submit(&agent, &web_job(&agent, "web", "two", NETWORK, ""));
        await_page(&site.lan, "192.168.1.2:8080", "two");
        assert_eq!((agent.allocs("web").len(), site.leases("bridge-bandwidth").len()), (2, 1));
        stop(&agent, "web");
        eventually("the address is released", || {
            site.leases("bridge-bandwidth").is_empty().then_some(())
        });
        eventually("the rules and links are gone", || site.residue().is_empty().then_some(()));
    });
}

#[test]
fn chain_gets_the_arguments_as_text_and_its_result_reaches_the_task() {
    const NETWORK: &str = r#"mode = "cni/dual"
        cni {
          args = { NOTE = "$(id) `id` 'a' ${NOMAD_ALLOC_INDEX}", NOMAD_JOB_ID = "forged" }
        }
        dns { options = ["ndots:3"] }
        port "http" { to = 80 }"#;
    on_site(|site| {
        let agent = site.agent("");
        let file = web_job(&agent, "web", "one", NETWORK, &service("web", "alloc_ipv6"));
        let validate = || {
            let out = agent.cli(&["job", "validate", &file]);
            String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned()
        };
        let warns = |text: &str| eventually(text, || validate().contains(text).then_some(()));
        warns("CNI network \"dual\" is on no node");
        site.write("config/dual.conflist", "{\n  \"name\": \"dual\",\n}", 0o644);
        warns("dual.conflist:3:1: trailing comma");
        await_text(&agent, &node_path(&agent), "Invalid CNI file");
        let ranges = json!([[{ "subnet": "10.89.0.0/24" }], [{ "subnet": "fd89::/64" }]]);
        let dns =
            json!({ "nameservers": ["192.168.1.1"], "search": ["lan"], "options": ["rotate"] });
        let ipam =
            json!({ "type": "host-local", "ranges": ranges, "routes": [{ "dst": "0.0.0.0/0" }] });
        let ptp = json!({ "type": "ptp", "ipam": ipam, "dns": dns });
        let plugins = json!([ptp, { "type": "record" }]);
        site.define(json!({ "cniVersion": "1.1.0", "name": "dual", "plugins": plugins }));
        warns("plugin `record` is not installed");
        site.plugin(
            "record",
            "printf %s \"$CNI_ARGS\" >$site/args; printf %s \"$input\" >$site/input",
        );
        warns("does not support CNI version 1.1.0");
        submit(&agent, &file);
        site.define(
            json!({ "cniVersions": ["0.3.1", "1.1.0"], "name": "dual", "plugins": plugins }),
        );

        let alloc = agent.alloc_with("web", "running");
        let expected = format!(
            "IgnoreUnknown=true;NOMAD_ALLOC_ID={alloc};NOMAD_GROUP_NAME=web;NOMAD_JOB_ID=web;\
             NOMAD_NAMESPACE=default;NOMAD_REGION=global;NOTE=$(id) `id` 'a' 0"
        );
        assert_eq!(fs::read_to_string(site.path("args")).unwrap(), expected);
        let input: Value = serde_json::from_slice(&fs::read(site.path("input")).unwrap()).unwrap();
        assert_eq!(input["cniVersion"], "0.3.1");
        assert_eq!(input["prevResult"]["ips"][0]["address"], "10.89.0.2/24");
        let status = &agent.api(&format!("/v1/allocation/{alloc}"))["NetworkStatus"];
        assert_eq!(
            (&status["Address"], &status["AddressIPv6"]),
            (&json!("10.89.0.2"), &json!("fd89::2"))
        );
        let resolv_conf = inside(&agent, &alloc, "cat /etc/resolv.conf");
        assert_eq!(resolv_conf, "nameserver 192.168.1.1\nsearch lan\noptions ndots:3\n");
        await_text(&agent, &format!("/v1/client/allocation/{alloc}/checks"), "success");
        await_text(&agent, "/v1/service/web", "fd89::2");
        let attributes = &agent.api(&node_path(&agent))["Attributes"];
        assert_eq!(attributes["plugins.cni.version.record"], "v9.8.7");

        // The host forwards the outbound traffic of `ptp`.
        site.lan.sh("ip route add 10.89.0.0/24 via 192.168.1.2");
        let _listener = site.lan.run(|| std::net::TcpListener::bind("192.168.1.1:80").unwrap());
        inside(&agent, &alloc, "nc -w 5 192.168.1.1 80 -e /bin/busybox true");
    });
}

#[test]
fn argument_cannot_add_another_through_a_variable() {
    on_site(|site| {
        site.define(bridge_network("plain", &[]));
        let agent = site.agent("meta {\n note = \"a;IP=10.89.0.9\"\n }");
        let network = "mode = \"cni/plain\"\ncni {\nargs = { NOTE = \"${meta.note}\" }\n}";
        submit(&agent, &web_job(&agent, "web", "one", network, ""));
        await_text(&agent, "/v1/job/web/allocations", "invalid CNI argument `NOTE`");
        assert!(site.leases("plain").is_empty());
    });
}

#[test]
fn host_network_container_in_a_macvlan_group_is_filtered() {
    on_site(|site| {
        site.define_shipped("macvlan-static");
        let agent = site.agent("");
        let network = STATIC.replace("to = 80", "\nstatic = 80\nhost_network = \"loopback\"\n");
        let file = web_job(&agent, "web", "one", &network, "");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replace("config {", "config {\nnetwork_mode = \"host\"")).unwrap();
        let output = submit(&agent, &file);
        assert!(output.contains("this host only (loopback), and anyone"), "{output}");
        await_page(&site.host, "127.0.0.1:80", "one");
        assert_eq!(fetch(&site.lan, "192.168.1.2:80"), None);
    });
}

#[test]
fn a_route_to_macvlan_is_unavailable_until_the_hinted_link_exists() {
    on_site(|site| {
        site.define_shipped("macvlan-static");
        let agent = site.agent("");
        let routed = service("web", "alloc").replacen('{', "{\ntags = [\"ingress=nas.lan\"]", 1);
        submit(&agent, &web_job(&agent, "web", "one", STATIC, &routed));
        await_text(&agent, "/v1/ingress/status", "a link of the same type");
        let route = agent.api("/v1/ingress/status")["Routes"][0].clone();
        assert_eq!(route["Status"], "unavailable");
        let commands = route["Explanation"].as_str().unwrap().rsplit('`').nth(1).unwrap();
        site.host.sh(&commands.replace("PARENT", "eth0").replace("FREE_ADDRESS", "192.168.1.3"));
        await_text(&agent, "/v1/ingress/status", "\"ready\"");
        let curl = "curl -sk --noproxy '*' -m 30 --connect-to ::192.168.1.2: https://nas.lan";
        assert_eq!(site.lan.sh(curl).trim(), "one");
    });
}
