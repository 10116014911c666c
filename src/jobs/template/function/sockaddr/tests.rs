//! Tests of go-sockaddr templates on a cloud server with a private network and a VPN.

use proptest::prelude::*;

use super::ranges::Block;
use super::*;

fn on(interface: &str, cidr: &str) -> InterfaceAddress {
    let Block { address, prefix } = Block::parse(cidr).unwrap();
    let flags = match interface {
        "lo" => vec!["up", "loopback"],
        "tailscale0" => vec!["up", "pointToPoint", "multicast"],
        "docker0" => vec!["broadcast", "multicast", "bridge"],
        _ => vec!["up", "broadcast", "multicast"],
    };
    let is_default = interface == "eth0";
    InterfaceAddress { interface: interface.to_owned(), address, prefix, flags, is_default }
}

fn evaluate(text: &str) -> Result<String, String> {
    let host = [
        on("lo", "127.0.0.1/8"),
        on("eth0", "5.9.0.7/32"),
        on("enp7s0", "10.0.1.5/24"),
        on("docker0", "172.17.0.1/16"),
        on("tailscale0", "100.64.0.9/32"),
        on("lo", "::1/128"),
        on("eth0", "2a01:4f8::1/64"),
        on("eth0", "fe80::1/64"),
    ];
    crate::find_addresses("test", text, &host).map_err(|error| error.message)
}

