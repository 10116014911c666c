//! Resolves the names in a router: its entry points, its middlewares and its service.
//!
//! Pure: no I/O, clock or randomness.

use super::claims::Claims;
use super::entry_steps::is_web_open;
use super::share::{EXCEEDED, Mode};
use super::variant::{Variant, is_dialable};
use super::{client_auth, external_service, steps};
use crate::allowance::{charge, charge_copy};
use crate::extensions::{ExtendedSettings, RouteOptions};
use crate::middleware::Middleware;
use crate::rule::Rule;
use crate::settings::{EntryKind, WEB, WEBSECURE};
use crate::table::Service;
use crate::tags::{Kind, Priority, Router, Target, Tls, Upstream};

/// Cost of the fixed fields of a route in the table.
const COPY_COST: usize = 1024;

/// One variant's definition of a route.
#[derive(Debug, Clone)]
pub(super) struct Candidate<'a> {
    pub variant: &'a Variant<'a>,
    pub router: &'a Router,
    /// The router's rule, without the names of other namespaces.
    pub rule: Option<Rule>,
    pub priority: Priority,
    /// Whether the route yields to the live routes of its service.
    pub is_demoted: bool,
    pub needs_certificate: bool,
    pub entry: Entry,
    /// Empty with an error, as is `service`.
    pub steps: Vec<Middleware>,
    pub service: Service,
    pub options: RouteOptions,
    pub error: Option<String>,
    pub warnings: Vec<String>,
}

/// The names of a route's entry points, by what they do with it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub secure: Vec<String>,
    pub plain: Vec<String>,
    pub redirect: Vec<String>,
}

impl<'a> Candidate<'a> {
    /// Places the route on its entry points, which decides the names that it claims.
    pub(super) fn new(
        settings: &ExtendedSettings,
        variant: &'a Variant<'a>,
        router: &'a Router,
    ) -> Self {
        let mut warnings = Vec::new();
        let entry = entry(settings, router, &mut warnings);
        let mut candidate = Self {
            variant,
            router,
            rule: router.rule.clone(),
            priority: router.priority,
            is_demoted: false,
            needs_certificate: false,
            entry,
            steps: Vec::new(),
            service: Service::default(),
            options: RouteOptions::default(),
            error: router.error.clone(),
            warnings,
        };
        if let Err(reason) = candidate.place(settings) {
            candidate.refuse(reason);
        }
        candidate
    }

    /// Returns the route with its middlewares and backends, or `None` once the job's allowance is
    /// spent.
    pub(super) fn complete(
        &self,
        settings: &ExtendedSettings,
        all: &[Variant<'_>],
        claims: &Claims,
        mode: Mode,
    ) -> Option<Self> {
        let mut route = self.clone();
        if mode == Mode::Refuse {
            route.refuse(EXCEEDED.to_owned());
        } else if route.error.is_none()
            && let Err(reason) = route.resolve(settings, all)
        {
            route.refuse(reason);
        }
        claims.restrict(&mut route)?;
        route.charge_copies(settings)?;
        Some(route)
    }

    /// Charges the copies of the route in the table: one for each kind of entry point, and one for
    /// each entry point with middlewares of its own.
    fn charge_copies(&self, settings: &ExtendedSettings) -> Option<()> {
        let Entry { secure, plain, redirect } = &self.entry;
        charge_copy(&(&self.error, &self.warnings))?;
        for (names, is_served) in [(secure, true), (plain, true), (redirect, false)] {
            let own = names.iter().filter_map(|it| settings.extensions.entry_defaults.get(it));
            for name in own.clone().flat_map(|it| &it.middlewares) {
                charge_copy(&settings.middlewares.get(name))?;
            }
            for _ in 0..names.len().min(1 + own.count()) {
                charge(COPY_COST)?;
                let served = is_served.then_some((&self.steps, &self.service, &self.options));
                charge_copy(&(self.name(), names, &self.rule, served))?;
            }
        }
        Some(())
    }

    fn place(&mut self, settings: &ExtendedSettings) -> Result<(), String> {
        if self.error.is_some() {
            return Ok(());
        }
        if self.entry == Entry::default() {
            self.rule = None;
            let default = "a TCP router without TLS needs an entry point with `protocol = \"tcp\"`";
            return Err(self.warnings.pop().unwrap_or_else(|| default.to_owned()));
        }
        let has_names = self.rule.as_ref().is_some_and(|rule| !rule.named_hosts().is_empty());
        if self.router.kind == Kind::Tcp && self.entry.secure.is_empty() && has_names {
            self.rule = None;
            return Err("a host name needs TLS; hint: add `tls=true`, or use HostSNI(`*`)".into());
        }
        client_auth::resolve(settings, self)?;
        let is_on_web = self.entry.plain.iter().any(|name| name == WEB);
        if is_on_web && avoids_web(settings, self.router) {
            let text = "`as_default` puts it on `web`, without the middlewares of `websecure`; hint: \
                        set its `entryPoints`, or give `web` `redirect_to_https` or `middlewares`";
            self.warnings.push(text.to_owned());
        }
        self.options.keep_slashes = self.router.keep_slashes;
        Ok(())
    }

    fn resolve(&mut self, settings: &ExtendedSettings, all: &[Variant<'_>]) -> Result<(), String> {
        self.steps = steps::of_router(settings, all, self.variant, self.router)?;
        self.service = service(all, self.variant, self.router, &mut self.options)?;
        if self.options.external.is_some() && self.router.kind == Kind::Udp {
            return Err("a UDP route cannot lead to a URL; hint: set a service's `address`".into());
        }
        Ok(())
    }

    /// Turns the route into one that answers 503.
    pub(super) fn refuse(&mut self, reason: String) {
        self.error.get_or_insert(reason);
        self.steps.clear();
        self.service = Service::default();
    }

    pub(super) fn namespace(&self) -> &'a str {
        &self.variant.source.namespace
    }

    pub(super) fn job(&self) -> &'a str {
        &self.variant.source.job
    }

