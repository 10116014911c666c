//! Plans and applies `compose up` through an agent's HTTP API, for the CLI and the web UI.
//!
//! ```text
//! plan:  stored job, variables, nodes, volumes ─▶ convert ─▶ parse ─▶ scheduler dry run
//! apply: write the variables ─▶ register the job ─▶ delete the unused variables
//!                 └──────── on an error, restore the variables
//! ```
//!
//! The caller's token authorizes each request. This module does not wait for the services.

pub(crate) mod api;
mod choices;
mod derived;
mod differences;
mod docker;
mod exposure;
mod groups;
mod images;
mod isolation;
mod literals;
#[doc(hidden)]
pub mod networks;
mod node;
pub mod one_off;
mod plan;
mod remarks;
mod remembered;
mod routes;
mod safeguards;
mod starts;
mod user_namespace;
mod variables;
mod withdraw;

use std::collections::BTreeSet;
use std::path::PathBuf;

pub use api::{Api, ApiError, Error, Method};
pub use choices::{Choices, Orphans};
#[doc(hidden)]
pub use derived::Derived;
pub use docker::check_docker_data;
pub use exposure::Exposure;
pub use groups::{Change, EXTERNAL_VOLUMES_META, RECREATED_META};
pub use plan::{Plan, locate, plan, plan_with, plan_with_meta};
pub(crate) use remembered::decode_job;
pub use remembered::remembered;
#[doc(hidden)]
pub use safeguards::openings;
pub use starts::Target;
pub use variables::remove_variables;
pub use withdraw::withdraw;

/// The choices of one `up`.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// Namespace of the job.
    pub namespace: String,
    /// See [`crate::convert::Options::directory`].
    pub directory: Option<PathBuf>,
    /// ID of the node that must run the project.
    pub node: Option<String>,
    /// ID of the node to prefer for a project that has neither a job nor volumes.
    pub preferred_node: Option<String>,
    /// Changes to the domains and public ports of the last `up`.
    pub exposure: Exposure,
    /// The services to bring up, with their dependencies. Empty for all.
    pub services: Vec<String>,
    /// Services to replace even if they are unchanged.
    pub recreate: BTreeSet<String>,
    /// Whether the project may take a port on which the ingress serves other jobs.
    pub takes_ingress_ports: bool,
    /// A new random secret. See [`crate::convert::Options::salt`].
    pub salt: String,
    /// The current time, in Unix nanoseconds.
    pub now: i64,
}
