//! Converts a Compose project to a job file and variables.
//!
//! Pure: no I/O, clock or randomness.

mod options;
mod output;

pub use options::{Domain, Options, PublicPort};
pub use output::{Access, Conversion, PublishedPort};

use crate::{Diagnostic, Location, Project};

/// Returns the name of a service's task, and of its group unless it shares the network of another
/// service. A variable's path cannot contain a dot.
pub fn task_name(service: &str) -> String {
    service.replace('.', "-")
}

/// Returns the start of the paths of a project's variables.
pub fn variable_prefix(project: &str) -> String {
    format!("nomad/jobs/{project}/")
}

/// Converts a project.
pub fn convert(_project: &Project, _options: &Options) -> Result<Conversion, Vec<Diagnostic>> {
    Err(vec![Diagnostic::error(&Location::default(), "conversion is not implemented")])
}
