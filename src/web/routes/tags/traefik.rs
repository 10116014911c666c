//! Traefik's tags: `traefik.{http,tcp,udp}.{routers,services,middlewares}.NAME.OPTION=VALUE`.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use super::{
    Kind, MAX_DEFINITIONS, Router, Tags, Target, Tls, Upstream, default_cookie, priority_of,
    protocol,
};
use crate::external::Server;
use crate::front::ProxyProtocol;
use crate::host;
use crate::middleware::parse::{self, Definition};
use crate::options::{OptionError, Options, Result, flag};
use crate::rule::{self, Rule};
use crate::settings::{Traefik, normalize};
use crate::spelling::resembles_restriction;
use crate::table::Protocol;
use crate::tls_options::DEFAULT;

type Section = BTreeMap<(Kind, String), Options>;

/// The tags, grouped by the thing that they describe.
#[derive(Default)]
struct Sections {
    routers: Section,
    services: Section,
    middlewares: Section,
    /// The tags that may have been meant to protect the routes.
    unknown: Vec<String>,
}

/// Adds the definitions in `all` to `tags`. Returns `false` if there are too many.
pub(super) fn add(traefik: &Traefik, service: &str, all: &[String], tags: &mut Tags) -> bool {
    let mut found = sections(all, &mut tags.warnings);
    let parts = [&found.routers, &found.services, &found.middlewares];
    if parts.iter().any(|section| section.len() > MAX_DEFINITIONS) {
        return false;
    }
    let has = |kind| parts.iter().any(|section| section.keys().any(|key| key.0 == kind));
    let has_http = has(Kind::Http) || !(has(Kind::Tcp) || has(Kind::Udp));
    let has_http_router = found.routers.keys().any(|key| key.0 == Kind::Http);
    // The default router would publish the service without the restrictions of our own tag.
    if has_http && !has_http_router && tags.routers.is_empty() {
        found.routers.insert((Kind::Http, normalize(service)), Options::default());
    }
    for ((kind, name), options) in found.middlewares {
        let note = variable_note(&options);
        let definition = middleware(&name, options, &mut tags.warnings);
        let definition = definition.map_err(|error| format!("{error}{note}"));
        tags.middlewares.insert(kind.key(&name), definition);
    }
    let mut own: BTreeMap<Kind, Vec<String>> = BTreeMap::new();
    for ((kind, name), mut options) in found.services {
        let note = variable_note(&options);
        let upstream = upstream(&name, &mut options, &mut tags.warnings);
        tags.services.insert(kind.key(&name), upstream.map_err(|error| format!("{error}{note}")));
        own.entry(kind).or_default().push(name);
    }
    for kind in [Kind::Http, Kind::Tcp, Kind::Udp] {
        own.entry(kind).or_insert_with(|| {
            tags.services.insert(kind.key(&normalize(service)), Ok(Upstream::default()));
            vec![normalize(service)]
        });
    }
    let unknown = |key: &String| {
        format!(
            "unknown tag {key:?}: expected traefik.http, .tcp or .udp, followed by routers, \
             services or middlewares, a name and an option"
        )
    };
    tags.unknown_restriction =
        found.unknown.iter().find(|it| resembles_restriction(it)).map(unknown);
    for ((kind, name), mut options) in found.routers {
        let text = options.text("rule").filter(|text| !text.is_empty());
        let default = || if kind == Kind::Http { traefik.rule_for(service) } else { String::new() };
        let text = text.unwrap_or_else(default);
        let (name, priority) = (kind.key(&name), priority_of(&text));
        let mut router = Router { name, kind, text, priority, ..Router::default() };
        if let Err(error) = read_router(&mut router, &mut options, &own[&kind]) {
            router.refuse(error.to_string());
            router.has_unread_options = options.paths().next().is_some();
        }
        if let Some(key) = found.unknown.last() {
            router.refuse(unknown(key));
        }
        read_rule(&mut router);
        tags.routers.push(router);
    }
    true
}

/// Accepts the types that the proxy lacks and that decide nothing about access, with a warning.
fn middleware(name: &str, options: Options, warnings: &mut Vec<String>) -> Result<Definition> {
    for (kind, instead) in [
        ("buffering", "bodies are streamed, and their size is not limited"),
        (
            "circuitbreaker",
            "an instance is skipped while it refuses connections or fails its check",
        ),
        ("errors", "clients get the service's own error pages"),
        ("inflightconn", "only the proxy's own limits apply"),
        ("inflightreq", "only the proxy's own limits apply"),
    ] {
        if options.paths().all(|path| path.split('.').next() == Some(kind)) {
            warnings.push(format!("the middleware {name:?} ({kind}) has no effect: {instead}"));
            return Ok(Definition::Steps(Vec::new()));
        }
    }
    parse::parse(options)
}

