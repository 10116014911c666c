//! Keeps an open route from being a way around a restricted route of the same service.
//!
//! | The two routes | The open one |
//! |---|---|
//! | An `ingress=` tag and a Traefik router, served or not | Gets the restrictions, or is refused |
//! | Both in the same form, which sets restrictions for each route | Gets a warning |
//! | In two `service` blocks for one port, or the open one is a TCP router | Gets a warning |
//!
//! A route with its own credentials or with `public` stays as it is. So does a Traefik router for a
//! part of a host, such as `/api`, or one beside an open `ingress=` tag.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use super::share::{Costs, EXCEEDED, Mode};
use super::steps;
use super::variant::Variant;
use crate::allowance::{charge, charge_copy};
use crate::extensions::ExtendedSettings;
use crate::middleware::Middleware;
use crate::rule::Rule;
use crate::settings::{WEBSECURE, has_traefik_tag};
use crate::tags::{Guard, Kind, Router, Tags, Target};
use crate::tls_options::ClientAuth;

/// More services on one port are virtual hosts, and are not compared: the work is quadratic.
const MAX_SERVICES_ON_PORT: usize = 8;

/// The restrictions that a route has beyond those of its service.
#[derive(Debug, Clone, Default, PartialEq)]
struct Restrictions {
    guard: Guard,
    middlewares: steps::ByName,
    /// Whether the rule or the entry points select the clients. No other route can inherit that.
    is_confined: bool,
}

/// An HTTP or TCP route to the service.
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
struct Sibling<'a> {
    router: &'a Router,
    /// Whether the ingress serves it on `websecure`.
    is_secure: bool,
    /// The error is the reason why they are unknown.
    restrictions: Result<Restrictions, String>,
    /// Whether a middleware checks the client, even if it admits all.
    has_check: bool,
    redirects: bool,
    /// The port that replaces the registered one.
    port: Option<u16>,
}

enum Change {
    Inherit(Restrictions),
    Refuse(String),
    Warn(String),
}

/// Changes the routers of the running `variants`.
pub(super) fn restrict(
    settings: &ExtendedSettings,
    variants: &mut [Variant<'_>],
    costs: &mut Costs,
) {
    let (all, mut found) = (&*variants, Vec::new());
    let socket = |it: &Variant<'_>| {
        it.instances
            .iter()
            .map(|at| (at.alloc.clone(), at.address))
            .min()
            .filter(|it| !it.0.is_empty())
    };
    let mut by_socket: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, variant) in all.iter().filter_map(|it| Some((socket(it)?, it))) {
        by_socket.entry(key).or_default().push(variant);
    }
    by_socket.retain(|_, services| services.len() <= MAX_SERVICES_ON_PORT);
    let stage = |it: &Variant<'_>, mode| {
        let on_port = socket(it).and_then(|key| by_socket.get(&key)).map(Vec::as_slice);
        (mode == Mode::Serve).then(|| changes(settings, all, it, on_port.unwrap_or_default()))?
    };
    for (of_job, changes) in costs.divide(all, |it| it.source, stage) {
        let refuse = |_: &Router| Some(Change::Refuse(EXCEEDED.to_owned()));
        let refused = of_job.iter().map(|it| it.tags.routers.iter().map(refuse).collect());
        found.extend(changes.unwrap_or_else(|| refused.collect()));
    }
    for (Variant { tags, .. }, changes) in variants.iter_mut().zip(found) {
        for (router, change) in tags.routers.iter_mut().zip(changes) {
            match change {
                Some(Change::Inherit(Restrictions { mut guard, middlewares, .. })) => {
                    guard.add(&router.guard);
                    (router.guard, router.inherited) = (guard, middlewares);
                }
                Some(Change::Refuse(reason)) => router.refuse(reason),
                Some(Change::Warn(text)) => tags.warnings.push(text),
                None => {}
            }
        }
    }
}

