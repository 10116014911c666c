//! The rules of a transparent proxy, in the table `inet connect-stead` of an allocation's
//! namespace. They last as long as the namespace.

use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use stead_model::connect::virtual_address::{MASK, NETWORK};
use stead_sys::tasks::blocking;

use crate::docker_bridge::Step;
use crate::netns;
use crate::nftables::Nftables;
use crate::rules::{Chain, Expression as E, Family, Hook, Table};
use crate::types::Protocol;

const TABLE: &str = "connect-stead";
const OUTBOUND: &str = "outbound";

/// Redirects connections to virtual addresses to the loopback port `proxy_port`, and drops incoming
/// TCP connections except to `open_ports`. Replaces earlier rules.
pub async fn install(namespace: PathBuf, proxy_port: u16, open_ports: &[u16]) -> io::Result<()> {
    let tcp = E::Protocol(Protocol::Tcp);
    let mut rules =
        vec![vec![E::From("lo".to_owned()), E::Accept], vec![E::Established, E::Accept]];
    rules.extend(open_ports.iter().map(|port| vec![tcp.clone(), E::Port(*port), E::Accept]));
    rules.push(vec![tcp.clone(), E::Drop]);
    let chains = vec![
        Chain { name: "inbound", hook: Hook::Prerouting, priority: 0, nat: false, rules },
        Chain { name: OUTBOUND, hook: Hook::Output, priority: -100, nat: true, rules: Vec::new() },
    ];
    let table = Table { counters: Vec::new(), maps: Vec::new(), chains };
    let redirect = vec![
        Step::Plain(E::Family(Family::V4)),
        Step::Plain(tcp),
        Step::Plain(E::Destination { network: NETWORK.into(), mask: MASK.into() }),
        Step::RedirectTo(Ipv4Addr::LOCALHOST, Some(proxy_port)),
    ];
    let replace =
        move || Nftables::open(TABLE.to_owned())?.replace(&table, &[], &[(OUTBOUND, redirect)]);
    blocking(move || netns::inside(netns::open(&namespace)?, replace)).await
}