/// Names a variable in `options`, for the end of an error. An error with `${` is not reported for a
/// `service` block, whose variables get their values only in an allocation.
fn variable_note(options: &Options) -> String {
    let names = options.values().flat_map(|value| value.split("${").skip(1));
    let mut names = names.filter_map(|rest| Some(rest.split_once('}')?.0));
    let name = names.find(|name| name.starts_with(|c: char| c.is_ascii_alphabetic()));
    name.map_or_else(String::new, |name| format!(" (${{{}}} has no value)", name.escape_debug()))
}

fn sections(all: &[String], warnings: &mut Vec<String>) -> Sections {
    let mut found = Sections::default();
    for tag in all {
        let (key, value) = tag.split_once('=').unwrap_or((tag.as_str(), ""));
        let (key, value) = (key.trim(), value.trim());
        let lower = key.to_ascii_lowercase();
        match lower.splitn(5, '.').collect::<Vec<_>>()[..] {
            ["traefik", protocol @ ("http" | "tcp" | "udp"), section, name, option] => {
                let kind = match protocol {
                    "tcp" => Kind::Tcp,
                    "udp" => Kind::Udp,
                    _ => Kind::Http,
                };
                let section = match section {
                    "routers" => &mut found.routers,
                    "services" => &mut found.services,
                    "middlewares" => &mut found.middlewares,
                    "serverstransports" => continue,
                    _ => {
                        found.unknown.push(key.to_owned());
                        continue;
                    }
                };
                section.entry((kind, name.to_owned())).or_default().insert(option, value);
            }
            ["traefik", "enable" | "tags" | "nomad" | "consulcatalog" | "docker" | "swarm", ..] => {
            }
            ["traefik", "http" | "tcp" | "udp" | "frontend", ..] => {
                found.unknown.push(key.to_owned());
            }
            ["traefik", _, ..] if resembles_restriction(key) || lower.contains("router") => {
                found.unknown.push(key.to_owned());
            }
            ["traefik", _, ..] => warnings.push(format!("the tag {key:?} has no effect")),
            _ => {}
        }
    }
    found
}

/// Reads the options that place the route first, so that a refused route keeps its place.
fn read_router(router: &mut Router, o: &mut Options, own_services: &[String]) -> Result<()> {
    o.skip(&["rulesyntax", "observability"]);
    router.entry_points = o.list("entrypoints");
    if router.kind == Kind::Udp {
        let rule = (!router.text.is_empty()).then_some("rule");
        if let Some(option) = o.paths().find(|path| *path != "service").or(rule) {
            return Err(OptionError::new(option, "a UDP router has only entrypoints and service"));
        }
    }
    router.middlewares = o.list("middlewares");
    let priority = o.number::<i64>("priority");
    if let Ok(Some(priority)) = priority
        && priority != 0
    {
        router.priority = (priority, 0);
    } else if router.kind == Kind::Tcp && router.text == "HostSNI(`*`)" {
        router.priority = (-1, 0);
    }
    read_tls(router, o)?;
    priority?;
    let name = match (o.text("service"), own_services) {
        (Some(name), _) => name,
        (None, [only]) => only.clone(),
        (None, _) => {
            return Err(OptionError::new(
                "service",
                "required, as the tags define several services",
            ));
        }
    };
    router.target = match name.split_once('@') {
        Some(("noop", "internal")) => Target::Nothing,
        Some((name, "file")) => Target::Agent(name.to_ascii_lowercase()),
        Some((_, "internal")) => {
            return Err(OptionError::new("service", format!("{name:?} exists only in Traefik")));
        }
        Some((name, _)) => Target::Named(router.kind.key(name)),
        None => Target::Named(router.kind.key(&name)),
    };
    o.finish()
}

fn read_tls(router: &mut Router, o: &mut Options) -> Result<()> {
    let switch = o.text("tls").map(|text| if text.is_empty() { Some(true) } else { flag(&text) });
    if switch == Some(Some(false)) {
        o.skip(&["tls"]);
        return Ok(());
    }
    if switch.is_some() || o.paths().any(|path| path.starts_with("tls.")) {
        router.tls = Tls::Terminate;
    }
    if switch == Some(None) {
        return Err(OptionError::new("tls", "expected true or false"));
    }
    o.skip(&["tls.certresolver"]);
    if router.kind == Kind::Tcp && o.flag("tls.passthrough")? {
        router.tls = Tls::Passthrough;
    }
    for (_, names) in o.take("tls.domains") {
        for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let name = host::parse(name).map_err(|why| OptionError::new("tls.domains", why))?;
            router.domains.push(name);
        }
    }
    if router.domains.len() > MAX_DEFINITIONS {
        router.domains.clear();
        return Err(OptionError::new("tls.domains", format!("more than {MAX_DEFINITIONS} names")));
    }
    let name = o.text("tls.options").unwrap_or_default().to_ascii_lowercase();
    let name = name.strip_suffix("@file").unwrap_or(&name);
    router.tls_options = (!["", DEFAULT].contains(&name)).then(|| name.to_owned());
    Ok(())
}

