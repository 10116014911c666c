//! Parses the names of the services that a transparent proxy reaches.
//!
//! | Name | Service |
//! |---|---|
//! | `<service>.virtual[.<dc>.dc].consul` | the one that an upstream of this name would reach |
//! | `<service>.virtual.<namespace>[.ns][.<dc>.dc].consul` | the one in that namespace |
//!
//! Pure: no I/O, clock or randomness.

use std::net::Ipv4Addr;

use hickory_proto::rr::Name;
use stead_model::connect::virtual_address;

/// Returns the service that a name in Consul's domain stands for, and its virtual address.
pub(super) fn parse(name: &Name) -> Option<(String, Ipv4Addr)> {
    let text = |label: &[u8]| String::from_utf8_lossy(label).to_ascii_lowercase();
    let labels: Vec<String> = name.iter().map(text).collect();
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    let ([service, "virtual", rest @ .., _, "dc", _] | [service, "virtual", rest @ .., _]) =
        &labels[..]
    else {
        return None;
    };
    let namespace = match rest {
        // A service or a node that is named `virtual`.
        ["service" | "node" | "addr"] => return None,
        [] => None,
        [namespace] | [namespace, "ns"] => Some(*namespace),
        _ => return None,
    };
    Some(((*service).to_owned(), virtual_address::of(namespace, service)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_have_a_namespace_and_a_datacenter() {
        let address = |name: &str| parse(&Name::from_ascii(name).unwrap()).map(|found| found.1);
        for name in ["db.virtual.consul.", "DB.Virtual.dc1.dc.consul."] {
            assert_eq!(address(name), Some(virtual_address::of(None, "db")), "{name}");
        }
        for name in ["db.virtual.apps.consul.", "db.virtual.apps.ns.dc1.dc.consul."] {
            assert_eq!(address(name), Some(virtual_address::of(Some("apps"), "db")), "{name}");
        }
        for name in ["virtual.consul.", "v1.virtual.service.consul.", "db.virtual.a.b.consul."] {
            assert_eq!(address(name), None, "{name}");
        }
    }
}
