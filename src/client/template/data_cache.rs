//! Caches the server data that a task's templates depend on, and serves it to the template engine.
//! Files are read on demand.

use std::collections::{BTreeMap, BTreeSet};

use stead_driver::TaskDirs;
use stead_model::{
    AllocId, Node, ServiceKey, ServiceRegistration, Variable, VariableKey, VariableMetadata,
};
use stead_template::data_source::InterfaceAddress;
use stead_template::{Answer, Dependency, Known, Place};

use super::{paths, sink};
use crate::fingerprint;
use crate::task::interpolate::Names;
use crate::upstream::{Asker, Question, Told};

/// Latest result for each dependency.
#[derive(Debug, Default)]
pub(super) struct Knowledge {
    answers: BTreeMap<Dependency, Result<Told, String>>,
}

impl Knowledge {
    /// Stores a result. Returns whether it differs from the previous one.
    pub(super) fn note(&mut self, of: Dependency, answer: Result<Told, String>) -> bool {
        let answer = match (answer, self.answers.get(&of)) {
            // Keep the stale value instead of an error.
            (Err(_), Some(Ok(_))) => return false,
            (answer, _) => answer,
        };
        let is_new = self.answers.get(&of) != Some(&answer);
        self.answers.insert(of, answer);
        is_new
    }

    /// Drops a dependency that is no longer used.
    pub(super) fn forget(&mut self, of: &Dependency) {
        self.answers.remove(of);
    }

    /// Returns whether there is a result, even an error.
    pub(super) fn has(&self, of: &Dependency) -> bool {
        self.answers.contains_key(of)
    }

    /// Returns the allocations behind all cached service instances.
    pub(super) fn instances(&self) -> BTreeSet<AllocId> {
        let known = self.answers.values().filter_map(|answer| match answer {
            Ok(Told::Service(instances)) => Some(instances),
            Ok(Told::Services(_) | Told::Variable(_) | Told::Variables(_) | Told::Identity(_))
            | Err(_) => None,
        });
        known.flatten().map(|instance| instance.alloc_id.clone()).collect()
    }

    fn answer<T>(&self, of: &Dependency, pick: impl Fn(&Told) -> Option<T>) -> Answer<T> {
        match self.answers.get(of) {
            None => Answer::NotYet,
            Some(Err(reason)) => Answer::Failed(reason.clone()),
            Some(Ok(told)) => pick(told).map_or_else(
                || Answer::Failed("the servers returned a result of the wrong type".to_owned()),
                Answer::Known,
            ),
        }
    }
}

