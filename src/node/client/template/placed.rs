//! The view of the catalog in which health does not count.
//!
//! A template that restarts its task, or that the task reads only once, lists the instances of
//! [`crate::discovery::placed`]. Neither a failed check nor a restart changes those, so neither causes
//! a restart. Other templates follow health, except for a service that has had no healthy instance
//! since the task started.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::AllocId;
use stead_model::consul::{self, HealthStatus, Response, ServiceEntry};
use stead_model::task::Template;
use stead_template::{DataResult, Dependency, ExternalData, ExternalQuery};

use super::change_mode::ChangeAction;
use super::data_cache::DataCache;
use super::external_cache::SERVICE_ID_PREFIX;
use crate::discovery::placed::{PlacedQuery, PlacedServices};
use crate::upstream::WatchResult;

/// End of the names and IDs of the Connect sidecars in a real Consul.
const SIDECAR_SUFFIX: &str = "-sidecar-proxy";

/// Whether a running task can take up a change of the template's output.
pub(super) fn reloads(template: &Template) -> bool {
    !template.once && !template.envvars && ChangeAction::of([template]) != ChangeAction::Restart
}

/// Something that a template reads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Read {
    Native(Dependency),
    External(ExternalQuery),
}

impl Read {
    /// Returns the query of its placed instances, if it lists services.
    pub(super) fn query(&self, namespace: &str) -> Option<PlacedQuery> {
        let (namespace, name) = match self {
            Self::Native(Dependency::Service(name, _)) => (Some(namespace), Some(name)),
            Self::Native(Dependency::Services(_)) => (Some(namespace), None),
            Self::External(ExternalQuery::Consul(request)) => match &request.query {
                consul::Query::Service(name) => (None, Some(name)),
                consul::Query::Services | consul::Query::Node(_) => (None, None),
                _ => return None,
            },
            Self::Native(_) | Self::External(_) => return None,
        };
        Some(PlacedQuery {
            namespace: namespace.map(str::to_owned),
            name: name.cloned(),
            reader: None,
        })
    }

    /// Whether it is a service that is known to have no healthy instance.
    fn is_down(&self, live: &DataCache) -> bool {
        match self {
            Self::Native(it) => {
                matches!(live.get(it), Some(WatchResult::Service(all)) if all.is_empty())
            }
            Self::External(query) => matches!(
                live.external.data(query).map(Arc::as_ref),
                Some(ExternalData::Consul(Response::Service(all)))
                    if all.iter().all(|it| it.status() != HealthStatus::Passing)
            ),
        }
    }
}

/// The state of a query.
#[derive(Debug, Default)]
enum Answer {
    #[default]
    Pending,
    Known(PlacedServices),
    /// The servers run an earlier release, so the live catalog applies.
    Unsupported,
}

/// One read whose query is in flight.
#[derive(Debug, Default)]
struct Listing {
    answer: Answer,
    /// Whether the service has had no healthy instance since the task started.
    is_warming: bool,
    /// The view of a query of Consul.
    merged: Option<Arc<ExternalData>>,
}

/// The placed instances that the templates of one task read.
#[derive(Debug, Default)]
pub(super) struct PlacedCache {
    listings: BTreeMap<Read, Listing>,
    /// Whether Consul is a real one, which may also have the tasks of another cluster.
    pub is_remote: bool,
}

impl PlacedCache {
    /// Adds a read if `templates` need its placed instances. Returns whether to begin its query.
    pub(super) fn watch(
        &mut self,
        read: &Read,
        live: &DataCache,
        templates: &[Template],
        is_starting: bool,
    ) -> bool {
        let is_warming = is_starting && read.is_down(live);
        if !is_warming && templates.iter().all(reloads) {
            return false;
        }
        let is_new = !self.listings.contains_key(read);
        self.listings.entry(read.clone()).or_default().is_warming |= is_warming;
        is_new
    }

    /// Stores a result, or drops a read that `templates` no longer need. Returns whether to renew
    /// its query.
    pub(super) fn insert(
        &mut self,
        read: &Read,
        result: Option<PlacedServices>,
        templates: &[Template],
    ) -> bool {
        let listing =
            self.listings.remove(read).filter(|it| it.is_warming || !templates.iter().all(reloads));
        let Some(listing) = listing else { return false };
        let answer = result.map_or(Answer::Unsupported, Answer::Known);
        self.listings.insert(read.clone(), Listing { answer, ..listing });
        true
    }

    pub(super) fn remove(&mut self, read: &Read) {
        self.listings.remove(read);
    }

    /// Derives the views from the `live` catalog.
    pub(super) fn update(&mut self, live: &DataCache) {
        for (read, listing) in &mut self.listings {
            listing.is_warming &= read.is_down(live);
            let Answer::Known(placed) = &listing.answer else { continue };
            listing.is_warming &= !placed.native.is_empty() || !placed.consul.is_empty();
            let Read::External(query @ ExternalQuery::Consul(request)) = read else { continue };
            let is_here = |it: &&ServiceEntry| {
                !self.is_remote
                    || request.datacenter.as_ref().is_none_or(|own| *own == it.node.datacenter)
            };
            let merge = Merge {
                placed: placed.consul.iter().filter(is_here).collect(),
                is_remote: self.is_remote,
            };
            let old = response(listing.merged.as_ref());
            let merged = response(live.external.data(query))
                .map(|live| merge.apply(live, old.unwrap_or(live)));
            listing.merged = merged.map(|it| Arc::new(ExternalData::Consul(it)));
        }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.listings.values().any(|it| matches!(it.answer, Answer::Pending))
    }

