//! Ports that tasks open in the host's network without declaring them.

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use serde_json::json;
use stead_testkit::lab::{Namespace, Switch, busybox_archive, eventually};

use super::public_server::{Host, connects, reaches, world};

const PUBLIC: [&str; 2] = ["203.0.113.2", "[2001:db8::2]"];

fn udp_socket(namespace: &Namespace, address: &str) -> UdpSocket {
    let socket = namespace.run(|| UdpSocket::bind(address)).unwrap();
    socket.set_broadcast(true).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    socket
}

fn echoes(from: &Namespace, address: &str) -> bool {
    let socket = udp_socket(from, if address.starts_with('[') { "[::]:0" } else { "0.0.0.0:0" });
    socket.send_to(b"hello", address).unwrap();
    socket.recv(&mut [0; 8]).is_ok()
}

fn await_echo(from: &Namespace, address: &str) {
    eventually(&format!("{address} echoes"), || echoes(from, address).then_some(()));
}

fn started(config: &str) -> Option<(Switch, Switch, Host)> {
    let (internet, private, mut host) = world()?;
    host.namespace.sh("ip addr add 2001:db8::2/64 dev eth0 nodad");
    internet.namespace.sh("ip addr add 2001:db8::1/64 dev wire nodad");
    for switch in [&internet, &private] {
        switch.namespace.sh("ip route add default dev wire");
    }
    host.start("a", config);
    host.await_node("a");
    Some((internet, private, host))
}

/// Runs the job `j<port>`, waits for the port, and returns the allocation's ID.
fn run(host: &Host, driver: &str, port: u16, command: &[&str]) -> String {
    let (name, program, args) = (format!("j{port}"), command[0], &command[1..]);
    let job = format!(
        "job {name:?} {{\ngroup \"g\" {{\ntask \"t\" {{\ndriver = {driver:?}\n\
         kill_signal = \"SIGKILL\"\nconfig {{\ncommand = {program:?}\nargs = {args:?}\n}}\n\
         resources {{ memory = 64 }}\n}}\n}}\n}}"
    );
    host.agent.job("job.hcl", &job);
    host.cli(&["job", "run", "-detach", "job.hcl"]);
    reaches(&host.namespace, &format!("127.0.0.1:{port}"));
    host.cli(&["job", "allocs", "-t", "{{ (index . 0).ID }}", &name]).trim().to_owned()
}

fn run_echo(host: &Host, port: u16) -> String {
    let script = include_str!("undeclared.py");
    run(host, "raw_exec", port, &["/usr/bin/python3", "-c", script, &port.to_string()])
}

#[track_caller]
fn assert_private(internet: &Switch, private: &Switch, port: u16) {
    reaches(&private.namespace, &format!("10.0.0.2:{port}"));
    for address in PUBLIC.map(|ip| format!("{ip}:{port}")) {
        assert!(!connects(&internet.namespace, &address), "{address}/tcp");
        assert!(!echoes(&internet.namespace, &address), "{address}/udp");
    }
}

#[test]
fn only_new_traffic_from_outside_to_a_task_is_dropped() {
    let Some((internet, private, host)) = started("client { public_ports = [7001] }") else {
        return;
    };
    let _sshd = host.namespace.run(|| TcpListener::bind("[::]:22")).unwrap();
    run_echo(&host, 7000);
    run_echo(&host, 7001);
    for ip in PUBLIC {
        reaches(&internet.namespace, &format!("{ip}:22"));
        reaches(&internet.namespace, &format!("{ip}:7001"));
        await_echo(&internet.namespace, &format!("{ip}:7001"));
    }
    assert_private(&internet, &private, 7000);
    for address in ["10.0.0.2:7000", "224.0.0.251:7000", "255.255.255.255:7000"] {
        await_echo(&private.namespace, address);
        assert!(!echoes(&internet.namespace, address), "{address}");
    }

    let _listener = internet.namespace.run(|| TcpListener::bind("0.0.0.0:53")).unwrap();
    let server = udp_socket(&internet.namespace, "0.0.0.0:53");
    let caller = udp_socket(&host.namespace, "127.0.0.1:0");
    caller.send_to(b"call 203.0.113.1 53", "127.0.0.1:7000").unwrap();
    let (_, task) = eventually("the task calls out", || server.recv_from(&mut [0; 8]).ok());
    server.send_to(b"reply", task).unwrap();
    assert_eq!(eventually("the task gets the reply", || caller.recv(&mut [0; 8]).ok()), 5);

    host.namespace.sh("ip addr add 198.51.100.2/32 dev eth1");
    eventually("the LAN's link counts as public", || {
        host.namespace.sh("nft list ruleset").contains("saddr 10.0.0.0/24").then_some(())
    });
    await_echo(&private.namespace, "224.0.0.251:7000");
    let doctor = host.doctor();
    assert!(doctor.contains("job `j7001`") && !doctor.contains("7000/"), "{doctor}");
    assert!(doctor.contains("unless `j7000`, `j7001` opens one with NET_ADMIN"), "{doctor}");
}

