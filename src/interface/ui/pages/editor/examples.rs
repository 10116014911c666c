//! Job files to start from. `tests/it/docs/pages.rs` validates each of them.

use crate::html::Icon;

/// A job file with its description.
#[derive(Debug)]
pub(super) struct Example {
    /// Value of the query field `example`.
    pub(super) id: &'static str,
    pub(super) icon: Icon,
    pub(super) title: &'static str,
    pub(super) summary: &'static str,
    pub(super) source: &'static str,
}

pub(super) static EXAMPLES: [Example; 3] = [
    Example {
        id: "web",
        icon: Icon::SERVICES,
        title: "Web app",
        summary: "A port, a health check and rolling updates",
        source: include_str!("examples/web.hcl"),
    },
    Example {
        id: "database",
        icon: Icon::VOLUMES,
        title: "Database",
        summary: "PostgreSQL with a volume and a secret",
        source: include_str!("examples/database.hcl"),
    },
    Example {
        id: "periodic",
        icon: Icon::CLOCK,
        title: "Scheduled task",
        summary: "A command that runs every night",
        source: include_str!("examples/periodic.hcl"),
    },
];
