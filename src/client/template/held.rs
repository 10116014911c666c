//! The view of the catalog for templates that restart their task.
//!
//! It differs from the live catalog for the services that such a restart can interrupt: those of the
//! allocation itself, and those that `cycle` finds. Once listed, they stay listed with their best
//! health for as long as their allocation has them. A restart therefore causes no other restart.
//!
//! ```text
//!  live ──an instance is lost──▶ previous view; query the servers ──not dependent──▶ live
//!    ▲                                      │ dependent
//!    └────it is back, or was stopped──── held; the query blocks
//! ```
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::consul::Response;
use stead_model::{AllocId, Allocation, CheckStatus, Registration, ServiceRegistration, Task};
use stead_template::{Dependency, ExternalData, ExternalQuery};

use super::data_cache::DataCache;
use super::{cycle, external_cache};
use crate::alloc::registration::RegistrationContext;
use crate::upstream::WatchResult;

/// The reason why a template's data has changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    #[default]
    None,
    /// A service of the task itself was registered or became healthy.
    Own,
    Other,
}

/// The services of a task's allocation.
#[derive(Debug, Clone, Default)]
pub(super) struct OwnServices {
    all: Vec<Registration>,
    /// Those that no other task can provide.
    exclusive: Vec<Registration>,
    /// Those of the task and its group, which `nomadService` lists before the task starts.
    listed: Vec<ServiceRegistration>,
}

impl OwnServices {
    /// Returns no services unless `task` has a template that restarts it.
    pub(super) fn of(context: RegistrationContext<'_>, task: &str) -> Self {
        let tasks = || context.alloc.group().into_iter().flat_map(|group| &group.tasks);
        if !tasks().any(|it| it.name == task && it.templates.iter().any(cycle::restarts)) {
            return Self::default();
        }
        let serves =
            |it: &Task| !it.is_built_in() && it.lifecycle.as_ref().is_none_or(|it| it.sidecar);
        let is_alone = tasks().all(|it| it.name == task || !serves(it));
        let all = cycle::declared(context);
        let select = |with_group: bool| -> Vec<Registration> {
            let own = all.iter().filter(|it| it.task == task || (with_group && it.task.is_empty()));
            own.map(|it| Registration { status: CheckStatus::Success, ..it.clone() }).collect()
        };
        let registered = Allocation { services: select(true), ..context.alloc.clone() };
        let (exclusive, listed) = (select(is_alone), registered.service_registrations().collect());
        Self { all, exclusive, listed }
    }
}

/// A selection of services.
#[derive(Debug, Clone, Copy)]
enum Selection<'a> {
    All,
    Only(&'a [Registration]),
}

/// Returns the ID or name of the service that a Connect sidecar belongs to, or else `text`.
fn parent(text: &str) -> &str {
    text.strip_suffix("-sidecar-proxy").unwrap_or(text)
}

impl Selection<'_> {
    fn has(self, matches: impl Fn(&Registration) -> bool) -> bool {
        match self {
            Self::All => true,
            Self::Only(services) => services.iter().any(matches),
        }
    }

    fn has_id(self, id: &str) -> bool {
        self.has(|it| it.id == parent(id))
    }

    fn has_name(self, name: &str) -> bool {
        self.has(|it| it.name == parent(name))
    }

    fn has_tag(self, name: &str, tag: &String) -> bool {
        self.has(|it| it.name == parent(name) && it.tags.contains(tag))
    }
}

/// Returns `live` with the `kept` services of `old`.
fn hold_native(live: &WatchResult, old: &WatchResult, kept: Selection<'_>) -> WatchResult {
    let mut view = live.clone();
    match (&mut view, old) {
        (WatchResult::Service(all), WatchResult::Service(old)) => {
            all.extend(old.iter().filter(|it| kept.has_id(&it.id)).cloned());
            all.sort_by(|a, b| a.id.cmp(&b.id));
            all.dedup_by(|a, b| a.id == b.id);
        }
        (WatchResult::Services(all), WatchResult::Services(old)) => {
            for (name, tags) in old.iter().filter(|(name, _)| kept.has_name(name)) {
                let tags = tags.iter().filter(|tag| kept.has_tag(name, tag));
                all.entry(name.clone()).or_default().extend(tags.cloned());
            }
        }
        _ => {}
    }
    view
}

/// Like [`hold_native`], for Consul's catalog.
fn hold_consul(live: &Response, old: &Response, kept: Selection<'_>) -> Response {
    let mut view = live.clone();
    match (&mut view, old) {
        (Response::Service(all), Response::Service(old)) => {
            for entry in old.iter().filter(|it| kept.has_id(&it.service.id)) {
                let (id, node) = (&entry.service.id, &entry.node.node);
                match all.iter_mut().find(|it| it.service.id == *id && it.node.node == *node) {
                    Some(new) if new.status() > entry.status() => {
                        new.checks.clone_from(&entry.checks);
                    }
                    Some(_) => {}
                    None => all.push(entry.clone()),
                }
            }
        }
        (Response::Services(all), Response::Services(old)) => {
            for (name, tags) in old.iter().filter(|(name, _)| kept.has_name(name)) {
                let new = all.entry(name.clone()).or_default();
                let lost = tags.iter().filter(|tag| !new.contains(tag) && kept.has_tag(name, tag));
                let mut lost: Vec<String> = lost.cloned().collect();
                new.append(&mut lost);
            }
        }
        (Response::Node(Some(node)), Response::Node(Some(old))) => {
            for (key, service) in old.services.iter().filter(|(_, it)| kept.has_id(&it.id)) {
                node.services.entry(key.clone()).or_insert_with(|| service.clone());
            }
        }
        _ => {}
    }
    view
}