fn read_rule(router: &mut Router) {
    if router.kind == Kind::Udp {
        router.rule = rule::parse_tcp("HostSNI(`*`)").ok();
        return;
    }
    let parse = if router.kind == Kind::Tcp { rule::parse_tcp } else { rule::parse_http };
    match parse(&router.text) {
        Ok(rule) => router.rule = Some(rule),
        Err(reason) => {
            // The requests that it was meant to protect must not reach a broader route.
            router.rule = hosts_in(&router.text);
            router.refuse_rule(reason);
        }
    }
}

/// Returns a rule for everything in the text of an invalid rule that looks like a host name.
fn hosts_in(text: &str) -> Option<Rule> {
    let words = text.split(|c: char| c.is_whitespace() || "`'\"(),".contains(c));
    let hosts = words.filter_map(|word| host::parse(word).ok()).take(MAX_DEFINITIONS);
    let rules: Vec<Rule> = hosts.map(Rule::Host).collect();
    (!rules.is_empty()).then(|| rule::join(rules, Rule::Or))
}

fn upstream(name: &str, o: &mut Options, warnings: &mut Vec<String>) -> Result<Upstream> {
    for (option, hint) in [
        ("loadbalancer.healthcheck", "add a `check` block to the service"),
        ("loadbalancer.server.weight", "all instances get an equal share"),
        ("loadbalancer.serverstransport", "the certificates of instances are never verified"),
    ] {
        if o.skip(&[option]) {
            warnings.push(format!("the option {option:?} of {name:?} has no effect; hint: {hint}"));
        }
    }
    o.skip(&["loadbalancer.responseforwarding", "loadbalancer.strategy"]);
    o.skip(&["loadbalancer.terminationdelay", "loadbalancer.passivehealthcheck"]);
    o.skip(&["loadbalancer.server.preservepath"]);
    let scheme = "loadbalancer.server.scheme";
    let protocol = o.text(scheme).map(|text| protocol(&text)).transpose();
    let url = "loadbalancer.server.url";
    let server = o.text(url).map(|text| Server::parse(&text)).transpose();
    let mut upstream = Upstream {
        server: server.map_err(|why| OptionError::new(url, why))?,
        port: o.number("loadbalancer.server.port")?,
        protocol: protocol.map_err(|why| OptionError::new(scheme, why))?.unwrap_or_default(),
        rewrite_host: o.optional_flag("loadbalancer.passhostheader")? == Some(false),
        proxy_protocol: ProxyProtocol::of_service(o)?,
        sticky_cookie: sticky_cookie(name, o)?,
        is_declared: true,
    };
    if let Some(server) = &upstream.server {
        if upstream.port.is_some() || upstream.protocol != Protocol::Http {
            return Err(OptionError::new(url, "it excludes `server.port` and `server.scheme`"));
        }
        upstream.protocol = server.protocol;
    }
    // Unlike `middlewares` or `server.tls`, the balancer's other options restrict nothing.
    let is_tuning = |path: &str| {
        path.starts_with("loadbalancer.")
            && !["server", "middleware", "tls", "port"].iter().any(|word| path.contains(word))
    };
    if o.paths().all(is_tuning) {
        let warning = |path| format!("the unknown option {path:?} of {name:?} has no effect");
        warnings.extend(o.paths().map(warning));
        return Ok(upstream);
    }
    o.finish().map(|()| upstream)
}

fn sticky_cookie(service: &str, o: &mut Options) -> Result<Option<String>> {
    let option = "loadbalancer.sticky.cookie.name";
    let switches =
        [o.optional_flag("loadbalancer.sticky")?, o.optional_flag("loadbalancer.sticky.cookie")?];
    let name = o.text(option);
    // The proxy chooses the cookie's attributes.
    let has_attributes = o.skip(&["loadbalancer.sticky.cookie"]);
    let is_on = switches.contains(&Some(true)) || name.is_some() || has_attributes;
    let name = name.unwrap_or_else(|| default_cookie(service));
    // Cookie names and header names have the same syntax.
    if http::HeaderName::from_bytes(name.as_bytes()).is_err() {
        return Err(OptionError::new(option, format!("invalid cookie name {name:?}")));
    }
    Ok((is_on && !switches.contains(&Some(false))).then_some(name))
}
