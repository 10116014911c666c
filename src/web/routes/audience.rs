//! Compares the clients that two versions of a job's tags admit. Internal, with no stable API.
//!
//! Each host and path that a rule names is routed under both versions. The agent's settings and other
//! jobs are unknown here, so their middlewares and entry points are compared by name.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::fmt;

use ipnet::IpNet;

use crate::allowance::within;
use crate::middleware::Middleware;
use crate::middleware::parse::{Definition, MAX_STEPS};
use crate::routes::{MAX_JOB_COST, Source};
use crate::rule::Rule;
use crate::settings::{Settings, Traefik, WEB, private_ranges};
use crate::tags::{Kind, Priority, Router, Tags, Target};

/// Maximum number of routes, and of addresses, that are compared.
const MAX_COMPARED: usize = 500;
/// Its people pass every login.
const ADMIN_POLICY: &str = "stead-admin";
/// Parts of the usual names of middlewares that admit every client.
const HARMLESS: [&str; 8] =
    ["compress", "cors", "gzip", "header", "hsts", "limit", "redirect", "strip"];

/// A condition that the clients of a route must meet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Check {
    /// With the policies and roles that stead's own login admits.
    Login(Vec<String>),
    /// Basic or forward authentication.
    Password,
    /// A middleware that the job does not define.
    Foreign(String),
    Addresses(Vec<IpNet>),
    Certificate,
    EntryPoints(Vec<String>),
}

impl Check {
    /// Whether the check may require credentials.
    pub fn is_login(&self) -> bool {
        matches!(self, Self::Login(_) | Self::Password | Self::Foreign(_))
    }

    fn is_kept_by(&self, new: &Self) -> bool {
        match (self, new) {
            (Self::Login(old), Self::Login(new)) if new.is_empty() => old.is_empty(),
            (Self::Login(old), Self::Login(new)) => {
                new.iter().all(|it| it == ADMIN_POLICY || old.contains(it))
            }
            (Self::EntryPoints(old), Self::EntryPoints(new)) => {
                new.iter().all(|it| old.contains(it))
            }
            (Self::Addresses(old), Self::Addresses(new)) => {
                new.iter().all(|range| old.iter().any(|it| it.contains(range)))
            }
            (_, Self::Login(_) | Self::Password) => self.is_login(),
            _ => self == new,
        }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Login(_) | Self::Password => "login",
            Self::Foreign(name) => return write!(f, "login or other middleware `{name}`"),
            Self::Addresses(all) if *all == private_ranges() => "restriction to private addresses",
            Self::Addresses(_) => "allow-list",
            Self::Certificate => "check of client certificates",
            Self::EntryPoints(_) => "restriction to entry points",
        })
    }
}

/// An address that admits more clients than before.
#[derive(Debug)]
#[non_exhaustive]
pub struct Opening {
    /// The [`Source::job`] of the new route.
    pub owner: String,
    /// `HOST[/PATH]`, with `*` for any host.
    pub address: String,
    /// `None` for a new address without any check.
    pub lost: Option<Check>,
    /// Whether a wider check of the same kind remains.
    pub is_widened: bool,
}

struct Route<'a> {
    owner: &'a str,
    rule: Rule,
    priority: Priority,
    is_transport: bool,
    checks: Vec<Check>,
}

impl Route<'_> {
    fn lost_in<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = &'a Check> {
        self.checks.iter().filter(|old| !new.checks.iter().any(|it| old.is_kept_by(it)))
    }

    fn addresses(&self) -> impl Iterator<Item = (&str, &str, bool)> {
        let mut paths = BTreeSet::from(["/"]);
        for leaf in leaves(&self.rule) {
            if let Rule::Path(path) | Rule::PathPrefix(path) = leaf {
                paths.insert(path);
            }
        }
        let hosts = self.rule.hosts().unwrap_or_else(|| ["*"].into()).into_iter();
        hosts.flat_map(move |host| {
            paths.clone().into_iter().map(move |path| (host, path, self.is_transport))
        })
    }
}