    /// Returns the allocations whose stop must wait for this view.
    pub(super) fn instances(&self) -> impl Iterator<Item = AllocId> {
        let known = self.listings.values().filter_map(|it| match &it.answer {
            Answer::Known(placed) => Some(&placed.registered),
            Answer::Pending | Answer::Unsupported => None,
        });
        known.flatten().cloned()
    }

    /// Returns the view of `read` for a template, or `None` if the live catalog applies.
    fn view<T>(
        &self,
        read: &Read,
        reloads: bool,
        pick: impl FnOnce(&Listing, &PlacedServices) -> Option<T>,
    ) -> Option<DataResult<T>> {
        let listing = self.listings.get(read).filter(|it| it.is_warming || !reloads)?;
        match &listing.answer {
            Answer::Pending => Some(DataResult::NotYet),
            Answer::Known(placed) => pick(listing, placed).map(DataResult::Known),
            Answer::Unsupported => None,
        }
    }

    /// Like [`Self::view`], for the native catalog.
    pub(super) fn native<T>(
        &self,
        dependency: &Dependency,
        reloads: bool,
        pick: impl Fn(&WatchResult) -> Option<T>,
    ) -> Option<DataResult<T>> {
        self.view(&Read::Native(dependency.clone()), reloads, |_, placed| {
            if matches!(dependency, Dependency::Service(..)) {
                return pick(&WatchResult::Service(placed.native.clone()));
            }
            let mut names: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
            for it in &placed.native {
                names.entry(it.service_name.clone()).or_default().extend(it.tags.clone());
            }
            pick(&WatchResult::Services(names))
        })
    }

    /// Like [`Self::view`], for Consul's catalog.
    pub(super) fn external(
        &self,
        query: &ExternalQuery,
        reloads: bool,
    ) -> Option<DataResult<Arc<ExternalData>>> {
        self.view(&Read::External(query.clone()), reloads, |listing, _| listing.merged.clone())
    }
}

fn response(data: Option<&Arc<ExternalData>>) -> Option<&Response> {
    let ExternalData::Consul(response) = &**data? else { return None };
    Some(response)
}

/// Combines the placed instances with the other services in Consul's catalog.
struct Merge<'a> {
    placed: Vec<&'a ServiceEntry>,
    is_remote: bool,
}

impl Merge<'_> {
    /// Whether a live instance stays, because the placed ones cannot include it.
    fn is_foreign(&self, id: &str) -> bool {
        let may_be_placed = !self.is_remote && id.starts_with(SERVICE_ID_PREFIX);
        !may_be_placed && self.placed.iter().all(|it| it.service.id != id)
    }

    /// Returns the view of `live`. `old` is the previous view.
    fn apply(&self, live: &Response, old: &Response) -> Response {
        let mut view = live.clone();
        match (&mut view, old) {
            (Response::Service(all), Response::Service(old)) => *all = self.instances(all, old),
            (Response::Services(all), Response::Services(old)) => {
                for ServiceEntry { service, .. } in &self.placed {
                    let tags = all.entry(service.service.clone()).or_default();
                    *tags = Vec::from_iter(
                        tags.iter().chain(&service.tags).cloned().collect::<BTreeSet<_>>(),
                    );
                    let sidecar = format!("{}{SIDECAR_SUFFIX}", service.service);
                    if let Some(tags) = old.get(&sidecar) {
                        all.entry(sidecar).or_insert_with(|| tags.clone());
                    }
                }
            }
            (Response::Node(Some(found)), _) => {
                found.services.retain(|_, it| self.is_foreign(&it.id));
                let own = self.placed.iter().filter(|it| it.node.node == found.node.node);
                found.services.extend(own.map(|it| (it.service.id.clone(), it.service.clone())));
            }
            _ => {}
        }
        view
    }

    fn instances(&self, live: &[ServiceEntry], old: &[ServiceEntry]) -> Vec<ServiceEntry> {
        let mut all: Vec<_> =
            live.iter().filter(|it| self.is_foreign(&it.service.id)).cloned().collect();
        for entry in &mut all {
            // An instance on a dead node, or in maintenance, is not meant to run.
            entry.checks.retain(|it| {
                it.service_id.is_empty() || it.check_id.starts_with("_service_maintenance")
            });
        }
        for mut entry in self.placed.iter().copied().cloned() {
            let known = live.iter().chain(old).find(|it| it.service.id == entry.service.id);
            // Only a real Consul has its own name for the node, and the overridden tags.
            if let Some(known) = known.filter(|_| self.is_remote) {
                entry.node.clone_from(&known.node);
                if entry.service.enable_tag_override {
                    entry.service.tags.clone_from(&known.service.tags);
                }
            }
            all.push(entry);
        }
        all
    }
}
