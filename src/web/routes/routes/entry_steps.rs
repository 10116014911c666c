//! Puts the middlewares of each entry point in front of those of its routes.
//!
//! They become part of the routes, so that a proxy of any release enforces them. A route whose
//! entry points differ is copied for each.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use super::variant::Variant;
use super::{Problem, RouteInfo, Routes, steps};
use crate::extensions::{EntryDefaults, ExtendedRoutes, ExtendedSettings, RouteOptions};
use crate::middleware::Middleware;
use crate::settings::{WEB, WEBSECURE};
use crate::table::{HttpRoute, TcpRoute};

/// Precedes the entry point in the name of a route's copy.
const COPY_MARK: &str = "+@";

/// Returns the name of the route that `name` is a copy of, or else `name`.
pub fn original_name(name: &str) -> &str {
    name.split_once(COPY_MARK).map_or(name, |(original, _)| original)
}

impl ExtendedSettings {
    /// Returns whether the middlewares of an entry point restrict access.
    pub fn restricts(&self, entry_point: &str) -> bool {
        let defaults = self.extensions.entry_defaults.get(entry_point);
        let names = defaults.into_iter().flat_map(|it| &it.middlewares);
        names.filter_map(|name| self.middlewares.get(name)).flatten().any(Middleware::checks_client)
    }
}

/// Returns whether middlewares restrict `websecure`, and nothing restricts `web`.
pub(super) fn is_web_open(settings: &ExtendedSettings) -> bool {
    settings.restricts(WEBSECURE)
        && !settings.restricts(WEB)
        && settings.entry_point(WEB).is_some_and(|web| !web.private)
}

/// The entry points of a route that treat it alike.
struct Part<'a> {
    name: String,
    entry_points: Vec<String>,
    /// The entry point that `defaults` belong to.
    source: String,
    defaults: Option<&'a EntryDefaults>,
}

/// The effect on the description of a route.
#[derive(Default)]
struct Effect {
    middlewares: Vec<String>,
    has_public_part: bool,
    error: Option<String>,
}

struct Rewriter<'a> {
    settings: &'a ExtendedSettings,
    /// By the name of the entry point.
    steps: BTreeMap<&'a str, Result<Vec<Middleware>, String>>,
    options: &'a mut BTreeMap<String, RouteOptions>,
    /// By [`RouteInfo::name`].
    effects: BTreeMap<String, Effect>,
}