/// Returns the openings. [`Source::job`] names the owner of a service within the job.
pub fn openings(old: &[Source], new: &[Source]) -> Vec<Opening> {
    if old == new {
        return Vec::new();
    }
    let [old, new] = [old, new].map(|it| within(MAX_JOB_COST, || routes(it)).0);
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    let addresses = new.iter().chain(&old).flat_map(Route::addresses);
    for (host, path, is_transport) in addresses.filter(|it| seen.insert(*it)).take(MAX_COMPARED) {
        let before = serving(&old, host, path, is_transport);
        let address = format!("{host}{}", path.trim_end_matches('/'));
        for route in serving(&new, host, path, is_transport) {
            // A new address is compared with the other addresses of its service.
            let others = old.iter().filter(|it| before.is_empty() && it.owner == route.owner);
            let closest =
                before.iter().copied().chain(others).min_by_key(|it| it.lost_in(route).count());
            let mut lost: Vec<_> =
                closest.iter().flat_map(|it| it.lost_in(route)).map(Some).collect();
            if lost.is_empty() && before.is_empty() && route.checks.is_empty() {
                lost.push(None);
            }
            found.extend(lost.into_iter().map(|lost| Opening {
                owner: route.owner.to_owned(),
                address: address.clone(),
                lost: lost.cloned(),
                is_widened: lost.is_some_and(|old| {
                    let kind = std::mem::discriminant;
                    !matches!(old, Check::Foreign(_))
                        && route.checks.iter().any(|it| kind(it) == kind(old))
                }),
            }));
        }
    }
    found
}

/// Returns the routes that can get a request for an address.
fn serving<'a>(
    all: &'a [Route<'a>],
    host: &str,
    path: &str,
    is_transport: bool,
) -> Vec<&'a Route<'a>> {
    let alike = all.iter().filter(|it| it.is_transport == is_transport);
    let takes_all = |it: &&Route<'_>| {
        matches(&it.rule, host, path) == Some(true)
            && !it.checks.iter().any(|it| matches!(it, Check::EntryPoints(_)))
    };
    let least = alike.clone().filter(takes_all).map(|it| it.priority).max();
    alike
        .filter(|it| Some(it.priority) >= least && matches(&it.rule, host, path) != Some(false))
        .collect()
}

/// Returns `None` if the result depends on more than the address.
fn matches(rule: &Rule, host: &str, path: &str) -> Option<bool> {
    match rule {
        Rule::Path(own) => Some(own == path),
        Rule::PathPrefix(own) => Some(path.starts_with(own)),
        Rule::HostRegexp(_) if host == "*" => None,
        Rule::Not(rule) => matches(rule, host, path).map(|it| !it),
        Rule::And(rules) | Rule::Or(rules) => {
            let decisive = matches!(rule, Rule::Or(_));
            let all: Vec<_> = rules.iter().map(|it| matches(it, host, path)).collect();
            if all.contains(&Some(decisive)) {
                Some(decisive)
            } else {
                (!all.contains(&None)).then_some(!decisive)
            }
        }
        _ => rule.matches_host(host),
    }
}

fn leaves(rule: &Rule) -> Vec<&Rule> {
    match rule {
        Rule::Not(rule) => leaves(rule),
        Rule::And(rules) | Rule::Or(rules) => rules.iter().flat_map(leaves).collect(),
        _ => vec![rule],
    }
}

