//! Docker Compose's global flags that select no project, and the status lines that they control.

use serde_json::json;

use super::project::ProjectArgs;
use crate::connection::{self, Connection};
use crate::output;

/// Limit of `-parallel`, below the agent's limit of connections from one address.
const MAX_PARALLEL: usize = 32;

#[derive(Debug, Clone, Default, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(super) struct GlobalArgs {
    /// Print the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Form of the status lines [env: `COMPOSE_PROGRESS`] [default: auto]
    #[arg(long, value_name = "FORM", value_parser = ["auto", "tty", "plain", "json", "quiet"])]
    progress: Option<String>,
    /// Use of colors [env: `COMPOSE_ANSI`] [default: auto]
    #[arg(long, value_name = "WHEN", value_parser = ["never", "always", "auto"])]
    ansi: Option<String>,
    /// Number of containers to start or stop at a time [default: 32]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    parallel: Option<i64>,
    /// Name containers with `_` instead of `-` [env: `COMPOSE_COMPATIBILITY`]
    #[arg(long)]
    compatibility: bool,
    /// Accepted for Compose compatibility
    #[arg(long, hide = true)]
    verbose: bool,
    /// Include unused networks, volumes, secrets and configs in `config`
    #[arg(long)]
    all_resources: bool,
}

/// Whether the value of a `COMPOSE_` variable turns it on.
pub(super) fn is_true(value: &str) -> bool {
    matches!(&*value.to_lowercase(), "1" | "t" | "true" | "y")
}

impl GlobalArgs {
    /// Combines these flags with those before the subcommand.
    pub(super) fn after(self, outer: Self) -> Self {
        Self {
            dry_run: self.dry_run || outer.dry_run,
            progress: (self.progress.or(outer.progress))
                .or_else(|| connection::variable("COMPOSE_PROGRESS")),
            ansi: self.ansi.or(outer.ansi),
            parallel: self.parallel.or(outer.parallel),
            compatibility: self.compatibility || outer.compatibility,
            verbose: self.verbose || outer.verbose,
            all_resources: self.all_resources || outer.all_resources,
        }
    }
}

impl ProjectArgs {
    /// Adds the flags of a subcommand that has its own `-f` or `-p`.
    pub(super) fn with_global(mut self, inner: GlobalArgs) -> Self {
        self.global = inner.after(self.global);
        self
    }

    /// Whether unused networks, volumes, secrets and configs are included.
    pub(super) fn has_all_resources(&self) -> bool {
        self.global.all_resources
    }

    /// Returns the text between the parts of a container's name.
    pub(super) fn separator(&self) -> &'static str {
        let is_set = connection::variable("COMPOSE_COMPATIBILITY").is_some_and(|it| is_true(&it));
        if self.global.compatibility || is_set { "_" } else { "-" }
    }

    pub(super) fn is_dry_run(&self) -> bool {
        self.global.dry_run
    }

    pub(super) fn progress(&self) -> &str {
        self.global.progress.as_deref().unwrap_or("auto")
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.progress() == "quiet"
    }

    /// Returns these flags, without status lines if `is_quiet`.
    pub(super) fn quiet_if(mut self, is_quiet: bool) -> Self {
        if is_quiet {
            self.global.progress = Some("quiet".to_owned());
        }
        self
    }

    /// Whether the output may have ANSI control sequences.
    pub(super) fn colors(&self, connection: &Connection) -> bool {
        match self.global.ansi.clone().or_else(|| connection::variable("COMPOSE_ANSI")).as_deref() {
            Some("never") => false,
            Some("always") => true,
            _ => connection.colors(),
        }
    }

    /// Returns the number of requests to send at a time.
    pub(super) fn parallel(&self) -> usize {
        let inherited = || connection::variable("COMPOSE_PARALLEL_LIMIT")?.parse().ok();
        let limit = self.global.parallel.or_else(inherited).and_then(|it| usize::try_from(it).ok());
        limit.filter(|limit| *limit > 0).map_or(MAX_PARALLEL, |limit| limit.min(MAX_PARALLEL))
    }

    pub(super) fn report_creation(&self, kind: &str, name: &str) {
        self.status(kind, name, "Creating");
        self.status(kind, name, "Created");
    }

    /// Prints a line such as ` Container app-web-1 Started ` to stderr.
    pub(super) fn status(&self, kind: &str, name: &str, text: &str) {
        let id = if kind.is_empty() { name.to_owned() } else { format!("{kind} {name}") };
        match self.progress() {
            "quiet" => {}
            "json" => {
                let status = match text.split(' ').next().unwrap_or_default() {
                    "Error" => "Error",
                    word if word.ends_with("ing") && word != "Running" => "Working",
                    _ => "Done",
                };
                output::note(json!({ "id": id, "status": status, "text": text }).to_string());
            }
            _ => output::note(format!(" {id} {text} ")),
        }
    }
}
