//! Defines the external networks in stead, and selects the subnets that Docker must release.

use std::net::IpAddr;

use stead_compose::deploy::networks::{Network as Definition, list};
use stead_model::endpoint::{Lan, LanMode, Subnet, overlap};

use super::container::Container;
use super::files::Source;
use super::inspect::{Network, Pool};
use super::survey::{Inventory, Level, Plan};
use super::{Context, Result};

pub(super) fn select(
    docker: &Inventory,
    sources: &[Source],
    others: &[&Container],
    plan: &mut Plan,
) {
    let projects = || sources.iter().map(|it| &it.loaded.project);
    for declared in projects().flat_map(|it| it.networks.values()) {
        let (name, network) = (&declared.name, docker.network(&declared.name));
        if matches!(name.as_str(), "bridge" | "host" | "none") {
            continue;
        }
        let is_member = |it: &&&Container| it.networks().any(|(used, _)| used == name);
        let mut has_subnet = projects().any(|project| {
            let mut same = project.networks.iter().filter(|(_, it)| it.name == *name);
            same.any(|(key, _)| project.network_key(key).get("ipam.config").is_set())
        });
        if declared.external {
            let own = sources.iter().flat_map(|it| &it.containers);
            let fixed: Vec<IpAddr> = own.flat_map(|it| fixed_addresses(it, name)).collect();
            let (mut defined, pools) = (Definition::default(), &network.ipam.config);
            defined.internal = network.internal;
            // Rules such as those of `pg_hba.conf` may name a subnet that the operator chose.
            let is_kept = pools.iter().any(is_chosen) && !others.iter().any(|it| is_member(&it));
            if !has_subnet && (is_kept || !fixed.is_empty() || lan(&network).is_some()) {
                defined.subnets = pools.iter().filter_map(|it| subnet(it, &fixed)).collect();
                (defined.lan, has_subnet) = (lan(&network), true);
            }
            if lan(&network).is_none() && !matches!(network.driver.as_str(), "" | "bridge") {
                let problem =
                    format!("the external {} network {name} would become a bridge", network.driver);
                plan.add(
                    Level::Risk,
                    problem,
                    "declare it in the files, with its driver and `ipam`",
                );
            }
            plan.external_networks.insert(name.clone(), defined);
        }
        // Docker's bridge keeps the route to its subnet, even without a running container.
        if has_subnet && network.driver == "bridge" {
            for other in others.iter().filter(is_member) {
                let level = if other.is_running() { Level::Error } else { Level::Risk };
                let problem = format!(
                    "stead needs the subnet of network {name}, which {} uses",
                    other.name()
                );
                plan.add(level, problem, "name its project too, or disconnect it");
            }
            plan.networks.insert(name.clone(), network.json);
        }
    }
}

/// Checks the definitions against those that stead has.
pub(super) async fn check(cx: &Context<'_>, plan: &mut Plan) -> Result<()> {
    let existing = list(&cx.stead, &cx.namespace).await.map_err(crate::compose::failure)?;
    for (name, own) in plan.external_networks.clone() {
        for (other_name, other) in &existing {
            let cidrs = || other.subnets.iter().map(|it| it.cidr);
            let conflicts = if *other_name == name {
                (own.internal, &own.lan) != (other.internal, &other.lan)
                    || !own.subnets.iter().all(|it| cidrs().any(|cidr| cidr == it.cidr))
            } else {
                (own.lan.is_none() || other.lan.is_none())
                    && own.subnets.iter().any(|it| cidrs().any(|cidr| overlap(cidr, it.cidr)))
            };
            if conflicts {
                let problem = format!(
                    "Docker's network {name} conflicts with stead's definition of {other_name}"
                );
                plan.add(
                    Level::Error,
                    problem,
                    format!("run `stead compose network rm {other_name}`"),
                );
            }
        }
    }
    Ok(())
}

fn fixed_addresses(container: &Container, network: &str) -> Vec<IpAddr> {
    let config = container.network_settings.networks.get(network).map(|it| &it.ipam_config);
    let texts = config.into_iter().flat_map(|it| [&it.ipv4_address, &it.ipv6_address]);
    texts.filter_map(|it| it.parse().ok()).collect()
}

/// Docker's own subnets have a gateway, and one of the two sizes of its default pools.
fn is_chosen(Pool { subnet, gateway, .. }: &Pool) -> bool {
    let is_default =
        |(start, end): &(&str, &str)| subnet.starts_with(start) && subnet.ends_with(end);
    gateway.is_empty() || ![("172.", "/16"), ("192.168.", "/20")].iter().any(is_default)
}

fn subnet(pool: &Pool, fixed: &[IpAddr]) -> Option<Subnet> {
    let mut subnet = Subnet::new(pool.subnet.parse().ok()?);
    subnet.gateway = pool.gateway.parse().unwrap_or(subnet.gateway);
    subnet.range = pool.ip_range.parse().unwrap_or(subnet.range).trunc();
    let auxiliary = pool.auxiliary_addresses.values().filter_map(|it| it.parse().ok());
    subnet.reserved =
        fixed.iter().copied().chain(auxiliary).filter(|it| subnet.is_dynamic(*it)).collect();
    Some(subnet)
}

fn lan(Network { driver, options, .. }: &Network) -> Option<Lan> {
    let mode = match (driver.as_str(), options.get(&format!("{driver}_mode")).map(String::as_str)) {
        ("macvlan", None | Some("bridge")) => LanMode::Macvlan,
        ("ipvlan", None | Some("l2")) => LanMode::IpvlanL2,
        ("ipvlan", Some("l3")) => LanMode::IpvlanL3,
        _ => return None,
    };
    Some(Lan { parent: options.get("parent")?.clone(), mode })
}