    pub(super) fn name(&self) -> String {
        // A `+` starts the suffix of a companion route.
        format!("{}/{}", self.namespace(), self.router.name.replace('+', "%2B"))
    }

    pub(super) fn is_live(&self) -> bool {
        self.variant.is_live() || !self.service.backends.is_empty()
    }

    pub(super) fn is_serving(&self) -> bool {
        self.error.is_none() && self.is_live()
    }
}

/// Whether plain HTTP on `web`, which the router did not name, would evade `websecure`'s middlewares.
pub(super) fn avoids_web(settings: &ExtendedSettings, router: &Router) -> bool {
    router.entry_points.is_empty() && router.tls == Tls::Unset && is_web_open(settings)
}

fn entry(settings: &ExtendedSettings, router: &Router, warnings: &mut Vec<String>) -> Entry {
    if router.kind == Kind::Udp {
        return super::udp::entry(settings, router, warnings);
    }
    let mut names: Vec<&str> = Vec::new();
    for name in &router.entry_points {
        match settings.entry_point(name) {
            Some(found) if names.contains(&found.name.as_str()) => {}
            Some(found) => names.push(&found.name),
            None => warnings.push(format!(
                "unknown entry point {name:?}; hint: use `web` or `websecure`, or add an \
                 `entry_point` or an alias to the agent's `ingress` block"
            )),
        }
    }
    let (is_default, has_tls) = (router.entry_points.is_empty(), router.tls != Tls::Unset);
    if is_default {
        let chosen = &settings.extensions.default_entry_points;
        names = match router.kind {
            Kind::Http if !chosen.is_empty() => chosen.iter().map(String::as_str).collect(),
            Kind::Http => settings.entry_points.iter().map(|it| it.name.as_str()).collect(),
            Kind::Tcp if !has_tls => Vec::new(),
            Kind::Udp => Vec::new(),
            Kind::Own | Kind::Tcp => vec![WEBSECURE],
        };
    }
    let mut entry = Entry::default();
    for name in names {
        let list = match (router.kind, settings.kind(name)) {
            (Kind::Tcp, _) if has_tls => &mut entry.secure,
            (Kind::Tcp | Kind::Udp, EntryKind::Tcp) => &mut entry.plain,
            (Kind::Own | Kind::Http, EntryKind::Tcp) => {
                let text = format!("the entry point {name:?} serves only TCP routes");
                warnings.extend((!is_default).then_some(text));
                continue;
            }
            (_, EntryKind::Https) => &mut entry.secure,
            (Kind::Tcp, _) => {
                let needed = "a TCP router without TLS needs `protocol = \"tcp\"`";
                warnings.push(format!("the entry point {name:?} serves HTTP, and {needed}"));
                continue;
            }
            _ if has_tls => &mut entry.secure,
            (_, EntryKind::Redirect) => &mut entry.redirect,
            (_, EntryKind::Http) => &mut entry.plain,
        };
        list.push(name.to_owned());
    }
    let has = |list: &[String], name: &str| list.iter().any(|it| it == name);
    if router.kind != Kind::Tcp && has(&entry.secure, WEBSECURE) {
        if router.guard.login.is_some() {
            entry.redirect.append(&mut entry.plain);
        }
        if avoids_web(settings, router) {
            entry.plain.retain(|name| name != WEB);
        }
        if !has(&entry.plain, WEB) && !has(&entry.redirect, WEB) {
            entry.redirect.push(WEB.to_owned());
        }
    }
    entry
}

