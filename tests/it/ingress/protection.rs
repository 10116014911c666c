//! Hosts outside the cluster do not reach the dynamic ports behind restricted routes.

use std::fs;

use serde_json::{Value, json};
use stead_testkit::lab::{
    Isolated, LAN, PUBLIC, Switch, await_page, busybox_archive, eventually, job, page, task,
    with_agent,
};

use super::certificates::configure;
use super::cluster::start_cluster;
use super::harness::{Client, app, route_of};
use crate::STEAD;

const LAN6: &str = "[fd77::1]";
const CONFIG: &str = r#"ingress {
  middleware "office" {
    ip_allow_list { source_range = ["203.0.113.1"] }
  }
}
"#;
const LISTED: &str = "ingress=app.internal middlewares=office";

fn port_of(it: &Isolated, alloc: &str) -> Value {
    it.agent.api(&format!("/v1/allocation/{alloc}"))["AllocatedResources"]["Shared"]["Ports"][0]["Value"].clone()
}

/// Waits until the route is ready, and returns its warnings.
fn warnings(it: &Isolated, host: &str) -> String {
    eventually("the route is ready", || {
        let route = route_of(&it.agent.api("/v1/ingress/status"), host);
        (route["Status"] == "ready").then(|| route["Warnings"].to_string())
    })
}

/// Returns a group in the host's network. Its page says whether the port was closed at its start.
fn on_host() -> String {
    let script = "cd $NOMAD_TASK_DIR; echo open >index.html; \
        /usr/sbin/nft list ruleset | grep -A3 'set protected' | grep -qw $NOMAD_PORT_http && \
        echo closed >index.html; exec /bin/busybox httpd -f -p $NOMAD_PORT_http";
    format!(
        "network {{\nport \"http\" {{}}\n}}\nservice {{\nname = \"host\"\nprovider = \"nomad\"\n\
         port = \"http\"\ntags = [\"ingress=host.internal private\"]\n}}\n{}",
        task("t", "raw_exec", "", "", script)
    )
}

#[test]
fn ports_are_closed_from_the_start_and_follow_the_tags() {
    with_agent(STEAD, CONFIG, |it| {
        it.host.sh("ip addr add fd77::1/64 dev lan nodad");
        it.neighbour.sh("ip addr add fd77::2/64 dev eth0 nodad");
        let alloc = it.service("app", &app("v1", &["ingress=app.internal"], ""));
        let (bridged, host) = (port_of(it, &alloc), port_of(it, &it.service("host", &on_host())));
        for ip in [LAN, LAN6] {
            await_page(&it.neighbour, &format!("{ip}:{bridged}"), "v1");
        }
        it.submit("app", "service", &app("v1", &[LISTED], ""));
        Client { from: it.neighbour.clone(), address: LAN }
            .await_status("https://app.internal", "403");
        let assert_closed = |it: &Isolated| {
            for (port, text) in [(&bridged, "v1"), (&host, "closed")] {
                await_page(&it.host, &format!("{LAN}:{port}"), text);
                for ip in [LAN, LAN6] {
                    assert_eq!(page(&it.neighbour, &format!("{ip}:{port}")), None, "{ip} {text}");
                }
            }
            Client { from: it.internet.clone(), address: PUBLIC }
                .await_page("https://app.internal", "v1");
        };
        assert_closed(it);
        assert_eq!(warnings(it, "app.internal"), "[]");
        it.await_page_in(&alloc, "t", &format!("{LAN}:{host}"), "closed");

        it.agent.kill();
        it.agent.launch();
        assert_closed(it);
        it.agent.terminate();
        it.host.sh("nft flush ruleset");
        assert_closed(it);
        it.agent.launch();
        assert_closed(it);
        it.agent.terminate_for_host_shutdown();
        it.host.sh("nft flush ruleset");
        it.agent.launch();
        assert_closed(it);

        it.submit("app", "service", &app("v1", &["ingress=app.internal"], ""));
        await_page(&it.neighbour, &format!("{LAN}:{bridged}"), "v1");
    });
}

#[test]
fn an_upgraded_installation_keeps_its_ports_and_names_them() {
    with_agent(STEAD, CONFIG, |it| {
        // Without the marker, the directory is one of 0.1.0, whose ports are public.
        fs::remove_file(it.agent.dir().join("data/safe-defaults")).unwrap();
        it.reconfigure("middleware \"office\"", "enabled = true\nmiddleware \"office\"");
        let port = port_of(it, &it.service("app", &app("v1", &[LISTED], "")));
        let address = format!("{PUBLIC}:{port}");
        await_page(&it.internet, &address, "v1");
        assert!(warnings(it, "app.internal").contains("protect_ports = true"));
        let doctor =
            String::from_utf8(it.agent.cli(&["doctor", "-config", "agent.hcl"]).stdout).unwrap();
        assert!(doctor.contains(&format!("restrictions at port {port}")), "{doctor}");

        configure(it, "ingress { protect_ports = true }\n");
        eventually("the warning ends", || (warnings(it, "app.internal") == "[]").then_some(()));
        assert_eq!(page(&it.internet, &address), None);

        let tags = ["ingress=fixed.internal middlewares=office"];
        it.service("fixed", &app("v1", &tags, "static = 8000"));
        await_page(&it.internet, &format!("{PUBLIC}:8000"), "v1");
        assert!(warnings(it, "fixed.internal").contains("remove `static`"));
    });
}

