//! Caches the server data that a task's templates depend on, and serves it to the template engine.
//! Files are read on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_driver::TaskDirs;
use stead_model::{
    AllocId, Node, ServiceKey, ServiceRegistration, Variable, VariableKey, VariableMetadata,
};
use stead_template::data_source::InterfaceAddress;
use stead_template::{
    DataResult, DataSource, Dependency, ExternalData, ExternalQuery, VariablePath,
};

use super::config::TemplateConfig;
use super::external_cache::ExternalCache;
use super::paths::ConfinedPath;
use super::placed::PlacedCache;
use super::{host_file, sink};
use crate::fingerprint;
use crate::task::interpolate::Interpolator;
use crate::upstream::{TaskIdentity, WatchQuery, WatchResult};

/// Latest result for each dependency.
#[derive(Debug, Default)]
pub(super) struct DataCache {
    results: BTreeMap<Dependency, Result<WatchResult, String>>,
    pub external: ExternalCache,
}

impl DataCache {
    /// Stores a result. Returns whether it differs from the previous one.
    pub(super) fn insert(
        &mut self,
        dependency: Dependency,
        result: Result<WatchResult, String>,
    ) -> bool {
        let result = match (result, self.results.get(&dependency)) {
            // Keep the stale value instead of an error.
            (Err(_), Some(Ok(_))) => return false,
            (result, _) => result,
        };
        let is_new = self.results.get(&dependency) != Some(&result);
        self.results.insert(dependency, result);
        is_new
    }

    /// Drops a dependency that is no longer used.
    pub(super) fn remove(&mut self, dependency: &Dependency) {
        self.results.remove(dependency);
    }

    /// Returns whether there is a result, even an error.
    pub(super) fn contains(&self, dependency: &Dependency) -> bool {
        self.results.contains_key(dependency)
    }

    /// Returns the value of a dependency.
    pub(super) fn get(&self, dependency: &Dependency) -> Option<&WatchResult> {
        self.results.get(dependency)?.as_ref().ok()
    }

    /// Returns the allocations behind all cached service instances.
    pub(super) fn instances(&self) -> BTreeSet<AllocId> {
        let known = self.results.values().filter_map(|result| match result {
            Ok(WatchResult::Service(instances)) => Some(instances),
            Ok(
                WatchResult::Services(_)
                | WatchResult::Variable(_)
                | WatchResult::Variables(_)
                | WatchResult::Identity(_),
            )
            | Err(_) => None,
        });
        known.flatten().map(|instance| instance.alloc_id.clone()).collect()
    }

    fn result<T>(
        &self,
        dependency: &Dependency,
        pick: impl Fn(&WatchResult) -> Option<T>,
    ) -> DataResult<T> {
        match self.results.get(dependency) {
            None => DataResult::NotYet,
            Some(Err(reason)) => DataResult::Failed(reason.clone()),
            Some(Ok(data)) => pick(data).map_or_else(
                || DataResult::Failed("the servers returned a result of the wrong type".to_owned()),
                DataResult::Known,
            ),
        }
    }
}

/// Returns the server query for a dependency, or `None` if it is local or in another region.
pub(super) fn query_for(
    dependency: &Dependency,
    by: &TaskIdentity,
    namespace: &str,
    region: &str,
) -> Option<WatchQuery> {
    let is_local_region =
        |requested: &Option<String>| requested.as_ref().is_none_or(|requested| requested == region);
    match dependency {
        Dependency::Service(name, at) if is_local_region(at) => {
            Some(WatchQuery::Service(ServiceKey::new(namespace, name.as_str())))
        }
        Dependency::Services(at) if is_local_region(at) => {
            Some(WatchQuery::Services { namespace: namespace.to_owned() })
        }
        Dependency::Variable(location) if location.region == region => {
            let key = VariableKey::new(location.namespace.as_str(), location.path.as_str());
            Some(WatchQuery::Variable { by: by.clone(), key })
        }
        Dependency::Variables(location) if location.region == region => {
            let VariablePath { namespace, path: prefix, .. } = location.clone();
            Some(WatchQuery::Variables { by: by.clone(), namespace, prefix })
        }
        Dependency::Service(..)
        | Dependency::Services(_)
        | Dependency::Variable(_)
        | Dependency::Variables(_)
        | Dependency::Environment
        | Dependency::Addresses
        | Dependency::File(_) => None,
    }
}

/// Data source for the templates of one task.
#[derive(Debug, Clone, Copy)]
pub(super) struct TaskDataSource<'a> {
    pub cache: &'a DataCache,
    /// Replaces the services in `cache`.
    pub placed: &'a PlacedCache,
    /// Whether the task can take up a change of the template that is being rendered.
    pub reloads: bool,
    pub environment: &'a BTreeMap<String, String>,
    pub dirs: &'a TaskDirs,
    pub region: &'a str,
    pub node: &'a Node,
    pub settings: &'a TemplateConfig,
}