pub(super) fn apply(settings: &ExtendedSettings, all: &[Variant<'_>], to: &mut ExtendedRoutes) {
    let defaults = &settings.extensions.entry_defaults;
    if defaults.is_empty() {
        return;
    }
    let resolve = |defaults: &EntryDefaults| {
        let lists = defaults.middlewares.iter().map(|name| steps::of_agent(settings, all, name));
        lists.collect::<Result<Vec<_>, _>>().map(|lists| lists.concat())
    };
    let mut rewriter = Rewriter {
        settings,
        steps: defaults.iter().map(|(name, its)| (name.as_str(), resolve(its))).collect(),
        options: &mut to.extensions.routes,
        effects: BTreeMap::new(),
    };
    let Routes { http, tcp, info, problems, .. } = &mut to.base;
    *http = http.iter().flat_map(|route| rewriter.http(route)).collect();
    *tcp = tcp.iter().flat_map(|route| rewriter.tcp(route)).collect();
    for info in info {
        let effect = rewriter.effects.remove(&info.name);
        problems.extend(effect.and_then(|effect| effect.describe(info)));
    }
}

impl Effect {
    fn describe(mut self, info: &mut RouteInfo) -> Option<Problem> {
        info.private |= !self.has_public_part;
        self.middlewares.append(&mut info.middlewares);
        info.middlewares = self.middlewares;
        let error = self.error.filter(|_| info.error.is_none())?;
        Some(Problem {
            message: format!("route {:?} is not served: {}", info.name, info.error.insert(error)),
            namespace: info.namespace.clone(),
            job: info.job.clone(),
            service: info.service.clone(),
            route: info.name.clone(),
        })
    }
}

impl<'a> Rewriter<'a> {
    /// Divides a route's entry points, and gives each part the route's options.
    fn parts(&mut self, route: &str, entry_points: &[String], tls: bool) -> Vec<Part<'a>> {
        let (settings, mut parts) = (self.settings, Vec::<Part<'a>>::new());
        for entry_point in entry_points {
            // A router with `tls` is by default also on `web`, where few operators expect TLS.
            let inherits = tls && entry_point == WEB && is_web_open(settings);
            let source = if inherits { WEBSECURE.to_owned() } else { entry_point.clone() };
            let defaults = settings.extensions.entry_defaults.get(&source);
            if let Some(part) = parts.iter_mut().find(|part| part.defaults == defaults) {
                part.entry_points.push(entry_point.clone());
                continue;
            }
            let mut name = route.to_owned();
            if !parts.is_empty() {
                name.extend([COPY_MARK, entry_point.as_str()]);
                let options = self.options.get(route).cloned();
                self.options.extend(options.map(|options| (name.clone(), options)));
            }
            parts.push(Part { name, entry_points: vec![entry_point.clone()], source, defaults });
        }
        parts
    }

    /// Records that `part` gets `steps`.
    fn effect(&mut self, part: &Part<'_>, steps: &[Middleware]) -> &mut Effect {
        let (settings, name) = (self.settings, original_name(&part.name));
        let name = name.trim_end_matches("+http").trim_end_matches("+plain");
        let is_private = |name: &String| settings.entry_point(name).is_some_and(|it| it.private);
        let effect = self.effects.entry(name.to_owned()).or_default();
        effect.has_public_part |= !part.entry_points.iter().all(is_private)
            && !steps.iter().any(|step| steps::admits_only_private(settings, step));
        effect
    }

    fn http(&mut self, route: &HttpRoute) -> Vec<HttpRoute> {
        let only_redirects = matches!(route.middlewares[..], [Middleware::RedirectScheme { .. }])
            && !route.tls
            && route.service.backends.is_empty();
        let mut copies = Vec::new();
        for part in self.parts(&route.name, &route.entry_points, route.tls) {
            let first = part.source.as_str();
            let steps = self.steps.get(first).cloned().unwrap_or_else(|| Ok(Vec::new()));
            if !only_redirects {
                let effect = self.effect(&part, steps.as_deref().unwrap_or_default());
                for name in part.defaults.iter().flat_map(|it| &it.middlewares) {
                    if !effect.middlewares.contains(name) {
                        effect.middlewares.push(name.clone());
                    }
                }
                if let Err(reason) = &steps {
                    effect.error = Some(format!("on the entry point {first:?}, {reason}"));
                }
            }
            let steps = steps.unwrap_or_else(|_| vec![Middleware::IpAllowList(Vec::new())]);
            let (own, service) = (route.middlewares.clone(), route.service.clone());
            // No password is requested before the redirect to HTTPS. The steps still apply behind
            // a proxy whose client used HTTPS.
            let middlewares = if only_redirects { [own, steps] } else { [steps, own] }.concat();
            if part.defaults.is_some_and(|it| it.keep_slashes) {
                self.options.entry(part.name.clone()).or_default().keep_slashes = true;
            }
            let (Part { name, entry_points, .. }, rule) = (part, route.rule.clone());
            copies.push(HttpRoute {
                name,
                entry_points,
                tls: route.tls,
                rule,
                middlewares,
                service,
            });
        }
        copies
    }

    /// Of the middlewares, only allow-lists apply to connections.
    fn tcp(&mut self, route: &TcpRoute) -> Vec<TcpRoute> {
        let (settings, mut copies) = (self.settings, Vec::new());
        for part in self.parts(&route.name, &route.entry_points, false) {
            let names = part.defaults.iter().flat_map(|it| &it.middlewares);
            let steps: Vec<Middleware> = names
                .filter_map(|name| settings.middlewares.get(name))
                .flatten()
                .cloned()
                .collect();
            self.effect(&part, &steps);
            let Part { name, entry_points, .. } = part;
            let mut copy = TcpRoute { name, entry_points, ..route.clone() };
            for step in steps {
                if let Middleware::IpAllowList(ranges) = step {
                    copy.allow_lists.push(ranges);
                }
            }
            copies.push(copy);
        }
        copies
    }
}
