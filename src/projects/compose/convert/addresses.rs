//! Converts `ipam`, fixed addresses, and the drivers `macvlan` and `ipvlan`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use stead_model::endpoint::{Endpoint, IpNet, Lan, LanMode, Membership, Subnet, overlap};
use stead_model::fixed_address::FixedAddresses;

use super::Context;
use crate::project::{Key, Project, Service};

/// Maximum number of subnets of a network, and of `aux_addresses` of a subnet.
const MAX_ENTRIES: usize = 32;

fn parse<T: FromStr>(cx: &mut Context<'_>, key: Key<'_>, example: &str) -> Option<T> {
    let parsed = key.string()?.parse().ok();
    if parsed.is_none() {
        cx.error(&key.location(), "invalid address", &format!("write it like `{example}`"));
    }
    parsed
}

fn subnet(cx: &mut Context<'_>, key: Key<'_>) -> Option<Subnet> {
    let mut subnet = Subnet::new(parse(cx, key.get("subnet"), "10.5.0.0/24")?);
    subnet.gateway = parse(cx, key.get("gateway"), "10.5.0.1").unwrap_or(subnet.gateway);
    let range = parse::<IpNet>(cx, key.get("ip_range"), "10.5.0.128/25");
    subnet.range = range.map_or(subnet.range, |range| range.trunc());
    for (_, address) in key.get("aux_addresses").entries() {
        subnet.reserved.extend(parse::<IpAddr>(cx, address, "10.5.0.2"));
    }
    Some(subnet)
}

fn is_lan(project: &Project, network: &str) -> bool {
    matches!(
        project.network_key(network).get("driver").string().as_deref(),
        Some("macvlan" | "ipvlan")
    ) || external(project, network).is_some_and(|it| it.lan.is_some())
}

fn lan(cx: &mut Context<'_>, key: Key<'_>) -> Option<Lan> {
    let (driver, options) = (key.get("driver").string()?, key.get("driver_opts"));
    let written = options.entry(&format!("{driver}_mode"));
    let mode = match (driver.as_str(), written.string().as_deref()) {
        ("macvlan", None | Some("bridge")) => LanMode::Macvlan,
        ("ipvlan", None | Some("l2")) => LanMode::IpvlanL2,
        ("ipvlan", Some("l3")) => LanMode::IpvlanL3,
        _ => {
            let hint = "use `bridge` for macvlan, and `l2` or `l3` for ipvlan";
            cx.error(&written.location(), "this mode is not supported", hint);
            return None;
        }
    };
    let parent = options.entry("parent").string().filter(|name| name.len() <= 15);
    if parent.is_none()
        || key.get("ipam.config").items().all(|it| it.get("subnet").string().is_none())
    {
        let message = format!("the driver `{driver}` needs a link of the host and its subnet");
        let hint = "set `driver_opts.parent`, such as `eth0`, and `subnet` in `ipam.config`";
        cx.error(&key.get("driver").location(), message, hint);
    }
    Some(Lan { parent: parent?, mode })
}

/// Returns the extension in which `deploy` passes the definition of an external network. No file
/// can have such a key.
pub(crate) fn external_key(network: &str) -> String {
    format!("external network {network}")
}

fn external(project: &Project, network: &str) -> Option<Membership> {
    let value = project.extensions.get(&external_key(network))?.value.clone();
    stead_sys::json::from_value(value).ok().filter(|it: &Membership| !it.subnets.is_empty())
}

/// Returns the part of a membership that all services of the network have.
fn definition(cx: &mut Context<'_>, network: &str) -> Membership {
    let project = cx.project;
    if let Some(defined) = external(project, network) {
        return defined;
    }
    let key = project.network_key(network);
    let subnets = key.get("ipam.config").items().filter_map(|item| subnet(cx, item)).collect();
    let lan = if is_lan(project, network) { lan(cx, key) } else { None };
    let mut defined = Membership { subnets, lan, ..Membership::default() };
    let mut sizes =
        defined.subnets.iter().map(|it| it.reserved.len()).chain([defined.subnets.len()]);
    if sizes.any(|size| size > MAX_ENTRIES) {
        let message = format!("a list in `ipam` can have at most {MAX_ENTRIES} entries");
        cx.error(&key.get("ipam").location(), message, "exclude addresses with `ip_range`");
        defined.subnets.clear();
    }
    defined
}

/// Returns the `mac_address` of a service in a network. The service's own is for its first one.
fn mac_key<'a>(service: &'a Service, network: &str) -> Key<'a> {
    let priority =
        |key: &&String| service.network_key(key).get("priority").int::<i64>().unwrap_or(0);
    let is_first =
        service.networks.keys().rev().max_by_key(priority).is_none_or(|it| it == network);
    let own = service.network_key(network).get("mac_address");
    if own.is_set() || !is_first { own } else { service.key("mac_address") }
}

fn mac(cx: &mut Context<'_>, key: Key<'_>) -> Option<[u8; 6]> {
    let mut fixed = FixedAddresses::default();
    if fixed.add("mac_address", &key.string()?).is_err() {
        cx.error(&key.location(), "invalid MAC address", "write it like `02:42:ac:11:00:02`");
    }
    fixed.mac
}

