//! The data that a template reads. The caller watches these dependencies and re-renders when one
//! changes. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt;

use crate::external::ExternalDependency;

/// Location of a variable, or a prefix of variables.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VariablePath {
    /// The path or path prefix.
    pub path: String,
    /// The namespace.
    pub namespace: String,
    /// The region.
    pub region: String,
}

impl fmt::Display for VariablePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}.{}", self.path, self.namespace, self.region)
    }
}

/// A source of data that a template read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dependency {
    /// The task's environment.
    Environment,
    /// The host's network addresses.
    Addresses,
    /// A file of the task.
    File(String),
    /// The instances of a service, optionally in another region.
    Service(String, Option<String>),
    /// The names of all services.
    Services(Option<String>),
    /// A variable.
    Variable(VariablePath),
    /// The variables under a path prefix.
    Variables(VariablePath),
}

impl fmt::Display for Dependency {
    /// Formats as in Nomad's task events, such as `nomad.service(web)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = |region: &Option<String>| {
            region.as_ref().map(|region| format!("@{region}")).unwrap_or_default()
        };
        match self {
            Self::Environment => f.write_str("env"),
            Self::Addresses => f.write_str("sockaddr"),
            Self::File(path) => write!(f, "file({path})"),
            Self::Service(name, region) => write!(f, "nomad.service({name}{})", at(region)),
            Self::Services(region) => write!(f, "nomad.services{}", at(region)),
            Self::Variable(place) => write!(f, "nomad.var.block({place})"),
            Self::Variables(place) => write!(f, "nomad.var.list({place})"),
        }
    }
}

/// Outcome of reading a dependency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DependencyStatus {
    /// The data was available.
    Known,
    /// The data has not arrived yet, or is required and does not exist.
    Awaited,
    /// The query failed.
    Failed,
}

/// All dependencies of one render.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dependencies {
    native: BTreeMap<Dependency, DependencyStatus>,
    external: BTreeMap<ExternalDependency, DependencyStatus>,
    is_waiting: bool,
}

impl Dependencies {
    /// Records a dependency. If it is read several times, the worst status wins.
    pub(crate) fn record(&mut self, dependency: Dependency, status: DependencyStatus) {
        let worst = self.native.entry(dependency).or_insert(status);
        *worst = status.max(*worst);
        self.is_waiting |= status == DependencyStatus::Awaited;
    }

    /// Like `record`, for Consul and Vault.
    pub(crate) fn record_external(
        &mut self,
        dependency: &ExternalDependency,
        status: DependencyStatus,
    ) {
        let worst = self.external.entry(dependency.clone()).or_insert(status);
        *worst = status.max(*worst);
        self.is_waiting |= status == DependencyStatus::Awaited;
    }

    /// Returns whether a dependency of any kind is pending, which makes the output invalid.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Returns the dependencies on Consul and Vault, each with its status.
    pub fn external(&self) -> impl Iterator<Item = (&ExternalDependency, DependencyStatus)> {
        self.external.iter().map(|(dependency, status)| (dependency, *status))
    }

    /// Returns every dependency with its status, except those on Consul and Vault.
    pub fn iter(&self) -> impl Iterator<Item = (&Dependency, DependencyStatus)> {
        self.native.iter().map(|(dependency, status)| (dependency, *status))
    }

    /// Returns the pending dependencies among those of [`Dependencies::iter`].
    pub fn awaited(&self) -> impl Iterator<Item = &Dependency> {
        self.iter()
            .filter(|(_, status)| *status == DependencyStatus::Awaited)
            .map(|(dependency, _)| dependency)
    }
}
