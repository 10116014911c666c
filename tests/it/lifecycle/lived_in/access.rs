//! The audit of access: each route serves its audience and no other visitor.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};

use super::description::{App, Audience, Route};
use super::findings::{Kind, SERVER};
use super::hosts::{Network, Number};
use super::server::{Server, in_parallel};
use super::visit::{CONNECT_TIMEOUT, HTTPS_PORT, Visit};

const SSH_PORT: u16 = 22;
/// The default entry points, and the one in `server.toml`.
const INGRESS_PORTS: [u16; 3] = [80, HTTPS_PORT, 8880];

/// Succeeds if each domain answers on every host, and each port on one, over IPv4 and IPv6.
pub(super) fn reaches_audience(server: &Server, app: &App) -> Result<(), String> {
    for route in &app.routes {
        let token =
            server.token.get().map(String::as_str).filter(|_| route.audience == Audience::Login);
        // A program on the host's network binds only the address that it was given.
        let families = if app.file.contains("NOMAD_ADDR_") { 1 } else { 2 };
        let on_host = |host| {
            route.network().addresses(host)[..families].iter().try_for_each(|ip| {
                let page = Visit { token, ..Visit::of(route, *ip) }.get("")?;
                if page.app == app.name {
                    Ok(())
                } else {
                    Err(format!("{route:?} leads to {}", page.app))
                }
            })
        };
        let results = in_parallel(server.hosts.members(), on_host);
        if route.domain.is_some() || results.iter().all(Result::is_err) {
            results.into_iter().collect::<Result<(), _>>()?;
        }
    }
    Ok(())
}

/// Returns the open TCP ports of a host. A port can be open only if a socket or a firewall rule has
/// its number, so the scan tries every number in those.
fn scan(server: &Server, host: Number, network: Network) -> Vec<SocketAddr> {
    let listed = server.hosts.must(host, "ss -Hltn; nft --stateless --numeric list ruleset");
    let numbers =
        listed.split(|it: char| !it.is_ascii_alphanumeric()).filter_map(|it| it.parse().ok());
    let declared = routes(server).filter_map(|it| it.1.port);
    let ports: BTreeSet<u16> = numbers.chain(declared).collect();
    let addresses =
        ports.into_iter().flat_map(|port| network.addresses(host).map(|ip| (ip, port).into()));
    let open =
        in_parallel(addresses, |it| TcpStream::connect_timeout(&it, CONNECT_TIMEOUT).map(|_| it));
    let (ssh, others): (Vec<_>, _) =
        open.into_iter().flatten().partition(|it| it.port() == SSH_PORT);
    assert!(ssh.len() == 2, "the scan of host {host} misses sshd, and so proves nothing: {ssh:?}");
    others
}

fn routes(server: &Server) -> impl Iterator<Item = (&'static App, &'static Route)> {
    server.apps.iter().flat_map(|app| app.routes.iter().map(move |it| (*app, it)))
}

fn admits(route: &Route, network: Network) -> bool {
    route.audience == Audience::Public
        || (route.audience, network) == (Audience::Private, Network::Tailnet)
}

#[derive(Clone)]
struct Leak {
    app: String,
    /// The domain or the port, and the visitor's network.
    route: String,
    address: SocketAddr,
}

/// Returns the apps that a visitor without a login must not get at `address`, but does.
fn leaks(server: &Server, network: Network, address: SocketAddr) -> Vec<Leak> {
    let (port, mut leaks) = (address.port(), Vec::<Leak>::new());
    let leak = |app, domain: Option<&str>| {
        let route = domain.map_or_else(|| format!("port {port}"), str::to_owned);
        Leak { app, route: format!("{route} ({network:?})"), address }
    };
    let mut domains = vec![None];
    if INGRESS_PORTS.contains(&port) {
        let closed = routes(server).filter(|it| !admits(it.1, network));
        domains.extend(closed.filter_map(|it| it.1.domain.as_deref()).map(Some));
    }
    for domain in domains {
        let Ok(page) = Visit { address, domain, token: None }.get("") else { continue };
        let is_admitted = routes(server).any(|(app, route)| {
            app.name == page.app
                && admits(route, network)
                && (network == Network::Tailnet || route.port == Some(port))
        });
        if !is_admitted && leaks.iter().all(|it| it.app != page.app) {
            leaks.push(leak(page.app, domain));
        }
    }
    let is_declared = INGRESS_PORTS.contains(&port)
        || routes(server).any(|(_, it)| it.port == Some(port) && admits(it, network));
    if network == Network::Public && !is_declared && leaks.is_empty() {
        leaks.push(leak(SERVER.into(), None));
    }
    leaks
}

/// Visits every open port of every host, from the internet and from the tailnet.
pub(super) fn check(server: &Server) {
    let members = server.hosts.members().into_iter();
    let targets = members.flat_map(|it| [(it, Network::Public), (it, Network::Tailnet)]);
    let found = in_parallel(targets, |(host, network)| {
        in_parallel(scan(server, host, network), |it| leaks(server, network, it)).concat()
    });
    for Leak { app, route, address } in found.concat() {
        if server.expected(&app).leaks.insert(route.clone()) {
            server.report(
                &app,
                Kind::Exposed,
                format_args!("a stranger reaches {route} at {address}"),
            );
        }
    }
}