/// Returns `response` without the services in `own`, or `None` if it then has no instances.
fn without(response: &Response, own: Selection<'_>) -> Option<Response> {
    let mut rest = response.clone();
    if let Response::Service(all) = &mut rest {
        all.retain(|it| !own.has_id(&it.service.id));
        all.first()?;
    } else if let Response::Services(all) = &mut rest {
        all.retain(|name, tags| {
            tags.retain(|tag| !own.has_tag(name, tag));
            !(tags.is_empty() && own.has_name(name))
        });
    } else if let Response::Node(Some(node)) = &mut rest {
        node.services.retain(|_, it| !own.has_id(&it.id));
    }
    Some(rest)
}

/// Returns the response in `data` if it lists services.
pub(super) fn listing(data: &ExternalData) -> Option<&Response> {
    let ExternalData::Consul(response) = data else { return None };
    matches!(response, Response::Service(_) | Response::Services(_) | Response::Node(_))
        .then_some(response)
}

/// The view of one task. It is empty, and the live data applies, if the allocation has no services.
#[derive(Debug, Default)]
pub(super) struct HeldServices {
    pub own: OwnServices,
    /// The servers' last result, while a query keeps it current.
    pub dependent: Option<Vec<Registration>>,
    pub native: BTreeMap<Dependency, WatchResult>,
    pub external: BTreeMap<ExternalQuery, Arc<ExternalData>>,
    /// Whether the view has an instance that another allocation has lost.
    pub holds_others: bool,
}

impl HeldServices {
    /// Derives the view from `live` and the previous view. Returns the cause of its change.
    pub(super) fn update(&mut self, live: &DataCache) -> Cause {
        let (native, external) =
            (std::mem::take(&mut self.native), std::mem::take(&mut self.external));
        self.holds_others = false;
        if self.own.all.is_empty() {
            return Cause::Other;
        }
        let mut cause = Cause::None;
        for (dependency, result) in live.known() {
            let Some(own) = self.own_listing(dependency) else { continue };
            let (result, old) = (hold_native(result, &own, Selection::All), native.get(dependency));
            let view = self.next(&result, old, hold_native);
            if old != Some(&view) {
                cause = Cause::Other;
            }
            self.native.insert(dependency.clone(), view);
        }
        for (query, data) in live.external.known() {
            let Some(response) = listing(data) else { continue };
            let old = external.get(query).and_then(|data| listing(data));
            let view = self.next(response, old, hold_consul);
            let own = Selection::Only(&self.own.exclusive);
            if old.and_then(|old| without(old, own)) != without(&view, own) {
                cause = Cause::Other;
            } else if old != Some(&view) {
                cause = cause.max(Cause::Own);
            }
            self.external.insert(query.clone(), Arc::new(ExternalData::Consul(view)));
        }
        cause
    }

    /// Returns the view of one query. It stays `old` until the servers have classified a loss.
    fn next<T: Clone + PartialEq>(
        &mut self,
        live: &T,
        old: Option<&T>,
        hold: fn(&T, &T, Selection<'_>) -> T,
    ) -> T {
        let Some(old) = old else { return live.clone() };
        let with_own = hold(live, old, Selection::Only(&self.own.all));
        let view =
            hold(&with_own, old, self.dependent.as_deref().map_or(Selection::All, Selection::Only));
        let holds_others = view != with_own;
        self.holds_others |= holds_others;
        if holds_others && self.dependent.is_none() { old.clone() } else { view }
    }

    /// Returns the task's part of the result of `dependency`, if that lists services.
    fn own_listing(&self, dependency: &Dependency) -> Option<WatchResult> {
        let own = self.own.listed.iter().cloned();
        if let Dependency::Service(name, _) = dependency {
            return Some(WatchResult::Service(own.filter(|it| it.service_name == *name).collect()));
        }
        matches!(dependency, Dependency::Services(_)).then(|| {
            let mut names: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
            for service in own {
                names.entry(service.service_name).or_default().extend(service.tags);
            }
            WatchResult::Services(names)
        })
    }

    /// Returns the allocations in the view while a loss is not classified, which delays their stop.
    pub(super) fn undecided(&self) -> Vec<AllocId> {
        let mut all = Vec::new();
        if self.holds_others && self.dependent.is_none() {
            for result in self.native.values() {
                if let WatchResult::Service(instances) = result {
                    all.extend(instances.iter().map(|it| it.alloc_id.clone()));
                }
            }
            all.extend(self.external.values().flat_map(|data| external_cache::instances(data)));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dependent_instances_outlast_their_registration() {
        let named = |id: &str| Registration { id: id.to_owned(), ..Registration::default() };
        let list = |ids: &str| {
            let one =
                |id: &str| ServiceRegistration { id: id.into(), ..ServiceRegistration::default() };
            WatchResult::Service(ids.split(' ').map(one).collect())
        };
        let dependency = Dependency::Service("s".to_owned(), None);
        let own = OwnServices { all: vec![named("own")], ..OwnServices::default() };
        let (mut held, mut cache) =
            (HeldServices { own, ..HeldServices::default() }, DataCache::default());
        for (live, dependent, view, holds_others) in [
            ("old own peer", None, "old own peer", false),
            ("old peer", None, "old own peer", false),
            ("new", None, "old own peer", true),
            ("new", Some(vec![named("peer")]), "new own peer", true),
            ("new", Some(Vec::new()), "new own", false),
        ] {
            cache.insert(dependency.clone(), Ok(list(live)));
            held.dependent = dependent;
            held.update(&cache);
            assert_eq!((&held.native[&dependency], held.holds_others), (&list(view), holds_others));
        }
    }
}