/// Returns the server query for a dependency, or `None` if it is local or in another region.
pub(super) fn question(
    of: &Dependency,
    by: &Asker,
    namespace: &str,
    region: &str,
) -> Option<Question> {
    let is_here = |wanted: &Option<String>| wanted.as_ref().is_none_or(|wanted| wanted == region);
    match of {
        Dependency::Service(name, at) if is_here(at) => {
            Some(Question::Service(ServiceKey::new(namespace, name.as_str())))
        }
        Dependency::Services(at) if is_here(at) => {
            Some(Question::Services { namespace: namespace.to_owned() })
        }
        Dependency::Variable(place) if place.region == region => {
            let key = VariableKey::new(place.namespace.as_str(), place.path.as_str());
            Some(Question::Variable { by: by.clone(), key })
        }
        Dependency::Variables(place) if place.region == region => {
            let Place { namespace, path: prefix, .. } = place.clone();
            Some(Question::Variables { by: by.clone(), namespace, prefix })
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
pub(super) struct World<'a> {
    pub knowledge: &'a Knowledge,
    pub environment: &'a BTreeMap<String, String>,
    pub dirs: &'a TaskDirs,
    pub region: &'a str,
    pub node: &'a Node,
}

impl World<'_> {
    fn elsewhere<T>(&self, region: &str) -> Option<Answer<T>> {
        let reason = format!("region `{region}` is not reachable from region `{}`", self.region);
        (region != self.region).then_some(Answer::Failed(reason))
    }
}

impl Known for World<'_> {
    fn environment(&self, name: &str) -> Option<String> {
        // As in Nomad, `env` also resolves node variables such as `attr.kernel.name`.
        let names = Names { node: self.node, region: self.region, env: self.environment };
        let known = || names.value(name).map(str::to_owned);
        self.environment.get(name).cloned().or_else(known)
    }

    fn addresses(&self) -> Answer<Vec<InterfaceAddress>> {
        Answer::Known(fingerprint::addresses())
    }

    fn file(&self, path: &str) -> Answer<Vec<u8>> {
        match sink::read(&paths::of(path, self.dirs)) {
            Ok(bytes) => Answer::Known(bytes),
            Err(error) => Answer::Failed(format!("`{path}`: {error}")),
        }
    }

    fn service(&self, name: &str, region: Option<&str>) -> Answer<Vec<ServiceRegistration>> {
        let of = Dependency::Service(name.to_owned(), region.map(str::to_owned));
        let pick = |told: &Told| match told {
            Told::Service(instances) => Some(instances.clone()),
            Told::Services(_) | Told::Variable(_) | Told::Variables(_) | Told::Identity(_) => None,
        };
        region
            .and_then(|region| self.elsewhere(region))
            .unwrap_or_else(|| self.knowledge.answer(&of, pick))
    }

    fn services(&self, region: Option<&str>) -> Answer<BTreeMap<String, BTreeSet<String>>> {
        let of = Dependency::Services(region.map(str::to_owned));
        let pick = |told: &Told| match told {
            Told::Services(names) => Some(names.clone()),
            Told::Service(_) | Told::Variable(_) | Told::Variables(_) | Told::Identity(_) => None,
        };
        region
            .and_then(|region| self.elsewhere(region))
            .unwrap_or_else(|| self.knowledge.answer(&of, pick))
    }

    fn variable(&self, place: &Place) -> Answer<Option<Variable>> {
        let pick = |told: &Told| match told {
            Told::Variable(variable) => Some(variable.clone()),
            Told::Service(_) | Told::Services(_) | Told::Variables(_) | Told::Identity(_) => None,
        };
        self.elsewhere(&place.region)
            .unwrap_or_else(|| self.knowledge.answer(&Dependency::Variable(place.clone()), pick))
    }

    fn variables(&self, prefix: &Place) -> Answer<Vec<VariableMetadata>> {
        let pick = |told: &Told| match told {
            Told::Variables(found) => Some(found.clone()),
            Told::Service(_) | Told::Services(_) | Told::Variable(_) | Told::Identity(_) => None,
        };
        self.elsewhere(&prefix.region)
            .unwrap_or_else(|| self.knowledge.answer(&Dependency::Variables(prefix.clone()), pick))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_news_are_better_than_none() {
        let mut knowledge = Knowledge::default();
        let of = || Dependency::Services(None);
        assert!(knowledge.note(of(), Err("away".to_owned())));
        assert!(knowledge.note(of(), Ok(Told::Services(BTreeMap::new()))));
        assert!(!knowledge.note(of(), Ok(Told::Services(BTreeMap::new()))));
        assert!(!knowledge.note(of(), Err("away".to_owned())));
        let pick = |told: &Told| matches!(told, Told::Services(_)).then_some(());
        assert_eq!(knowledge.answer(&of(), pick), Answer::Known(()));
    }

    #[test]
    fn only_what_the_servers_know_is_asked_of_them() {
        let ask = |of| question(&of, &Asker::default(), "default", "global");
        assert!(ask(Dependency::Environment).is_none());
        assert!(ask(Dependency::Service("a".into(), Some("moon".into()))).is_none());
        let wanted = Question::Service(ServiceKey::new("default", "a"));
        assert_eq!(ask(Dependency::Service("a".into(), None)), Some(wanted));
    }
}
