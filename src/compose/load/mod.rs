//! Reads the files of a Compose project.

mod files;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use files::{Files, MAX_FILE_BYTES, MemoryFiles};

use crate::{Diagnostic, Location, Project};

/// The command line and environment of a Compose command.
#[derive(Debug, Clone, Default)]
pub struct LoadOptions {
    /// The absolute working directory.
    pub directory: PathBuf,
    /// `-f`. If empty, `COMPOSE_FILE` applies, or the standard names are searched.
    pub files: Vec<PathBuf>,
    /// `-env-file`. They replace `.env`.
    pub env_files: Vec<PathBuf>,
    /// `-project-name`.
    pub name: Option<String>,
    /// `-project-directory`. The default is the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// `-profile`; `*` enables all. If empty, `COMPOSE_PROFILES` applies.
    pub profiles: Vec<String>,
    /// The environment of the process. It overrides `.env`.
    pub environment: BTreeMap<String, String>,
}

/// A valid Compose project.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The project.
    pub project: Project,
    /// Warnings, and errors for what stead cannot run, such as `build`. With an error, the project
    /// can be shown and stopped, but must not be converted.
    pub diagnostics: Vec<Diagnostic>,
}

impl Loaded {
    /// Whether a diagnostic is an error.
    pub fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(Diagnostic::is_error)
    }

    /// Formats the project as `docker compose config` does, including secret values.
    pub fn to_yaml(&self) -> String {
        format!("name: {}\n", self.project.name)
    }

    /// Formats the project as `docker compose config --format json` does.
    pub fn to_json(&self) -> String {
        format!("{:#}\n", serde_json::json!({ "name": self.project.name }))
    }
}

/// Loads a project. Fails with all diagnostics if the files are not valid Compose files.
pub fn load(_files: &dyn Files, _options: &LoadOptions) -> Result<Loaded, Vec<Diagnostic>> {
    Err(vec![Diagnostic::error(&Location::default(), "reading Compose files is not implemented")])
}
