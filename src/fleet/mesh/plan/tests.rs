//! Tests of the control plane's decisions.

use std::collections::BTreeMap;

use proptest::prelude::*;
use stead_network::host_links::{HostLink, HostLinkAddress, LinkKind};

use super::*;
use crate::DEFAULT_PORT;
use crate::PrivateKey;

fn all<T: std::str::FromStr<Err: std::fmt::Debug>>(list: &str) -> Vec<T> {
    list.split_whitespace().map(|text| text.parse().unwrap()).collect()
}

fn announcement(key: PublicKey, addresses: &str, subnets: &str) -> Announcement {
    let addresses: Vec<IpAddr> = all(addresses);
    let offer = Offer {
        public_key: key,
        key_created_at: 0,
        generation: 0,
        endpoints: endpoints(&addresses, None, &[], DEFAULT_PORT),
        addresses,
        subnets: all(subnets),
    };
    Announcement { is_on_by_default: true, offer: Ok(offer) }
}

/// Returns the node `number`, which announced at that index.
fn node(number: u8, addresses: &str, subnets: &str) -> Entry {
    let announcement = announcement(PublicKey([number; 32]), addresses, subnets);
    let (name, record) = (format!("n{number}"), Record::new(None, announcement, 0, number.into()));
    Entry { id: name.as_str().into(), name, is_down: false, bridge: None, record: Some(record) }
}

fn directory(nodes: Vec<Entry>) -> Directory {
    Directory { is_on_by_default: true, nodes, ..Directory::default() }
}

/// Returns the name, addresses and subnets of each member.
fn owned(directory: &Directory) -> Vec<String> {
    let text = |it: &Member| format!("{} {:?} {:?}", it.name, it.addresses, it.subnets);
    directory.roster().members.iter().map(text).collect()
}

fn link(kind: LinkKind, address: &str) -> HostLink {
    let net: IpNet = address.parse().unwrap();
    let address = HostLinkAddress { ip: net.addr(), prefix: net.prefix_len(), is_temporary: false };
    HostLink { name: net.to_string(), kind, addresses: vec![address] }
}

#[test]
fn the_default_is_on_only_if_no_agent_was_upgraded() {
    let mut cluster = directory(vec![node(1, "10.0.0.1", ""), node(2, "10.0.0.2", "")]);
    assert_eq!(cluster.is_enabled(), Some(true));
    assert_eq!(Directory { is_on_by_default: false, ..cluster.clone() }.is_enabled(), Some(false));
    cluster.nodes[1].record.as_mut().unwrap().announcement.is_on_by_default = false;
    assert_eq!(cluster.catalog(&"n1".into()), Catalog::default());
    cluster.nodes[1].record = None;
    let undecided = cluster.catalog(&"n1".into());
    assert!(undecided.needs_announcement && undecided.members.is_empty());
    cluster.settings.enabled = Some(true);
    assert_eq!(cluster.catalog(&"n1".into()).members.len(), 1);
    assert_eq!(cluster.catalog(&"purged".into()), Catalog::default());
    cluster.nodes.pop();
    assert_eq!(cluster.catalog(&"n1".into()), Catalog::default());
}

#[test]
fn an_address_belongs_to_its_first_owner_while_that_is_up() {
    let mut cluster = directory(vec![node(1, "10.0.0.1", ""), node(2, "10.0.0.2", "")]);
    let claim = announcement(PublicKey([1; 32]), "10.0.0.1 10.0.0.2", "");
    cluster.nodes[0].record = Some(Record::new(cluster.nodes[0].record.as_ref(), claim, 0, 9));
    assert_eq!(owned(&cluster), ["n1 [10.0.0.1] []", "n2 [10.0.0.2] []"]);
    let problems = cluster.catalog(&"n1".into()).problems;
    assert_eq!(problems[0].message, "its address 10.0.0.2 belongs to node n2");
    cluster.nodes[1].is_down = true;
    assert_eq!(owned(&cluster), ["n1 [10.0.0.1, 10.0.0.2] []"]);
}

