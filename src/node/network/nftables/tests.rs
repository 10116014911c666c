//! Tests against the real kernel, each in its own network namespace.

use std::net::{TcpListener, TcpStream};

use stead_sys::command::command;

use super::*;
use crate::ipam::Subnet4;
use crate::link::RouteSocket;
use crate::plan::{Leases, Settings, plan};
use crate::rules::{ForwardingMode, TableInput};
use crate::types::{Mode, NetworkPlan, NetworkRequest, PortRequest, Protocols};
use crate::{dns, netns};

/// Builds a plan with `ports` published ports.
fn plan_with_ports(ports: u16) -> NetworkPlan {
    let settings = Settings {
        subnet_v4: Subnet4::DEFAULT,
        subnet_v6: Some("fd00::/64".parse().unwrap()),
        host_networks: Vec::new(),
    };
    let port = |number: u16| PortRequest {
        label: format!("p{number}"),
        host_ip: [0, 0, 0, 0].into(),
        host_port: number,
        to: 0,
        protocols: Protocols::Both,
    };
    let request = |ports| NetworkRequest {
        alloc_id: "crowded".to_owned(),
        mode: Mode::Bridge,
        hostname: None,
        dns: None,
        ports,
    };
    let mut combined = plan(&request(Vec::new()), &Leases::new(&settings), &settings).unwrap();
    for number in 1..=ports {
        let one = plan(&request(vec![port(number)]), &Leases::new(&settings), &settings).unwrap();
        combined.ports.extend(one.ports);
    }
    combined
}

fn in_new_namespace(test: fn(Nftables)) {
    if stead_testkit::require_root() {
        netns::in_new_namespace(move || Nftables::open("stead".to_owned()).map(test)).unwrap();
    }
}

fn table(reach: ForwardingMode) -> Table {
    let subnet_v6 = Some("fd00::/64".parse().unwrap());
    rules::table(&TableInput { bridge: "stead0", subnet_v4: Subnet4::DEFAULT, subnet_v6, reach })
}

/// Returns the output of `nft`, sorted so that it does not depend on chain creation order.
fn nft(arguments: &[&str]) -> Vec<String> {
    let out = command("nft").args(arguments).output().unwrap();
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    let mut lines: Vec<_> =
        String::from_utf8_lossy(&out.stdout).lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

#[test]
fn large_table_is_replaced_atomically_and_failed_changes_roll_back() {
    in_new_namespace(|mut nftables| {
        let table = table(ForwardingMode::Forwarded);
        let (many, few) = (plan_with_ports(5000), plan_with_ports(2));
        for _ in 0..2 {
            nftables.replace(&table, &rules::elements(&many), &[]).unwrap();
        }
        assert_eq!(nftables.count(rules::ProbeTarget::of(rules::Family::V4).seen).unwrap(), 0);

        let elements = rules::elements(&few);
        nftables.replace(&table, &elements, &[]).unwrap();
        nftables.remove(&elements[..1]).unwrap();
        // The first element is already gone, so the transaction fails and the others remain.
        assert!(nftables.remove(&elements).is_err());
        nftables.remove(&elements[1..]).unwrap();
        nftables.add(&elements).unwrap();
        nftables.delete("stead").unwrap();
        nftables.delete("stead").unwrap();
        assert!(nftables.add(&elements).is_err());
    });
}

#[test]
fn no_connection_is_refused_while_the_table_is_replaced() {
    in_new_namespace(|mut nftables| {
        RouteSocket::open().unwrap().up(1).unwrap();
        let server = TcpListener::bind("127.0.0.2:81").unwrap();
        let elements = dns::redirect(([127, 0, 0, 1].into(), 80), ([127, 0, 0, 2].into(), 81));
        let mut replace =
            || nftables.replace(&table(ForwardingMode::Forwarded), &elements, &[]).unwrap();
        replace();
        std::thread::scope(|scope| {
            let replacing = scope.spawn(|| (0..2000).for_each(|_| replace()));
            while !replacing.is_finished() {
                let client = TcpStream::connect("127.0.0.1:80").unwrap();
                drop((server.accept().unwrap(), client));
            }
        });
    });
}

#[test]
fn in_place_update_equals_a_fresh_table() {
    in_new_namespace(|mut nftables| {
        let handle =
            || nft(&["-a", "list ruleset"]).into_iter().find(|line| line.starts_with("table"));
        let mut moved = rules::elements(&plan_with_ports(3));
        moved[0].target_port += 1;
        moved.extend(dns::redirect(([10, 0, 0, 1].into(), 53), ([10, 0, 0, 2].into(), 53)));
        let steps = [
            (ForwardingMode::Proxied, moved),
            (ForwardingMode::Forwarded, rules::elements(&plan_with_ports(2000))),
            (ForwardingMode::ForwardedV4, rules::elements(&plan_with_ports(1))),
        ];
        nftables
            .replace(&table(ForwardingMode::Forwarded), &rules::elements(&plan_with_ports(2)), &[])
            .unwrap();
        for (reach, elements) in steps {
            let before = handle();
            nftables.replace(&table(reach), &elements, &[]).unwrap();
            assert_eq!(handle(), before, "{reach:?}");
            let amended = nft(&["list ruleset"]);
            nftables.delete("stead").unwrap();
            nftables.replace(&table(reach), &elements, &[]).unwrap();
            assert_eq!(amended, nft(&["list ruleset"]), "{reach:?}");
        }
    });
}

#[test]
fn external_changes_are_reverted() {
    in_new_namespace(|mut nftables| {
        let elements = rules::elements(&plan_with_ports(2));
        nftables.replace(&table(ForwardingMode::Forwarded), &elements, &[]).unwrap();
        let expected = nft(&["list ruleset"]);
        for change in [
            "add table inet stead { flags dormant; }",
            "add chain inet stead forward { policy drop; }",
            "insert rule inet stead guard drop",
            "add chain inet stead theirs { type filter hook input priority 0; policy drop; }",
            "delete chain inet stead guard; add chain inet stead guard",
            "add element inet stead tcp4 { 22 : 10.0.0.1 . 22 }",
            "add element inet stead tcp4 { * : 10.0.0.1 . 22 }",
            "flush map inet stead udp6",
            "flush table inet stead; delete map inet stead tcp4",
        ] {
            nft(&[change]);
            assert_ne!(nft(&["list ruleset"]), expected, "{change}");
            nftables.replace(&table(ForwardingMode::Forwarded), &elements, &[]).unwrap();
            assert_eq!(nft(&["list ruleset"]), expected, "{change}");
        }
    });
}