fn service(
    all: &[Variant<'_>],
    variant: &Variant<'_>,
    router: &Router,
    options: &mut RouteOptions,
) -> Result<Service, String> {
    let providers = match &router.target {
        Target::Nothing => return Ok(Service::default()),
        Target::Own(upstream) => vec![(variant, upstream)],
        Target::Agent(name) => {
            return Err(format!(
                "unknown service \"{}@file\"; hint: define `service {name:?} {{ url = … }}` in the \
                 agent's `ingress` block",
                name.escape_debug()
            ));
        }
        Target::Named(key) => providers(all, variant, key)?,
    };
    if let Some((other, _)) = providers.iter().find(|it| !router.guard.includes(&it.0.tags.guard)) {
        return Err(format!(
            "it would bypass the restrictions of the service {:?}; hint: copy that service's \
             `ingress.` tags",
            other.source.name
        ));
    }
    let Some(&(first, upstream)) = providers.first() else { return Ok(Service::default()) };
    options.proxy_protocol = upstream.proxy_protocol;
    let host = |of: &Upstream| of.server.as_ref().map(|server| server.host.clone());
    options.external = host(upstream);
    let alike = providers.iter().filter(|(_, other)| {
        other.protocol == upstream.protocol
            && host(other) == options.external
            && other.proxy_protocol == upstream.proxy_protocol
    });
    let backends: Vec<_> =
        alike.flat_map(|(variant, its)| external_service::backends(variant, its)).collect();
    if let Some(instance) = first.instances.iter().find(|it| it.healthy && backends.is_empty()) {
        let address = instance.address.ip();
        return Err(if is_dialable(address) {
            "the service has no port; hint: set `port` in the `service` block".to_owned()
        } else {
            format!("the ingress does not connect to the service's address {address}")
        });
    }
    Ok(Service {
        backends,
        protocol: upstream.protocol,
        rewrite_host: upstream.rewrite_host,
        sticky_cookie: upstream.sticky_cookie.clone(),
        reconnects: false,
    })
}

/// Returns the variants behind one of Traefik's services. The first decides its options.
fn providers<'a>(
    all: &'a [Variant<'a>],
    user: &'a Variant<'a>,
    key: &str,
) -> Result<Vec<(&'a Variant<'a>, &'a Upstream)>, String> {
    charge(all.len()).ok_or(EXCEEDED)?;
    let own = user.tags.services.get(key);
    let invalid = |reason: &String| format!("invalid service {key:?}: {reason}");
    let own = own.map(Result::as_ref).transpose().map_err(invalid)?;
    let mut found: Vec<_> = all
        .iter()
        .filter(|it| it.source.namespace == user.source.namespace)
        .filter_map(|it| Some((it, it.tags.services.get(key)?.as_ref().ok()?)))
        .collect();
    found.sort_by_key(|(it, _)| std::cmp::Reverse((it.is_live(), it.newest)));
    if let Some(own) = own {
        // A canary or an older version gets traffic only through the routers in its own tags.
        found.retain(|(it, its)| own.is_declared && its.is_declared && !it.is_same_service(user));
        found.insert(0, (user, own));
    }
    if found.is_empty() {
        return Err(format!("no tags in the namespace define a valid service {key:?}"));
    }
    Ok(found)
}