fn routes(sources: &[Source]) -> Vec<Route<'_>> {
    let settings = Settings { traefik: Some(Traefik::default()), ..Settings::default() };
    let labels: Vec<_> =
        sources.iter().map(|it| Tags::unserved(&it.name, &it.tags).unwrap_or_default()).collect();
    let mut found = Vec::new();
    for (source, unserved) in sources.iter().zip(&labels) {
        let tags = Tags::parse(&settings, &source.name, &source.tags);
        let of = |router: &Router| checks(&settings, router, unserved, &labels);
        let is_whole = |it: &Router| {
            it.rule.iter().flat_map(leaves).all(|it| {
                matches!(it, Rule::Host(_) | Rule::HostRegexp(_))
                    || *it == Rule::PathPrefix("/".to_owned())
            })
        };
        let served = tags
            .routers
            .iter()
            .filter(|it| it.error.is_none() && !matches!(it.target, Target::Nothing));
        for router in served.take(MAX_COMPARED - found.len()) {
            let Some((rule, mut checks)) = router.rule.clone().zip(of(router)) else { continue };
            // As in `routes::siblings`, the two forms of tags share their restrictions.
            let inherits =
                router.kind == Kind::Own || router.kind == Kind::Http && is_whole(router);
            if inherits && !router.is_public && !checks.iter().any(Check::is_login) {
                let others = tags.routers.iter().chain(&unserved.routers);
                let others = others
                    .filter(|it| it.kind != router.kind && !it.kind.is_transport() && is_whole(it));
                let inherited = others.filter_map(of).max_by_key(Vec::len).into_iter().flatten();
                checks.extend(inherited.filter(|it| !matches!(it, Check::EntryPoints(_))));
            }
            let (priority, is_transport) = (router.priority, router.kind.is_transport());
            found.push(Route { owner: &source.job, rule, priority, is_transport, checks });
        }
    }
    found
}

/// Returns `None` for a router that only redirects to HTTPS.
fn checks(settings: &Settings, router: &Router, own: &Tags, all: &[Tags]) -> Option<Vec<Check>> {
    let (guard, entries) = (&router.guard, &router.entry_points);
    let mut found = Vec::from_iter(guard.login.clone().map(Check::Login));
    found.extend(guard.private.then(|| Check::Addresses(private_ranges())));
    found.extend(
        guard.client_cert.as_ref().or(router.tls_options.as_ref()).map(|_| Check::Certificate),
    );
    if let Some(rule) = router.rule.as_ref().filter(|it| it.checks_client()) {
        let range = |it: &Rule| if let Rule::ClientIp(range) = it { Some(*range) } else { None };
        found.push(Check::Addresses(leaves(rule).into_iter().filter_map(range).collect()));
    }
    let is_only_on = |name: Option<&str>| {
        !entries.is_empty()
            && entries.iter().all(|it| settings.entry_point(it).map(|it| it.name.as_str()) == name)
    };
    if is_only_on(None) && !router.kind.is_transport() {
        found.push(Check::EntryPoints(entries.clone()));
    }
    let (mut open, mut redirects) = (Vec::from_iter(&router.middlewares), false);
    for _ in 0..MAX_STEPS {
        let Some(reference) = open.pop().map(|it| it.to_ascii_lowercase()) else { break };
        let (name, provider) = reference.split_once('@').unwrap_or((&reference, ""));
        let key = router.kind.key(name);
        let definition = [own].into_iter().chain(all).find_map(|it| it.middlewares.get(&key));
        match definition.filter(|_| provider != "file") {
            Some(Ok(Definition::Chain(names))) => open.extend(names),
            Some(Ok(Definition::Steps(steps))) => {
                redirects |= steps.iter().any(|it| matches!(it, Middleware::RedirectScheme { .. }));
                found.extend(steps.iter().filter(|it| it.restricts()).map(|step| match step {
                    Middleware::IpAllowList(ranges) => Check::Addresses(ranges.clone()),
                    _ => Check::Password,
                }));
            }
            None if !name.contains("auth") && HARMLESS.iter().any(|it| name.contains(it)) => {
                redirects |= name.contains("redirect");
            }
            _ => found.push(Check::Foreign(name.to_owned())),
        }
    }
    (!(redirects && is_only_on(Some(WEB)))).then_some(found)
}
