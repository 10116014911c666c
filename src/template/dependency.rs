//! ◆ What a template reads. Whoever watches these knows when to render it again.

use std::collections::BTreeMap;
use std::fmt;

/// Where variables are.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The path of one variable, or what the paths of several start with.
    pub path: String,
    /// The namespace.
    pub namespace: String,
    /// The region.
    pub region: String,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}.{}", self.path, self.namespace, self.region)
    }
}

/// Something that a template read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dependency {
    /// The task's environment.
    Environment,
    /// The machine's network addresses.
    Addresses,
    /// A file of the task.
    File(String),
    /// The instances of a service, in another region if one is named.
    Service(String, Option<String>),
    /// The names of all services.
    Services(Option<String>),
    /// A variable.
    Variable(Place),
    /// The variables whose paths start so.
    Variables(Place),
}

impl fmt::Display for Dependency {
    /// Nomad's words, which its task events show: `nomad.service(web)`.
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

/// How it went with something that was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// It was there.
    Known,
    /// The template waits for it: nobody has answered, or it does not exist and must.
    Awaited,
    /// It could not be learned.
    Failed,
}

/// All that a template read in one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reads(BTreeMap<Dependency, Standing>);

impl Reads {
    /// Notes that something was read. What one call waits for is awaited, whatever another says.
    pub(crate) fn note(&mut self, dependency: Dependency, standing: Standing) {
        let known = self.0.entry(dependency).or_insert(standing);
        *known = standing.max(*known);
    }

    /// Everything that was read, with how it went.
    pub fn iter(&self) -> impl Iterator<Item = (&Dependency, Standing)> {
        self.0.iter().map(|(dependency, standing)| (dependency, *standing))
    }

    /// What the template waits for. Nothing that it wrote counts before this is empty.
    pub fn awaited(&self) -> impl Iterator<Item = &Dependency> {
        self.iter().filter(|(_, standing)| *standing == Standing::Awaited).map(|(what, _)| what)
    }
}
