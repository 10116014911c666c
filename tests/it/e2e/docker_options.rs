//! Docker's `load`, `cgroupns`, fixed addresses, aliases and shared networks.

use serde_json::json;
use stead_testkit::lab::{
    LAN, await_page, busybox_archive, eventually, id, task, web_server, with_agent,
};

use crate::STEAD;

const PRESTART: &str = "lifecycle { hook = \"prestart\" }";

#[test]
fn load_reads_an_artifact_and_changes_no_other_jobs_image() {
    with_agent(STEAD, "", |node| {
        let www = node.agent.dir().join("www");
        std::fs::create_dir(&www).unwrap();
        // It has the same tags as the stored image.
        std::fs::write(www.join("a.tar"), busybox_archive(&json!({"Env": ["ORIGIN=job"]})))
            .unwrap();
        std::fs::write(www.join("index.html"), "files").unwrap();
        let serve = format!("exec /bin/busybox httpd -f -p {LAN}:8099 -h {}", www.display());
        node.service("files", &task("t", "raw_exec", "", "", &serve));
        await_page(&node.host, &format!("{LAN}:8099"), "files");
        let artifact = format!(
            "artifact {{\nsource = \"http://{LAN}:8099/a.tar\"\noptions {{ archive = false }}\n}}"
        );
        let loader = |body: &str| task("t", "docker", "load = \"a.tar\"", body, "echo $ORIGIN");
        assert_eq!(node.batch("loads", &loader(&artifact)).unwrap(), "job\n");
        let plain = task("t", "docker", "", "", "echo $ORIGIN");
        assert_eq!(node.batch("other", &plain).unwrap(), "store\n");

        assert!(node.batch("missing", &loader("")).unwrap_err().contains("local/a.tar"));
        for (name, script, cause) in [
            ("link", format!("ln -s {}/a.tar ../t/local/a.tar", www.display()), "escapes"),
            ("fifo", "mkfifo ../t/local/a.tar".to_owned(), "not a regular file"),
        ] {
            let first = task("first", "raw_exec", "", PRESTART, &script);
            let events = node.batch(name, &(first + &loader(""))).unwrap_err();
            assert!(events.contains(cause), "{events}");
        }
    });
}

#[test]
fn cgroup_namespace_of_the_host_needs_allow_privileged() {
    with_agent(STEAD, "plugin \"docker\" {\nconfig { allow_privileged = false }\n}", |node| {
        let reader = |mode: &str| {
            task("t", "docker", &format!("cgroupns = {mode:?}"), "", "readlink /proc/1/ns/cgroup")
        };
        let of_host = node.host.sh("readlink /proc/self/ns/cgroup");
        assert_ne!(node.batch("private", &reader("private")).unwrap(), of_host);
        assert!(node.batch("denied", &reader("host")).unwrap_err().contains("allow_privileged"));
        node.reconfigure("allow_privileged = false", "allow_privileged = true");
        assert_eq!(node.batch("host", &reader("host")).unwrap(), of_host);
    });
}

/// Returns a group with a fixed address and a static port, which would otherwise be handed over.
fn database(version: &str, mac: &str) -> String {
    let config = format!(
        "network_mode = \"backend\"\nipv4_address = \"172.31.0.50\"\nmac_address = {mac:?}\n\
         network_aliases = [\"db\", \"db.example.test\"]\nports = [\"http\"]"
    );
    let server = task("t", "docker", &config, "", &web_server(version, "80"));
    format!(
        "network {{\nport \"http\" {{\nstatic = 8080\nto = 80\n}}\n}}\n\
         update {{ min_healthy_time = \"10ms\" }}\n{server}"
    )
}