#[test]
fn only_private_subnets_of_one_node_are_routed() {
    let with = |subnets: &str, is_down| {
        let second = Entry { is_down, ..node(2, "10.0.0.2", subnets) };
        owned(&directory(vec![node(1, "10.0.0.1", "172.26.64.0/20"), second]))
    };
    let (kept, none) = ("n1 [10.0.0.1] [172.26.64.0/20]", "n2 [10.0.0.2] []");
    assert_eq!(with("172.26.96.0/20", false), [kept, "n2 [10.0.0.2] [172.26.96.0/20]"]);
    assert_eq!(with("172.26.0.0/16", false), ["n1 [10.0.0.1] []", none]);
    assert_eq!(with("172.26.64.0/20", true), [kept, none]);
    for subnet in ["0.0.0.0/0", "198.51.100.0/24", "10.0.0.0/24", "fc00::/7"] {
        assert_eq!(with(subnet, false), [kept, none], "{subnet}");
    }
    let bridge = "172.26.64.0/20".parse().ok();
    let outside = Entry { record: None, bridge, ..node(2, "10.0.0.2", "") };
    let cluster = directory(vec![node(1, "10.0.0.1", "172.26.64.0/20"), outside]);
    assert_eq!(owned(&cluster), ["n1 [10.0.0.1] []"]);
}

#[test]
fn invalid_announcements_and_keys_of_others_are_refused() {
    let cluster = directory(vec![node(1, "10.0.0.1", ""), node(2, "10.0.0.2", "")]);
    let refusal = |key: u8, addresses: &str| {
        cluster.refusal(&"n2".into(), &announcement(PublicKey([key; 32]), addresses, ""))
    };
    assert_eq!(refusal(2, "10.0.0.2"), None);
    assert_eq!(refusal(1, "10.0.0.2").unwrap(), "the key belongs to node n1");
    for addresses in ["", "127.0.0.1", "0.0.0.0", "fe80::1", "::ffff:10.0.0.1"] {
        assert!(refusal(2, addresses).is_some(), "{addresses}");
    }
    assert!(refusal(2, &"10.0.0.2 ".repeat(17)).is_some());
}

#[test]
fn a_node_announces_either_its_vpn_addresses_or_the_others() {
    let links = [
        link(LinkKind::Other, "10.0.0.2/32"),
        link(LinkKind::Other, "203.0.113.2/32"),
        link(LinkKind::Tunnel, "100.64.0.2/32"),
        link(LinkKind::Bridge, "172.17.0.1/16"),
    ];
    let selected = |advertised: &str| host_addresses(&all(advertised), &links);
    let others = "127.0.0.1 10.0.0.2 203.0.113.2 100.64.0.2 172.17.0.1";
    assert_eq!(selected(&format!("10.0.0.2 {others}")), all::<IpAddr>("10.0.0.2 203.0.113.2"));
    assert_eq!(selected(&format!("100.64.0.2 {others}")), all::<IpAddr>("100.64.0.2"));
    assert!(selected(others).is_empty());
    let dialed = |rpc: &str| endpoints(&all("10.0.0.2"), rpc.parse().ok(), &links, 1);
    assert_eq!(dialed("198.51.100.7"), all::<SocketAddr>("10.0.0.2:1 198.51.100.7:1"));
    assert_eq!(dialed("100.64.0.2"), all::<SocketAddr>("10.0.0.2:1"));
}

#[test]
fn an_address_of_tailscale_is_never_announced() {
    let name = "tailscale0".to_owned();
    let tailscale = HostLink { name, ..link(LinkKind::Tunnel, "100.64.0.2/32") };
    let links = [link(LinkKind::Tunnel, "10.8.0.2/24"), tailscale];
    assert_eq!(host_addresses(&all("10.8.0.2 100.64.0.2"), &links), all::<IpAddr>("10.8.0.2"));
    assert!(host_addresses(&all("100.64.0.2"), &links).is_empty());
}