/// Returns the MAC address of the service's interface on the bridge.
pub(super) fn bridge_mac(cx: &mut Context<'_>, service: &Service) -> Option<String> {
    let project = cx.project;
    let bridged = service.networks.keys().filter(|key| !is_lan(project, key)).map(String::as_str);
    let bridged = bridged.chain(service.networks.is_empty().then_some(""));
    let mut keys = bridged.map(|key| mac_key(service, key)).filter(|key| key.string().is_some());
    let first = keys.next()?;
    for other in keys {
        let hint = "remove this one: a container has one interface for all its bridge networks";
        cx.warn(&other.location(), "only the first `mac_address` applies", hint);
    }
    mac(cx, first).and_then(|_| first.string())
}

/// Whether the service's default route leads through `network`, if that is a LAN.
fn is_default_route(project: &Project, service: &Service, network: &str) -> bool {
    let is_open = |key: &&String| project.networks.get(*key).is_some_and(|it| !it.internal);
    let rank = |key: &&String| {
        let priority = service.network_key(key).get("gw_priority").int::<i64>().unwrap_or(0);
        (priority, !is_lan(project, key))
    };
    service.networks.keys().rev().filter(is_open).max_by_key(rank).is_some_and(|it| it == network)
}

/// Returns the addresses of a service with `count` replicas.
pub(super) fn endpoint(cx: &mut Context<'_>, service: &Service, count: u32) -> Endpoint {
    let (project, mut endpoint) = (cx.project, Endpoint::default());
    let mut is_single = bridge_mac(cx, service).is_some();
    for (key, network) in
        service.networks.keys().filter_map(|it| project.networks.get_key_value(it))
    {
        let (mut own, written) = (definition(cx, key), service.network_key(key));
        let v4 = parse::<Ipv4Addr>(cx, written.get("ipv4_address"), "10.5.0.2");
        let v6 = parse::<Ipv6Addr>(cx, written.get("ipv6_address"), "fd00:5::2");
        own.addresses.extend(v4.map(IpAddr::V4).into_iter().chain(v6.map(IpAddr::V6)));
        if own == Membership::default() {
            continue;
        }
        if own.lan.is_some() || network.external {
            own.mac = mac(cx, mac_key(service, key));
            own.is_default_route = is_default_route(project, service, key);
        }
        if own.mac.is_some() && own.lan.as_ref().is_some_and(|it| it.mode != LanMode::Macvlan) {
            let message = "ipvlan uses the MAC address of the host";
            cx.error(&written.location(), message, "remove `mac_address`, or use macvlan");
        }
        if let Some(reason) =
            own.check().err().filter(|_| !network.external || !own.subnets.is_empty())
        {
            cx.error(
                &written.location(),
                reason,
                &format!("check `ipam.config` of network `{key}`"),
            );
        }
        is_single |= own.mac.is_some() || !own.addresses.is_empty();
        endpoint.networks.insert(network.name.clone(), own);
    }
    if is_single && count > 1 {
        let message = "replicas cannot share a fixed address";
        cx.error(&service.location, message, "remove the address, or run one replica");
    }
    endpoint
}

/// Reports conflicts within the project, and settings without an effect.
pub(super) fn report(cx: &mut Context<'_>) {
    let (project, mut seen) = (cx.project, Vec::<(IpNet, &str)>::new());
    for name in project.networks.keys() {
        let (key, defined) = (project.network_key(name), definition(cx, name));
        for Subnet { cidr, .. } in &defined.subnets {
            if let Some((subnet, other)) = seen.iter().find(|(it, _)| overlap(*it, *cidr)) {
                let message = format!("subnet {cidr} overlaps with {subnet} of network `{other}`");
                cx.error(&key.get("ipam").location(), message, "choose another subnet");
            }
            seen.push((*cidr, name));
        }
        if key.get("enable_ipv6").flag() && defined.subnets.iter().all(|it| it.gateway.is_ipv4()) {
            let message = "without an IPv6 subnet, the services' names have only IPv4 addresses";
            cx.warn(&key.get("enable_ipv6").location(), message, "add one to `ipam.config`");
        }
        if key.get("ipam.driver").string().is_some_and(|driver| driver != "default") {
            cx.warn(
                &key.get("ipam.driver").location(),
                "the `ipam` driver is ignored",
                "remove it, and set the addresses in `ipam.config`",
            );
        }
        if !is_lan(project, name) && key.get("driver_opts").entries().next().is_some() {
            let hint = "remove it, and check that the services work without these options";
            cx.warn(&key.get("driver_opts").location(), "`driver_opts` is ignored", hint);
        }
    }
    let mut owners = BTreeMap::new();
    for service in &project.services {
        for address in endpoint(cx, service, 1).fixed() {
            if let Some(other) = owners.insert(address, &service.name) {
                let message = format!("{address} is also the address of `{other}`");
                cx.error(service.location_of("networks"), message, "choose another address");
            }
        }
    }
}
