//! Resolves the names of a route's middlewares.
//!
//! Pure: no I/O, clock or randomness.

use super::auth_server;
use super::share::EXCEEDED;
use super::variant::Variant;
use crate::allowance::{charge, charge_copy};
use crate::extensions::ExtendedSettings;
use crate::middleware::Middleware;
use crate::middleware::login::{Access, Login};
use crate::middleware::parse::{Definition, MAX_CHAIN_DEPTH, MAX_STEPS};
use crate::settings::Settings;
use crate::tags::{Kind, Router};

/// The names of middlewares, each with its steps.
pub(super) type ByName = Vec<(String, Vec<Middleware>)>;

/// Returns the middlewares of `router`, which belongs to `variant`.
pub(super) fn of_router(
    settings: &ExtendedSettings,
    all: &[Variant<'_>],
    variant: &Variant<'_>,
    router: &Router,
) -> Result<Vec<Middleware>, String> {
    let mut resolver = Resolver { settings, all, kind: router.kind, steps: Vec::new(), count: 0 };
    if router.guard.private {
        resolver.steps.push(Middleware::IpAllowList(settings.private_ranges.clone()));
    }
    resolver.steps.extend(router.inherited.iter().flat_map(|(_, steps)| steps).cloned());
    for name in &router.middlewares {
        resolver.add(name, variant, 0)?;
    }
    let mut steps = resolver.steps;
    if let Some(names) = &router.guard.login {
        let is_first = |step: &&Middleware| {
            matches!(step, Middleware::IpAllowList(_) | Middleware::RedirectScheme { .. })
        };
        let position = steps.iter().take_while(is_first).count();
        steps.insert(position, login(variant, names));
    }
    steps.extend(router.strip.clone().map(|prefix| Middleware::StripPrefix(vec![prefix])));
    if router.kind.is_transport()
        && !steps.iter().all(|it| matches!(it, Middleware::IpAllowList(_)))
    {
        return Err("a TCP or UDP route can have only IP allow-lists, and no login".to_owned());
    }
    Ok(steps)
}

/// Returns the steps of each middleware that `router` names.
pub(super) fn by_name(
    settings: &ExtendedSettings,
    all: &[Variant<'_>],
    variant: &Variant<'_>,
    router: &Router,
) -> Result<ByName, String> {
    let mut resolver = Resolver { settings, all, kind: router.kind, steps: Vec::new(), count: 0 };
    let resolve = |name: &String| {
        resolver.add(name, variant, 0)?;
        charge_copy(&resolver.steps).ok_or(EXCEEDED)?;
        Ok((name.clone(), std::mem::take(&mut resolver.steps)))
    };
    router.middlewares.iter().map(resolve).collect()
}

/// Returns the steps of a middleware in the agent's configuration.
pub(super) fn of_agent(
    settings: &Settings,
    all: &[Variant<'_>],
    name: &str,
) -> Result<Vec<Middleware>, String> {
    let Some(mut steps) = settings.middlewares.get(name).cloned() else {
        return Err(format!(
            "unknown middleware {name:?}; hint: define `middleware {name:?} {{ … }}` in the \
             agent's `ingress` block"
        ));
    };
    for step in &mut steps {
        if let Middleware::ForwardAuth(auth) = step {
            auth_server::of_agent(auth, all)
                .map_err(|reason| format!("the middleware {name:?} cannot work: {reason}"))?;
        }
    }
    Ok(steps)
}

/// Returns whether `step` is an allow-list of private addresses.
pub(super) fn admits_only_private(settings: &Settings, step: &Middleware) -> bool {
    let Middleware::IpAllowList(ranges) = step else { return false };
    ranges.iter().all(|range| settings.private_ranges.iter().any(|it| it.contains(range)))
}

fn login(variant: &Variant<'_>, names: &[String]) -> Middleware {
    let roles = names.iter().filter_map(|name| name.strip_prefix("role:"));
    Middleware::Login(Login::new(Access {
        namespace: variant.source.namespace.clone(),
        job: variant.source.job.clone(),
        policies: names.iter().filter(|name| !name.starts_with("role:")).cloned().collect(),
        roles: roles.map(str::to_owned).collect(),
    }))
}

struct Resolver<'a> {
    settings: &'a ExtendedSettings,
    all: &'a [Variant<'a>],
    kind: Kind,
    steps: Vec<Middleware>,
    /// The number of middlewares so far, without chains.
    count: usize,
}

impl<'a> Resolver<'a> {
    /// Appends the middleware that the tags of `user` refer to as `reference`.
    fn add(&mut self, reference: &str, user: &'a Variant<'a>, depth: usize) -> Result<(), String> {
        if depth > MAX_CHAIN_DEPTH || self.count >= MAX_STEPS {
            return Err(format!(
                "a chain contains itself, or there are more than {MAX_CHAIN_DEPTH} levels of chains \
                 or {MAX_STEPS} middlewares"
            ));
        }
        let lower = reference.to_ascii_lowercase();
        let (name, provider) = lower.split_once('@').unwrap_or((lower.as_str(), ""));
        let prefers_agent = provider == "file"
            || self.kind == Kind::Own && self.settings.middlewares.contains_key(name);
        let key = self.kind.key(name);
        let owner = if prefers_agent { None } else { self.owner(&key, user)? };
        let Some((owner, definition)) =
            owner.and_then(|it| Some((it, it.tags.middlewares.get(&key)?)))
        else {
            self.count += 1;
            self.steps.extend(of_agent(self.settings, self.all, name)?);
            return Ok(());
        };
        let invalid = |reason: &str| format!("invalid middleware {reference:?}: {reason}");
        match definition.as_ref().map_err(|reason| invalid(reason))? {
            Definition::Chain(names) => {
                return names.iter().try_for_each(|name| self.add(name, owner, depth + 1));
            }
            Definition::Steps(steps) => {
                self.count += 1;
                for mut step in steps.iter().cloned() {
                    if let Middleware::ForwardAuth(auth) = &mut step {
                        let allowed = &self.settings.extensions.auth_origins;
                        auth_server::of_job(auth, owner, self.all, allowed)
                            .map_err(|why| invalid(&why))?;
                    }
                    self.steps.push(step);
                }
            }
        }
        Ok(())
    }

    /// Finds the tags that define a middleware: the user's own, its job's, or its namespace's.
    fn owner(&self, key: &str, user: &'a Variant<'a>) -> Result<Option<&'a Variant<'a>>, String> {
        if user.tags.middlewares.contains_key(key) {
            return Ok(Some(user));
        }
        charge(self.all.len()).ok_or(EXCEEDED)?;
        let mut found: Vec<&Variant<'_>> = self.all.iter().collect();
        found.retain(|it| {
            it.source.namespace == user.source.namespace && it.tags.middlewares.contains_key(key)
        });
        // The current definition of each job comes first.
        found.sort_by_key(|&it| (&it.source.job, std::cmp::Reverse((it.is_live(), it.newest))));
        found.dedup_by(|a, b| a.source.job == b.source.job);
        if let Some(own) = found.iter().find(|it| it.source.job == user.source.job) {
            return Ok(Some(*own));
        }
        let differs = |pair: &&[&Variant<'_>]| {
            pair[0].tags.middlewares.get(key) != pair[1].tags.middlewares.get(key)
        };
        match found.windows(2).find(differs) {
            Some([a, b]) => Err(format!(
                "the jobs {:?} and {:?} define the middleware {key:?} differently; hint: rename one",
                a.source.job, b.source.job
            )),
            _ => Ok(found.first().copied()),
        }
    }
}