#[test]
fn the_nearest_endpoint_is_tried_first() {
    let cluster = directory(vec![node(1, "10.0.0.1", ""), node(2, "10.0.1.2 203.0.113.2", "")]);
    let (id, key, settings) = ("n1".into(), PrivateKey([1; 32]), Settings::default());
    let first = |own: &str, servers: &str, learned: Option<&str>| {
        let (links, servers) = ([link(LinkKind::Other, own)], all(servers));
        let learned: BTreeMap<_, _> =
            learned.map(|it| ("n2".into(), it.parse().unwrap())).into_iter().collect();
        let host = Host {
            id: &id,
            settings: &settings,
            links: &links,
            servers: &servers,
            learned: &learned,
        };
        tunnel_config(host, &key, &cluster.catalog(&id)).unwrap().peers[0].endpoints[0].to_string()
    };
    assert_eq!(first("10.0.0.1/32", "", None), "10.0.1.2:4649");
    assert_eq!(first("192.168.1.5/24", "", None), "203.0.113.2:4649");
    assert_eq!(first("10.0.1.5/24", "203.0.113.2", None), "203.0.113.2:4649");
    assert_eq!(first("10.0.0.1/32", "", Some("198.51.100.7:999")), "198.51.100.7:999");
}

#[test]
fn a_key_is_used_once_it_is_recorded_and_replaced_when_it_is_due() {
    let key = |byte: u8| Key { secret: PrivateKey([byte; 32]), created_at: 1000, generation: 0 };
    let feed = |byte: u8| Catalog {
        recorded: Some(announcement(key(byte).secret.public_key(), "10.0.0.1", "")),
        members: directory(vec![node(2, "10.0.0.2", "")]).roster().members,
        ..Catalog::default()
    };
    let mut keys = Keys::default();
    assert!(keys.is_due(&Catalog::default(), 100, 1000));
    keys.begin(key(1));
    assert!(!keys.confirm(&Catalog::default()) && keys.confirm(&feed(1)));
    assert!(!keys.is_due(&feed(1), 100, 1099) && keys.is_due(&feed(1), 100, 1100));
    let mut degraded = feed(1);
    degraded.members[0].is_down = true;
    assert!(!keys.is_due(&degraded, 100, 1100));
    assert!(keys.is_due(&Catalog { generation: 1, ..degraded }, 100, 1000));
    keys.begin(key(2));
    assert!(!keys.is_due(&feed(1), 100, 1100) && !keys.confirm(&feed(1)));
    assert_eq!((keys.current(), keys.newest()), (Some(&key(1)), Some(&key(2))));
    assert!(keys.confirm(&feed(2)) && keys.current() == Some(&key(2)));
}

proptest! {
    #[test]
    fn no_destination_belongs_to_two_members(
        nodes in prop::collection::vec((0_u8..4, 1_u8..4, 0_u8..8, 21_u8..25, any::<bool>()), 0..8),
    ) {
        let entry = |(number, (net, host, subnet, prefix, is_down)): (u8, (u8, u8, u8, u8, bool))| {
            let (address, subnet) = (format!("10.0.{net}.{host}"), format!("10.0.{}.0/{prefix}", subnet * 3));
            Entry { is_down, ..node(number, &address, &subnet) }
        };
        let members = directory((1..).zip(nodes).map(entry).collect()).roster().members;
        let of = |it: &Member| {
            it.addresses.iter().copied().map(IpNet::from).chain(it.subnets.clone()).collect::<Vec<_>>()
        };
        let destinations: Vec<IpNet> = members.iter().flat_map(of).collect();
        for (position, one) in destinations.iter().enumerate() {
            for other in &destinations[..position] {
                prop_assert!(!one.contains(other) && !other.contains(one), "{} and {}", one, other);
            }
        }
    }
}
