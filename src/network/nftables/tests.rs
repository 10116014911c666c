//! Tests against the real kernel, each in its own network namespace.

use std::net::{TcpListener, TcpStream};

use stead_sys::command::command;

use super::*;
use crate::ipam::Subnet4;
use crate::link::Links;
use crate::plan::{Leases, Settings, plan};
use crate::rules::{Reach, TableInput};
use crate::types::{Mode, NetworkPlan, NetworkRequest, PortRequest, Protocols};
use crate::{dns, netns};

/// Builds a plan with `ports` published ports.
fn crowded(ports: u16) -> NetworkPlan {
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
    let asked = |ports| NetworkRequest {
        alloc_id: "crowded".to_owned(),
        mode: Mode::Bridge,
        hostname: None,
        dns: None,
        ports,
    };
    let mut whole = plan(&asked(Vec::new()), &Leases::new(&settings), &settings).unwrap();
    for number in 1..=ports {
        let one = plan(&asked(vec![port(number)]), &Leases::new(&settings), &settings).unwrap();
        whole.ports.extend(one.ports);
    }
    whole
}

fn apart(test: fn(Nat)) {
    if nix::unistd::geteuid().is_root() {
        netns::apart(move || Nat::open("stead".to_owned()).map(test)).unwrap();
    } else {
        eprintln!("skipped: {} needs root", std::thread::current().name().unwrap_or_default());
    }
}

fn table(reach: Reach) -> Table {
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
fn a_table_of_twenty_thousand_elements_is_replaced_at_once_and_a_bad_change_changes_nothing() {
    apart(|mut nat| {
        let table = table(Reach::Forwarded);
        let (many, few) = (crowded(5000), crowded(2));
        for _ in 0..2 {
            nat.replace(&table, &rules::elements(&many)).unwrap();
        }
        assert_eq!(nat.count(rules::ProbeTarget::of(rules::Family::V4).seen).unwrap(), 0);

        let elements = rules::elements(&few);
        nat.replace(&table, &elements).unwrap();
        nat.remove(&elements[..1]).unwrap();
        // The first element is already gone, so the transaction fails and the others remain.
        assert!(nat.remove(&elements).is_err());
        nat.remove(&elements[1..]).unwrap();
        nat.add(&elements).unwrap();
        nat.delete("stead").unwrap();
        nat.delete("stead").unwrap();
        assert!(nat.add(&elements).is_err());
    });
}

#[test]
fn no_connection_is_refused_while_the_table_is_replaced() {
    apart(|mut nat| {
        Links::open().unwrap().up(1).unwrap();
        let server = TcpListener::bind("127.0.0.2:81").unwrap();
        let elements = dns::redirect(([127, 0, 0, 1].into(), 80), ([127, 0, 0, 2].into(), 81));
        let mut replace = || nat.replace(&table(Reach::Forwarded), &elements).unwrap();
        replace();
        std::thread::scope(|scope| {
            let replacing = scope.spawn(|| (0..2000).for_each(|_| replace()));
            while !replacing.is_finished() {
                let visitor = TcpStream::connect("127.0.0.1:80").unwrap();
                drop((server.accept().unwrap(), visitor));
            }
        });
    });
}

#[test]
fn a_table_is_changed_in_place_to_what_a_new_one_would_be() {
    apart(|mut nat| {
        let handle =
            || nft(&["-a", "list ruleset"]).into_iter().find(|line| line.starts_with("table"));
        let mut moved = rules::elements(&crowded(3));
        moved[0].target_port += 1;
        moved.extend(dns::redirect(([10, 0, 0, 1].into(), 53), ([10, 0, 0, 2].into(), 53)));
        let steps = [
            (Reach::Proxied, moved),
            (Reach::Forwarded, rules::elements(&crowded(2000))),
            (Reach::ForwardedV4, rules::elements(&crowded(1))),
        ];
        nat.replace(&table(Reach::Forwarded), &rules::elements(&crowded(2))).unwrap();
        for (reach, elements) in steps {
            let before = handle();
            nat.replace(&table(reach), &elements).unwrap();
            assert_eq!(handle(), before, "{reach:?}");
            let amended = nft(&["list ruleset"]);
            nat.delete("stead").unwrap();
            nat.replace(&table(reach), &elements).unwrap();
            assert_eq!(amended, nft(&["list ruleset"]), "{reach:?}");
        }
    });
}

#[test]
fn what_others_did_to_the_table_is_undone() {
    apart(|mut nat| {
        let elements = rules::elements(&crowded(2));
        nat.replace(&table(Reach::Forwarded), &elements).unwrap();
        let wanted = nft(&["list ruleset"]);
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
            assert_ne!(nft(&["list ruleset"]), wanted, "{change}");
            nat.replace(&table(Reach::Forwarded), &elements).unwrap();
            assert_eq!(nft(&["list ruleset"]), wanted, "{change}");
        }
    });
}
