//! Runs the documented ways into a cluster and back into it.

use stead_testkit::docs::Page;
use stead_testkit::lab::Machines;

use super::procedures::{SERVERS, installed, run_sleeper, three_servers, wait_for_nodes};

const RECOVERY: &str = "guides/disaster-recovery";

/// Asserts that `command` fails, and prints each of `words`.
fn fails(lab: &Machines, host: &str, command: &str, words: &[&str]) {
    let output = lab.sh(host, &format!("if {command} 2>&1; then exit 1; fi"));
    assert!(words.iter().all(|word| output.contains(word)), "{command}: {output}");
}

#[test]
fn all_servers_get_new_addresses() {
    let hosts = [&SERVERS[..], &[("client1", 4)]].concat();
    let Some(lab) = installed(&hosts) else { return };
    let task = run_sleeper(&lab, "server1");
    lab.follow("guides/nodes", "Grow to three servers");
    lab.follow("guides/nodes", "Add a client");
    wait_for_nodes(&lab, "server1", 4);
    for (host, number) in &hosts {
        lab.sh(
            host,
            &format!("ip -4 addr flush dev eth0; ip addr add 10.0.1.{number}/24 dev eth0"),
        );
        lab.sh(host, "ip route replace default via 10.0.1.254");
    }
    lab.follow(RECOVERY, "Change the addresses of all servers");
    lab.sh("server3", "stead var put photos album=1");
    lab.wait_for("client1", "curl -s http://127.0.0.1:4646/v1/status/leader | grep -F '\"10.0.1.'");
    wait_for_nodes(&lab, "server1", 4);
    assert_eq!(lab.sh("server1", "pgrep -x sleep"), task);
}

#[test]
fn old_servers_return_without_the_server_that_they_joined() {
    let Some(lab) = three_servers() else { return };
    let follow_on = |host: &str, heading: &str| {
        let page = Page::read(&format!("docs/{RECOVERY}.md"));
        for step in &page.section(heading).steps {
            lab.run_blocks(host, &step.blocks);
        }
    };
    lab.sh("server3", "systemctl stop stead");
    lab.sh("server1", "systemctl stop stead");
    let write = "(stead var put -force probe k=v 2>&1 || true)";
    lab.wait_for("server2", &format!("{write} | grep 'voting servers must be reachable'"));
    follow_on("server2", "Recover from quorum loss");
    lab.sh("server2", "stead var put -force photos album=2");
    lab.sh("server2", "if grep 'does not join' /run/lab/host/agent.log; then exit 1; fi");

    for host in ["server3", "server1"] {
        lab.sh(host, "systemctl start stead");
        lab.wait_for(host, &format!("{write} | grep 'was removed'"));
        follow_on(host, "Bring back an old server");
        assert_eq!(lab.sh(host, "stead var get -item album photos"), "2");
        lab.sh(host, "[ -s /var/lib/stead/server.old-*/raft.db ]");
    }
    assert!(lab.sh("server2", "stead operator grow -to 3").starts_with("3 voters"));
    wait_for_nodes(&lab, "server2", 3);
}

#[test]
fn two_old_servers_are_fenced_by_a_survivor_with_a_new_address() {
    let Some(lab) = three_servers() else { return };
    let old = ["server2", "server3"];
    run_sleeper(&lab, "server3");
    for host in old {
        lab.sh(host, "systemctl stop stead");
    }
    let write = "(stead var put -force probe k=v 2>&1 || true)";
    lab.wait_for("server1", &format!("{write} | grep 'voting servers must be reachable'"));
    lab.follow(RECOVERY, "Recover from quorum loss");
    let change_address = r#"systemctl stop stead
        ip -4 addr flush dev eth0; ip addr add 10.0.0.9/24 dev eth0
        ip route replace default via 10.0.0.254
        sed -i -E '/bind_addr|rpc/ s/"10\.0\.0\.1/"10.0.0.9/' /etc/stead/*.hcl
        systemctl start stead"#;
    lab.sh("server1", change_address);
    lab.wait_for("server1", "stead job stop -detach sleeper");

    for host in old {
        lab.sh(host, "systemctl start stead");
    }
    for host in old {
        lab.wait_for(host, &format!("{write} | grep 'removed by a forced recovery'"));
    }
    lab.wait_for("server3", "[ -z \"$(pgrep -x sleep)\" ]");
    // The notices do not fence the new server at the same address.
    lab.follow(RECOVERY, "Bring back an old server");
    assert_eq!(lab.sh("server3", "stead var get -item album photos"), "1");
}

#[test]
fn a_failed_join_names_its_cause_and_changes_nothing() {
    let Some(lab) = installed(&SERVERS) else { return };
    lab.sh("server3", "stead setup -yes; stead operator join-token >foreign");
    fails(
        &lab,
        "server1",
        "stead operator join-token -listen 10.0.0.1 -ttl 999h",
        &["invalid ttl"],
    );
    lab.sh("server1", "[ ! -e /etc/stead/00-accept-nodes.hcl ]");
    lab.sh("server1", "stead operator join-token -listen 10.0.0.1 -ttl 1ms >expired");
    lab.sh(
        "server1",
        "stead operator join-token -client >client; stead operator join-token >valid",
    );
    for (address, token, words) in [
        ("10.0.0.1", "expired", ["has expired", "hint: create a new one"]),
        ("10.0.0.1", "client", ["for clients only", "without -client"]),
        ("10.0.0.1", "foreign", ["not from this server's cluster", "hint: check the address"]),
        ("10.0.0.1:4000", "valid", ["Connection refused", "hint: use the address"]),
    ] {
        let join = format!("stead setup -server -join {address} -token $(<{token})");
        fails(&lab, "server2", &join, &words);
        lab.sh("server2", "[ ! -e /etc/stead ]; [ ! -e /var/lib/stead ]");
    }
}

#[test]
fn setup_fails_while_the_leader_cannot_reach_the_new_server() {
    let Some(lab) = installed(&SERVERS[..2]) else { return };
    lab.sh("server1", "TOKEN=$(stead operator join-token)");
    lab.network("server2")
        .sh("nft 'add table inet t; add chain inet t c { type filter hook input priority 0; }; \
         add rule inet t c tcp dport 4647 drop'");
    let join = "stead setup -server -grow -join 10.0.0.1 -token $TOKEN";
    fails(&lab, "server2", join, &["has not admitted this server", "TCP 4647"]);
    let pending = lab.sh("server2", "stead server join 10.0.0.1:4000 2>&1");
    assert!(
        pending.contains("Connection refused") && pending.contains("keeps trying"),
        "{pending}"
    );
    lab.network("server2").sh("nft delete table inet t");
    assert!(lab.sh("server2", join).contains("join one more"));
}