impl TaskDataSource<'_> {
    /// Locates a file that a template reads.
    pub(super) fn locate(&self, path: &str) -> ConfinedPath {
        host_file::resolve(path, self.dirs, self.settings)
    }

    fn listing<T>(
        &self,
        dependency: &Dependency,
        pick: impl Fn(&WatchResult) -> Option<T>,
    ) -> DataResult<T> {
        let placed = self.placed.native(dependency, self.reloads, &pick);
        placed.unwrap_or_else(|| self.cache.result(dependency, pick))
    }

    fn foreign_region_error<T>(&self, region: &str) -> Option<DataResult<T>> {
        let reason = format!("region `{region}` is not reachable from region `{}`", self.region);
        (region != self.region).then_some(DataResult::Failed(reason))
    }
}

impl DataSource for TaskDataSource<'_> {
    fn environment(&self, name: &str) -> Option<String> {
        // As in Nomad, `env` also resolves node variables such as `attr.kernel.name`.
        let interpolator =
            Interpolator { node: self.node, region: self.region, env: self.environment };
        let known = || interpolator.value(name).map(str::to_owned);
        self.environment.get(name).cloned().or_else(known)
    }

    fn addresses(&self) -> DataResult<Vec<InterfaceAddress>> {
        DataResult::Known(fingerprint::addresses())
    }

    fn file(&self, path: &str) -> DataResult<Vec<u8>> {
        match sink::read(&self.locate(path)) {
            Ok(bytes) => DataResult::Known(bytes),
            Err(error) => DataResult::Failed(format!("`{path}`: {error}")),
        }
    }

    fn service(&self, name: &str, region: Option<&str>) -> DataResult<Vec<ServiceRegistration>> {
        let dependency = Dependency::Service(name.to_owned(), region.map(str::to_owned));
        let pick = |data: &WatchResult| match data {
            WatchResult::Service(instances) => Some(instances.clone()),
            WatchResult::Services(_)
            | WatchResult::Variable(_)
            | WatchResult::Variables(_)
            | WatchResult::Identity(_) => None,
        };
        region
            .and_then(|region| self.foreign_region_error(region))
            .unwrap_or_else(|| self.listing(&dependency, pick))
    }

    fn services(&self, region: Option<&str>) -> DataResult<BTreeMap<String, BTreeSet<String>>> {
        let dependency = Dependency::Services(region.map(str::to_owned));
        let pick = |data: &WatchResult| match data {
            WatchResult::Services(interpolator) => Some(interpolator.clone()),
            WatchResult::Service(_)
            | WatchResult::Variable(_)
            | WatchResult::Variables(_)
            | WatchResult::Identity(_) => None,
        };
        region
            .and_then(|region| self.foreign_region_error(region))
            .unwrap_or_else(|| self.listing(&dependency, pick))
    }

    fn variable(&self, location: &VariablePath) -> DataResult<Option<Variable>> {
        let pick = |data: &WatchResult| match data {
            WatchResult::Variable(variable) => Some(variable.clone()),
            WatchResult::Service(_)
            | WatchResult::Services(_)
            | WatchResult::Variables(_)
            | WatchResult::Identity(_) => None,
        };
        self.foreign_region_error(&location.region)
            .unwrap_or_else(|| self.cache.result(&Dependency::Variable(location.clone()), pick))
    }

    fn variables(&self, prefix: &VariablePath) -> DataResult<Vec<VariableMetadata>> {
        let pick = |data: &WatchResult| match data {
            WatchResult::Variables(found) => Some(found.clone()),
            WatchResult::Service(_)
            | WatchResult::Services(_)
            | WatchResult::Variable(_)
            | WatchResult::Identity(_) => None,
        };
        self.foreign_region_error(&prefix.region)
            .unwrap_or_else(|| self.cache.result(&Dependency::Variables(prefix.clone()), pick))
    }

    /// A failed query counts as pending, and `missing` reports its cause.
    fn external(&self, query: &ExternalQuery) -> DataResult<Arc<ExternalData>> {
        let live = || {
            self.cache.external.data(query).cloned().map_or(DataResult::NotYet, DataResult::Known)
        };
        self.placed.external(query, self.reloads).unwrap_or_else(live)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_value_is_kept_on_error() {
        let mut cache = DataCache::default();
        let dependency = || Dependency::Services(None);
        assert!(cache.insert(dependency(), Err("away".to_owned())));
        assert!(cache.insert(dependency(), Ok(WatchResult::Services(BTreeMap::new()))));
        assert!(!cache.insert(dependency(), Ok(WatchResult::Services(BTreeMap::new()))));
        assert!(!cache.insert(dependency(), Err("away".to_owned())));
        let pick = |data: &WatchResult| matches!(data, WatchResult::Services(_)).then_some(());
        assert_eq!(cache.result(&dependency(), pick), DataResult::Known(()));
    }

    #[test]
    fn only_server_dependencies_have_a_query() {
        let query =
            |dependency| query_for(&dependency, &TaskIdentity::default(), "default", "global");
        assert!(query(Dependency::Environment).is_none());
        assert!(query(Dependency::Service("a".into(), Some("moon".into()))).is_none());
        let requested = WatchQuery::Service(ServiceKey::new("default", "a"));
        assert_eq!(query(Dependency::Service("a".into(), None)), Some(requested));
    }
}