/// Returns the change of each router, or `None` once the job's allowance is spent.
fn changes(
    settings: &ExtendedSettings,
    all: &[Variant<'_>],
    variant: &Variant<'_>,
    on_port: &[&Variant<'_>],
) -> Option<Vec<Option<Change>>> {
    let (source, routers) = (variant.source, &variant.tags.routers);
    let is_read = routers.is_empty() || settings.traefik.is_some() && has_traefik_tag(&source.tags);
    let tags = if is_read { Tags::default() } else { Tags::unserved(&source.name, &source.tags)? };
    let unserved = Variant { tags, instances: variant.instances.clone(), ..*variant };
    let mut siblings = Vec::new();
    for (owner, is_served) in [(variant, true), (&unserved, false)] {
        for router in &owner.tags.routers {
            let counts = router.kind != Kind::Udp && (!is_served || leads_to(owner, router));
            siblings.push(counts.then(|| Sibling::new(settings, all, owner, router, is_served)));
            charge(0)?;
        }
    }
    let unknown =
        [variant, &unserved].into_iter().find_map(|it| it.tags.unknown_restriction.as_ref());
    let restricted: Vec<_> = siblings
        .iter()
        .flatten()
        .filter(|it| !it.is_open() && it.router.kind != Kind::Tcp)
        .collect();
    let has_open_tag = siblings
        .iter()
        .flatten()
        .any(|it| it.router.kind == Kind::Own && it.is_open() && it.is_whole());
    let neighbours = neighbours(settings, all, variant, on_port)?;
    let nearby: Vec<_> = restricted.iter().copied().chain(&neighbours).collect();
    let with_credentials: Vec<_> =
        restricted.iter().copied().filter(|it| it.needs_credentials()).collect();
    let guard = &variant.tags.guard;
    let mut found = Vec::new();
    for sibling in &siblings[..routers.len()] {
        let change = sibling.as_ref().filter(|it| !it.router.is_public).and_then(|route| {
            let kind = route.router.kind;
            if !route.is_open() {
                // An allow-list does not replace a password.
                let lacks = kind == Kind::Own && !route.needs_credentials();
                return lacks.then(|| inherit(route.router, &with_credentials))?;
            }
            if route.is_deliberate() {
                return None;
            }
            let may_inherit = kind == Kind::Own || kind == Kind::Http && !has_open_tag;
            match unknown
                .cloned()
                .map(Change::Refuse)
                .or_else(|| may_inherit.then(|| inherit(route.router, &restricted))?)
            {
                // The service's login has replaced the routers that nothing serves.
                Some(Change::Refuse(reason)) if !is_read && guard.login.is_some() => {
                    Some(Change::Warn(format!(
                        "route {:?} has only its login, and {reason}",
                        route.router.name
                    )))
                }
                None if *guard == Guard::default() => warn(route, &nearby),
                change => change,
            }
        });
        match &change {
            Some(Change::Inherit(it)) => charge_copy(&it.middlewares)?,
            Some(Change::Refuse(text) | Change::Warn(text)) => charge(text.len())?,
            None => {}
        }
        found.push(change);
    }
    Some(found)
}

/// Returns the restricted routes of the other services that have the port of `variant`.
fn neighbours<'a>(
    settings: &ExtendedSettings,
    all: &[Variant<'_>],
    variant: &Variant<'_>,
    on_port: &[&'a Variant<'a>],
) -> Option<Vec<Sibling<'a>>> {
    let mut found = Vec::new();
    charge(on_port.len())?;
    for owner in on_port.iter().copied().filter(|it| !it.is_same_service(variant)) {
        for router in owner.tags.routers.iter().filter(|it| leads_to(owner, it)) {
            charge(variant.tags.routers.len())?;
            let mut sibling = Sibling::new(settings, all, owner, router, true);
            if let Ok(restrictions) = &mut sibling.restrictions {
                restrictions.guard.add(&owner.tags.guard);
            }
            found.extend((!sibling.is_open()).then_some(sibling));
        }
    }
    Some(found)
}

/// Whether `router` leads to the instances of `variant`, or may once its error is fixed.
fn leads_to(variant: &Variant<'_>, router: &Router) -> bool {
    match &router.target {
        Target::Own(_) => true,
        Target::Named(key) => variant.tags.services.contains_key(key),
        Target::Nothing | Target::Agent(_) => router.error.is_some(),
    }
}

/// Whether a rule matches all requests for some host.
fn is_whole(rule: &Rule) -> bool {
    match rule {
        Rule::Any | Rule::Host(_) | Rule::HostRegexp(_) => true,
        Rule::PathPrefix(path) => path == "/",
        Rule::And(rules) => rules.iter().all(is_whole),
        Rule::Or(rules) => rules.iter().any(is_whole),
        _ => false,
    }
}

impl<'a> Sibling<'a> {
    fn new(
        settings: &ExtendedSettings,
        all: &[Variant<'_>],
        owner: &Variant<'_>,
        router: &'a Router,
        is_served: bool,
    ) -> Self {
        let unread = router.error.clone().filter(|_| router.has_unread_options);
        let named = unread.map_or_else(|| steps::by_name(settings, all, owner, router), Err);
        let steps = || named.iter().flatten().flat_map(|(_, steps)| steps);
        let has_check = steps().any(Middleware::checks_client);
        let redirects = steps().any(|step| {
            matches!(step, Middleware::RedirectScheme { .. } | Middleware::RedirectRegex { .. })
        });
        let restrictions = named.map(|named| Restrictions::of(settings, owner, router, named));
        let mut entry_points = router.entry_points.iter().filter_map(|it| settings.entry_point(it));
        let is_secure = is_served
            && (router.entry_points.is_empty() || entry_points.any(|it| it.name == WEBSECURE));
        let port = match &router.target {
            Target::Named(key) => {
                owner.tags.services.get(key).and_then(|it| it.as_ref().ok()?.port)
            }
            _ => None,
        };
        Self { router, is_secure, restrictions, has_check, redirects, port }
    }

    fn is_open(&self) -> bool {
        self.restrictions.as_ref().is_ok_and(|it| *it == Restrictions::default())
    }

    fn needs_credentials(&self) -> bool {
        self.restrictions.as_ref().is_ok_and(|Restrictions { guard, middlewares, .. }| {
            let mut steps = middlewares.iter().flat_map(|(_, steps)| steps);
            guard.login.is_some()
                || guard.client_cert.is_some()
                || steps.any(|it| !matches!(it, Middleware::IpAllowList(_)))
        })
    }

    fn is_whole(&self) -> bool {
        self.router.strip.is_some() || self.router.rule.as_ref().is_none_or(is_whole)
    }

    /// Whether the tags show that the route is meant to be open.
    fn is_deliberate(&self) -> bool {
        self.has_check || self.router.kind == Kind::Http && !self.is_whole()
    }

    /// Whether this route takes its part of the requests from `open`, on all hosts of that.
    fn shadows(&self, open: &Router) -> bool {
        let [own, others] = [self.router, open].map(|it| it.rule.as_ref().and_then(Rule::hosts));
        self.is_secure
            && (open.entry_points.is_empty() || open.entry_points == self.router.entry_points)
            && !self.is_whole()
            && self.restrictions.as_ref().is_ok_and(|it| !it.is_confined)
            && self.router.priority > open.priority
            && own.is_none_or(|own| others.is_some_and(|others| others.is_subset(&own)))
    }
}

impl Restrictions {
    fn of(
        settings: &ExtendedSettings,
        owner: &Variant<'_>,
        router: &Router,
        mut middlewares: steps::ByName,
    ) -> Self {
        middlewares.retain_mut(|(_, steps)| {
            steps.retain(Middleware::restricts);
            !steps.is_empty()
        });
        let mut guard =
            if router.guard == owner.tags.guard { Guard::default() } else { router.guard.clone() };
        let may_need_certificate = |name: &String| {
            let options = settings.extensions.tls_options.get(name);
            options.is_none_or(|it| it.client_auth == ClientAuth::Required)
        };
        guard.client_cert =
            router.tls_options.clone().filter(may_need_certificate).or(guard.client_cert);
        let confines = |name: &String| {
            let found = settings.entry_point(name).filter(|it| it.name != WEBSECURE);
            found.is_some_and(|it| it.private || settings.restricts(&it.name))
        };
        let is_confined = router.rule.as_ref().is_some_and(Rule::checks_client)
            || !router.entry_points.is_empty() && router.entry_points.iter().all(confines);
        Self { guard, middlewares, is_confined }
    }
}

/// Decides on `open` from the `restricted` routes in the other form of tags.
fn inherit(open: &Router, restricted: &[&Sibling<'_>]) -> Option<Change> {
    let mut bypassed =
        restricted.iter().filter(|it| it.router.kind != open.kind && !it.shadows(open));
    let first = bypassed.clone().min_by_key(|it| (it.restrictions.is_ok(), !it.is_whole()))?;
    let hint = "hint: add the name to the restricted routes instead (Traefik's need `traefik_tags = \
                true`), or do without them with the tag or label `ingress.public`";
    let reason = match &first.restrictions {
        Err(error) => format!("{error}; if the route needs none of them, add `ingress.public`"),
        Ok(own) if own.is_confined || !first.is_whole() => {
            format!("they depend on its rule or entry points; {hint}")
        }
        Ok(own) if bypassed.all(|it| it.restrictions == first.restrictions) => {
            return Some(Change::Inherit(own.clone()));
        }
        Ok(_) => format!("another route has different ones; {hint}"),
    };
    Some(Change::Refuse(format!(
        "it would bypass the middlewares or restrictions of the route {:?}: {reason}",
        first.router.name
    )))
}

/// Reports `open` if it serves everything that one of the `restricted` routes protects.
fn warn(open: &Sibling<'_>, restricted: &[&Sibling<'_>]) -> Option<Change> {
    let other = restricted.iter().find(|it| {
        it.is_whole()
            && it.port == open.port
            && it.restrictions.as_ref().is_ok_and(|it| !it.is_confined)
    });
    let other = other.filter(|_| open.is_whole() && !open.redirects)?;
    Some(Change::Warn(format!(
        "route {:?} serves everyone, which bypasses the restrictions of the route {:?}; hint: \
         restrict it too, or confirm it with the tag or label `ingress.public`",
        open.router.name, other.router.name
    )))
}