#[test]
fn containers_and_late_ports_are_private_until_they_are_made_public() {
    let Some((internet, private, host)) = started("") else { return };
    run(&host, "exec", 7000, &["/bin/busybox", "httpd", "-f", "-p", "7000"]);
    host.agent.load_image(&busybox_archive(&json!({})));
    let write = |ports: &str| {
        let text = format!(
            "name: p\nservices: {{app: {{image: 'web:1', network_mode: host, init: true, \
             command: /bin/busybox httpd -f -p 7001, ports: [{ports}]}}}}"
        );
        host.agent.job("compose.yaml", &text);
    };
    write("");
    host.cli(&["compose", "up"]);
    host.cli(&["compose", "exec", "-d", "app", "/bin/busybox", "httpd", "-f", "-p", "7002"]);
    host.cli(&["compose", "exec", "-d", "app", "/bin/busybox", "httpd", "-f", "-p", "80"]);
    for port in [80, 7000, 7001, 7002] {
        assert_private(&internet, &private, port);
    }
    write("7001, '80:80'");
    host.cli(&["compose", "up", "-public", "app:7001"]);
    host.cli(&["compose", "exec", "-d", "app", "/bin/busybox", "httpd", "-f", "-p", "80"]);
    for ip in PUBLIC {
        reaches(&internet.namespace, &format!("{ip}:80"));
        reaches(&internet.namespace, &format!("{ip}:7001"));
    }
}

#[test]
fn ports_stay_private_without_an_agent_and_across_a_flush() {
    let Some((internet, private, mut host)) = started("") else { return };
    let await_rules = |host: &Host, are_there: bool| {
        eventually("the rules follow the tasks", || {
            let rules = host.namespace.sh("nft list ruleset");
            (rules.contains("jump undeclared") == are_there).then_some(())
        });
    };
    run_echo(&host, 7000);
    host.namespace.sh("nft list ruleset | unshare --net nft -f - && nft flush ruleset");
    await_rules(&host, true);
    host.agent.kill();
    assert_private(&internet, &private, 7000);
    host.restart();
    host.await_node("a");
    assert_private(&internet, &private, 7000);
    host.agent.terminate();
    host.namespace.sh("nft flush ruleset");
    assert_private(&internet, &private, 7000);
    host.restart();
    host.await_node("a");
    host.cli(&["job", "stop", "-detach", "j7000"]);
    await_rules(&host, false);
}

#[test]
fn upgraded_node_keeps_them_open_until_the_hints_of_doctor_are_followed() {
    let setting = |value: bool| format!("client {{ filter_undeclared_ports = {value} }}");
    let Some((internet, private, mut host)) = started("") else { return };
    fs::write(host.path("data/safe-defaults"), "").unwrap();
    host.restart();
    host.await_node("a");
    let alloc = run_echo(&host, 7000);
    reaches(&internet.namespace, "203.0.113.2:7000");
    let doctor = host.doctor();
    assert!(doctor.contains("task `t` of job `j7000`"), "{doctor}");
    assert!(doctor.contains(&setting(true)), "{doctor}");

    host.start("a", &setting(true));
    host.await_node("a");
    // On cgroup v2, the running task is filtered.
    if host.doctor().contains(&format!("stead alloc restart {alloc}")) {
        host.cli(&["alloc", "restart", &alloc]);
    }
    eventually("doctor names no port", || (!host.doctor().contains("7000/")).then_some(()));
    assert_private(&internet, &private, 7000);

    host.agent.kill();
    host.start("a", &setting(false));
    reaches(&internet.namespace, "203.0.113.2:7000");
}