/// Returns the addresses that remain of the full list after `pipeline`.
fn after(pipeline: &str) -> String {
    evaluate(&format!(r#"{{{{ GetAllInterfaces | {pipeline} | join "address" " " }}}}"#)).unwrap()
}

#[test]
fn source_functions_select_by_class_and_name() {
    for (call, expected) in [
        ("GetPrivateIP", "10.0.1.5"),
        ("GetPublicIP", "5.9.0.7"),
        ("GetPrivateIPs", "172.17.0.1 10.0.1.5 100.64.0.9"),
        ("GetPublicIPs", "5.9.0.7 2a01:4f8::1"),
        (r#"GetInterfaceIP "tailscale0""#, "100.64.0.9"),
        (r#"GetInterfaceIP "^en.*""#, "10.0.1.5"),
        (r#"GetInterfaceIP "wg0""#, ""),
        (r#"GetInterfaceIPs "lo""#, "127.0.0.1 ::1"),
        (r#"GetInterfaceIPs "eth0""#, "5.9.0.7 2a01:4f8::1"),
        (r#"GetDefaultInterfaces | attr "name""#, "eth0"),
        (r#"GetPrivateInterfaces | join "name" ",""#, "enp7s0,tailscale0"),
        (r#". | unique "name" | join "name" ",""#, "lo,eth0,enp7s0,docker0,tailscale0"),
    ] {
        assert_eq!(evaluate(&format!("{{{{ {call} }}}}")).unwrap(), expected, "{call}");
    }
}

#[test]
fn lists_are_filtered_sorted_and_cut() {
    for (pipeline, expected) in [
        (r#"include "network" "10.0.0.0/16|100.64.0.0/10""#, "10.0.1.5 100.64.0.9"),
        (r#"include "network" "10.0.1.0/25""#, ""),
        (r#"include "RFC" "1918""#, "10.0.1.5 172.17.0.1"),
        (r#"exclude "rfc" "6890|1918""#, "5.9.0.7 2a01:4f8::1"),
        (r#"include "type" "IPv6|unix""#, "::1 2a01:4f8::1 fe80::1"),
        (r#"exclude "type" "IP""#, ""),
        (r#"include "size" "24""#, "10.0.1.5"),
        (r#"include "address" "/24$""#, "10.0.1.5"),
        (r#"include "address" "[.]5$""#, "10.0.1.5"),
        (r#"include "flags" "up|point-to-point""#, "100.64.0.9"),
        (r#"include "flag" "down""#, "172.17.0.1"),
        (r#"include "flags" "link-local unicast""#, "fe80::1"),
        (r#"exclude "flags" "forwardable""#, "127.0.0.1 ::1 fe80::1"),
        (r#"sort "size" | limit 3"#, "127.0.0.1 172.17.0.1 10.0.1.5"),
        (r#"sort "default,-type,address" | limit 3"#, "2a01:4f8::1 fe80::1 5.9.0.7"),
        (r#"sort "-private" | limit 2"#, "5.9.0.7 2a01:4f8::1"),
        ("offset -2", "172.17.0.1 100.64.0.9"),
        (r#"offset "-1""#, "100.64.0.9"),
        ("offset 99", ""),
    ] {
        assert_eq!(after(pipeline), expected, "{pipeline}");
    }
}

#[test]
fn attributes_and_arithmetic() {
    let of_lan = |tail: &str| {
        evaluate(&format!(r#"{{{{ GetAllInterfaces | include "name" "enp7s0" | {tail} }}}}"#))
    };
    for (name, expected) in [
        ("string", "10.0.1.5/24"),
        ("netmask", "255.255.255.0"),
        ("network", "10.0.1.0"),
        ("broadcast", "10.0.1.255"),
        ("first_usable", "10.0.1.1"),
        ("last_usable", "10.0.1.254"),
        ("mask_bits", "24"),
        ("size", "256"),
        ("hex", "0a000105"),
        ("binary", "00001010000000000000000100000101"),
        ("octets", "10 0 1 5"),
        ("uint32", "167772421"),
        ("flags", "up|broadcast|multicast"),
    ] {
        assert_eq!(of_lan(&format!("attr {name:?}")).unwrap(), expected, "{name}");
    }
    for (math, expected) in [
        (r#""address" "+256""#, "10.0.2.5/24"),
        (r#""address" "-6""#, "10.0.0.255/24"),
        (r#""network" "+2""#, "10.0.1.2/24"),
        (r#""network" "-1""#, "10.0.1.255/24"),
        (r#""mask" "16""#, "10.0.0.0/16"),
        (r#""mask" "30""#, "10.0.1.4/24"),
    ] {
        assert_eq!(of_lan(&format!(r#"math {math} | attr "string""#)).unwrap(), expected, "{math}");
    }
    let each = r#"{{ range GetPrivateInterfaces }}{{ .Name }}={{ attr "address" . }} {{ end }}"#;
    assert_eq!(evaluate(each).unwrap(), "enp7s0=10.0.1.5 tailscale0=100.64.0.9");
}

#[test]
fn invalid_arguments_are_named() {
    let long = format!(r#"include "name" "{}""#, "a".repeat(2000));
    for (pipeline, expected) in [
        (r#"include "colour" "red""#, "unknown selector"),
        (r#"include "network" "10.0.0.0/33""#, "CIDR"),
        (r#"include "rfc" "1""#, "such as 1918"),
        (r#"include "flags" "fast""#, "unknown flag"),
        (r#"sort "speed""#, "unknown sort order"),
        (r#"math "address" "1""#, "signed number"),
        (r#"attr "uint128""#, "unknown address attribute"),
        (long.as_str(), "longer than 1024"),
    ] {
        let error = evaluate(&format!("{{{{ GetAllInterfaces | {pipeline} }}}}")).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

proptest! {
    #[test]
    fn network_arithmetic_stays_in_the_network(
        address: std::net::IpAddr, prefix in 0_u8..=128, step: i64,
    ) {
        let prefix = prefix.min(ranges::width(address));
        let one = on("eth0", &format!("{address}/{prefix}"));
        let moved = address::math("network", &format!("{step:+}"), one.clone()).unwrap();
        prop_assert!(address::block(&one).contains(address::block(&moved)));
        for name in ["first_usable", "last_usable"] {
            let usable = Block::parse(&address::attribute(&one, name).unwrap()).unwrap();
            prop_assert!(address::block(&one).contains(usable));
        }
    }
}