#[test]
fn other_nodes_reach_a_protected_port_with_and_without_the_mesh() {
    if !stead_testkit::require_root() {
        return;
    }
    let (internet, private) = (Switch::with_address("203.0.113"), Switch::with_address("10.0.0"));
    let [a, b, c] = start_cluster(&internet, &private, CONFIG);
    c.agent.load_image(&busybox_archive(&json!({})));
    let on_c = "constraint {\nattribute = \"${node.unique.name}\"\nvalue = \"c\"\n}\n";
    let group = on_c.to_owned() + &app("v1", &[LISTED], "");
    fs::write(a.path("app.hcl"), job("app", "service", &group)).unwrap();
    a.cli(&["job", "run", "-detach", "app.hcl"]);
    let assert_protected = || {
        for address in ["203.0.113.2", "203.0.113.3", "203.0.113.4"] {
            Client { from: internet.namespace.clone(), address }
                .await_page("https://app.internal", "v1");
        }
        let service = a.agent.try_api_as_root("/v1/service/app").unwrap();
        let address = format!("10.0.0.4:{}", service[0]["Port"]);
        await_page(&b.namespace, &address, "v1");
        assert_eq!(page(&private.namespace, &address), None);
    };
    assert_protected();
    a.cli(&["mesh", "disable"]);
    eventually("the mesh is off", || {
        let has_link = |links: String| links.contains(stead_network::mesh::LINK);
        [&a, &b, &c].iter().all(|it| !has_link(it.namespace.sh("ip -o link"))).then_some(())
    });
    assert_protected();
}

const RESTRICTIONS: &str = r#"ingress {
  traefik_tags = true
  entry_point "staff" {
    address     = ":8081"
    middlewares = ["office"]
  }
  entry_point "vpn" {
    address = ":8082"
    private = true
  }
  entry_point "game" { address = ":8083/udp" }
  middleware "password" {
    basic_auth { users = ["a:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M="] }
  }
  middleware "sso" {
    forward_auth { address = "http://10.77.0.2:9091" }
  }
  tls_options "devices" { client_ca_files = ["CA_FILE"] }
}
"#;

#[test]
fn each_kind_of_restriction_closes_only_its_own_port() {
    let traefik = "traefik.enable=true";
    let cases: [(&[&str], bool); 10] = [
        (&["ingress=open.internal"], false),
        (
            &[
                traefik,
                "traefik.http.routers.a.rule=Host(`a.internal`)",
                "traefik.http.routers.a.entrypoints=websecure,vpn",
            ],
            false,
        ),
        (&["ingress=login.internal login"], true),
        (&["ingress=basic.internal middlewares=password"], true),
        (&["ingress=forward.internal middlewares=sso"], true),
        (&["ingress=staff.internal entrypoints=staff"], true),
        (&["ingress=vpn.internal entrypoints=vpn"], true),
        (&["ingress=cert.internal client_cert=devices"], true),
        (
            &[
                traefik,
                "traefik.http.routers.b.rule=ClientIP(`10.77.0.9`)",
                "traefik.http.routers.b.entrypoints=websecure",
            ],
            true,
        ),
        (&[traefik, "traefik.udp.routers.c.entrypoints=game", "ingress.private"], true),
    ];
    with_agent(STEAD, CONFIG, |it| {
        let ca = it.agent.job("ca.pem", &it.agent.ok(&["ingress", "ca"]));
        configure(it, &RESTRICTIONS.replace("CA_FILE", &ca));
        for (index, (tags, is_closed)) in cases.into_iter().enumerate() {
            let name = format!("app{index}");
            let group = app("v1", tags, "").replace("\"app\"", &format!("{name:?}"));
            let address = format!("{LAN}:{}", port_of(it, &it.service(&name, &group)));
            await_page(if is_closed { &it.host } else { &it.neighbour }, &address, "v1");
            assert!(!is_closed || page(&it.neighbour, &address).is_none(), "{tags:?}");
        }
        // An error would close a port too. The login fails only because this agent has no ACLs.
        for route in it.agent.api("/v1/ingress/status")["Routes"].as_array().unwrap() {
            assert!(
                route["Status"] != "failed" || route["Hosts"][0] == "login.internal",
                "{route}"
            );
        }
    });
}

#[test]
fn traefiks_labels_open_no_port_and_their_password_covers_a_domain() {
    let file = json!({"name": "p", "services": {"web": {
        "image": "web:1",
        "stop_signal": "SIGKILL",
        "entrypoint": ["/bin/busybox", "sh", "-c", "echo v1 >/index.html; httpd -f -p 80 -h /"],
        "expose": [80],
        "deploy": {"update_config": {"monitor": "100ms"}},
        "labels": [
            "traefik.http.routers.a.rule=Host(`a.internal`)",
            "traefik.http.routers.a.middlewares=gate",
            "traefik.http.middlewares.gate.basicauth.users=a:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=",
        ],
    }}});
    with_agent(STEAD, "ingress { enabled = false }\n", |it| {
        let file = it.agent.job("compose.yaml", &file.to_string());
        it.agent.ok(&["compose", "-f", &file, "up"]);
        let address = format!("{LAN}:{}", port_of(it, &it.started("p")));
        await_page(&it.host, &address, "v1");
        assert_eq!(page(&it.neighbour, &address), None);
        it.reconfigure("ingress { enabled = false }", "");
        await_page(&it.host, &address, "v1");
        assert_eq!(page(&it.neighbour, &address), None);

        it.agent.ok(&["compose", "-f", &file, "up", "-domain", "web=b.internal"]);
        let client = Client { from: it.internet.clone(), address: PUBLIC };
        client.await_page("https://a:test@b.internal", "v1");
        assert_eq!(client.status("https://b.internal"), "401");
    });
}