#[test]
fn fixed_addresses_and_aliases_survive_updates_and_restarts() {
    with_agent(STEAD, "", |node| {
        let db = node.service("db", &database("one", "02:42:ac:11:00:02"));
        let mac = |alloc: &str| node.exec(alloc, "t", "cat /sys/class/net/eth0/address");
        assert_eq!(mac(&db), "02:42:ac:11:00:02");
        let app = node.service("app", &task("t", "docker", "", "", "sleep 1000"));
        for address in ["172.31.0.50", "db", "db.example.test"] {
            node.await_page_in(&app, "t", address, "one");
        }
        for (name, config, cause) in [
            ("ip", "ipv4_address = \"172.31.0.50\"", format!("in use by alloc {db}")),
            ("mac", "mac_address = \"02:42:AC:11:00:02\"", format!("in use by alloc {db}")),
            ("lan", "ipv4_address = \"192.168.1.50\"", "172.31.0.0/24".to_owned()),
            ("gateway", "ipv4_address = \"172.31.0.1\"", "not an address for tasks".to_owned()),
        ] {
            let events = node.batch(name, &task("t", "docker", config, "", "true")).unwrap_err();
            assert!(events.contains(&cause), "{events}");
        }
        let foreign = task("t", "docker", "ipv4_address = \"192.168.1.50\"", "", "true");
        assert!(node.submit("warned", "batch", &foreign).contains("is not in the subnet"));

        node.submit("db", "service", &database("two", "02:42:ac:11:00:03"));
        node.await_page_in(&app, "t", "db", "two");
        await_page(&node.neighbour, &format!("{LAN}:8080"), "two");
        assert_eq!(node.agent.allocs("db").len(), 2, "no allocation failed on the address");
        assert_eq!(mac(&node.started("db")), "02:42:ac:11:00:03");

        node.agent.terminate();
        node.agent.launch();
        node.await_page_in(&app, "t", "db", "two");
        node.agent.ok(&["job", "stop", "-detach", "db"]);
        eventually("the alias is gone", || {
            let answer = node.exec(&app, "t", "nslookup -type=a db.default.service.stead");
            answer.contains("NXDOMAIN").then_some(())
        });
    });
}

#[test]
fn container_joins_the_network_of_another_task() {
    with_agent(STEAD, "", |node| {
        let joined = "network_mode = \"container:vpn-${NOMAD_ALLOC_ID}\"";
        let group = |config: &str| {
            task("vpn", "docker", config, "", "sleep 1000")
                + &task("t", "docker", joined, "", "sleep 1000")
        };
        let of_host = node.host.sh("readlink /proc/self/ns/net");
        for (name, config, is_on_host) in [
            ("bridged", "hostname = \"vpn\"\ndns_servers = [\"127.0.0.9\"]", false),
            ("host", "network_mode = \"host\"", true),
        ] {
            let alloc = node.service(name, &group(config));
            let facts = |task| {
                node.exec(&alloc, task, "readlink /proc/1/ns/net; hostname; cat /etc/resolv.conf")
            };
            assert_eq!(facts("t"), facts("vpn"));
            assert!(facts("t").starts_with("net:["));
            assert_eq!(facts("t").starts_with(&of_host), is_on_host);
        }
        let stranger = task("t", "docker", "network_mode = \"container:vpn\"", "", "true");
        let events = node.batch("stranger", &stranger).unwrap_err();
        assert!(events.contains("not a task of its group"), "{events}");
    });
}

#[test]
fn service_advertises_the_ipv6_address() {
    with_agent(STEAD, "", |node| {
        let service = "service {\nname = \"six\"\nport = \"http\"\nprovider = \"nomad\"\n}";
        let server = task("t", "docker", "advertise_ipv6_address = true", service, "sleep 1000");
        node.service("six", &format!("network {{\nport \"http\" {{ to = 80 }}\n}}\n{server}"));
        let found = eventually("the service is registered", || {
            node.agent.api("/v1/service/six").as_array()?.first().cloned()
        });
        let alloc = id(&node.agent.allocs("six")[0]);
        let own = node.exec(&alloc, "t", "ip -6 addr show eth0");
        assert!(own.contains(&format!("inet6 {}/", found["Address"].as_str().unwrap())), "{own}");
        assert_eq!(found["Port"], 80);
    });
}
