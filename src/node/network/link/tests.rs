//! Tests against the real kernel, each in its own network namespace. `ip` checks the results.

use std::os::fd::AsFd as _;

use stead_sys::command::command;

use super::*;
use crate::netns;

const MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];

fn in_new_namespace(test: fn(RouteSocket)) {
    if stead_testkit::require_root() {
        netns::in_new_namespace(move || RouteSocket::open().map(test)).unwrap();
    }
}

fn ip(arguments: &str) -> String {
    let output = command("ip").args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn links_addresses_and_routes_are_created_as_requested() {
    in_new_namespace(|mut links| {
        links.add_bridge("br", MAC).unwrap();
        let bridge = links.find("br").unwrap().unwrap();
        assert_eq!((&bridge.kind, bridge.is_running), (&Some(InfoKind::Bridge), false));
        assert!(ip("link show br").contains("02:00:00:00:00:01"));

        let namespace = std::fs::File::open("/proc/thread-self/ns/net").unwrap();
        let veth = Veth {
            name: "port",
            bridge: bridge.index,
            mtu: 1400,
            peer: "peer",
            mac: [2, 0, 0, 0, 0, 2],
            namespace: namespace.as_fd(),
        };
        links.add_veth(&veth).unwrap();
        links.enable_hairpin("port").unwrap();
        let port = links.find("port").unwrap().unwrap();
        assert_eq!((port.master, port.mtu), (Some(bridge.index), 1400));
        assert!(ip("-details link show port").contains("hairpin on"));

        let peer = links.index("peer").unwrap();
        links.up(peer).unwrap();
        assert_eq!(links.default_mtu().unwrap(), None);
        for (address, prefix, gateway) in [("10.9.0.2", 24, "10.9.0.1"), ("fd09::2", 64, "fd09::1")]
        {
            let address = address.parse().unwrap();
            links.add_address(peer, address, prefix).unwrap();
            links.add_default_route(gateway.parse().unwrap()).unwrap();
            let expected = LinkAddress { index: peer, address, prefix };
            assert!(links.addresses().unwrap().contains(&expected));
        }
        let shown = ip("address show peer");
        for part in
            ["02:00:00:00:00:02", "10.9.0.2/24 brd 10.9.0.255", "fd09::2/64 scope global nodad"]
        {
            assert!(shown.contains(part), "{part}: {shown}");
        }
        assert!(ip("-4 route").contains("default via 10.9.0.1 dev peer"));
        assert!(ip("-6 route").contains("default via fd09::1 dev peer"));
        assert_eq!(links.default_mtu().unwrap(), Some(1400));
    });
}

#[test]
fn kernel_errors_keep_their_errno_and_the_socket_stays_usable() {
    in_new_namespace(|mut links| {
        links.add_bridge("br", MAC).unwrap();
        assert_eq!(links.add_bridge("br", MAC).unwrap_err().raw_os_error(), Some(libc::EEXIST));
        assert_eq!(links.enable_hairpin("none").unwrap_err().raw_os_error(), Some(libc::ENODEV));
        for _ in 0..2 {
            links.delete("br").unwrap();
            assert_eq!(links.find("br").unwrap(), None);
        }
        assert_eq!(links.index("lo").unwrap(), LOOPBACK);
    });
}

#[test]
fn dump_that_spans_several_datagrams_is_complete() {
    in_new_namespace(|mut links| {
        // A bridge takes about 1.8 KiB in a dump, and a datagram holds at most 32 KiB.
        for number in 0..60 {
            links.add_bridge(&format!("br{number}"), MAC).unwrap();
        }
        let is_bridge = |link: &Link| link.kind == Some(InfoKind::Bridge);
        assert_eq!(links.all().unwrap().into_iter().filter(is_bridge).count(), 60);
    });
}
