//! The result of a conversion.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use stead_model::Items;

use crate::Diagnostic;

/// A job, and its prerequisites.
#[derive(Debug, Clone, Default)]
pub struct Conversion {
    /// ID of the job, which is the name of the project.
    pub job_id: String,
    /// The job file.
    pub text: String,
    /// The variables to store before the job is submitted, by path. Writing them restarts nothing.
    pub variables: BTreeMap<String, Items>,
    /// Sources of relative bind mounts that Compose creates if they are missing. So does the node,
    /// as root.
    pub directories: BTreeSet<PathBuf>,
    /// The job's named volumes by name, each with whether it is `external`. The node creates a
    /// missing one, even if it is external.
    pub volumes: BTreeMap<String, bool>,
    /// The URLs of the `-domain` options, each with its service.
    pub urls: Vec<(String, String)>,
    /// The published ports, including those of routes.
    pub ports: Vec<PublishedPort>,
    /// Agent settings that are off by default, each as one line of HCL, with the services that need
    /// it. The job's header lists them, and submission warns about those that the node lacks.
    pub settings: BTreeMap<String, BTreeSet<String>>,
    /// Warnings.
    pub diagnostics: Vec<Diagnostic>,
}

/// A port of the host that leads to a service. Its label has the protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedPort {
    /// Name of the service.
    pub service: String,
    /// Label of the port in the group's network.
    pub label: String,
    /// The port on the host, or `None` if the scheduler assigns it.
    pub host: Option<u16>,
    /// The port in the container.
    pub target: u16,
    /// The clients that reach it.
    pub access: Access,
    /// Whether it is not in `ports`, but lets the ingress of other nodes reach a route.
    pub is_for_route: bool,
}

/// The clients that reach a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// The host itself.
    Loopback,
    /// The host and private networks.
    Private,
    /// The internet.
    Public,
}

impl Access {
    /// Returns a description for a column named "Reachable From".
    pub fn describe(self) -> &'static str {
        match self {
            Self::Loopback => "this host only",
            Self::Private => "this host and private networks",
            Self::Public => "the internet (public)",
        }
    }
}
