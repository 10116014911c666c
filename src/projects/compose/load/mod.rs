//! Reads the files of a Compose project.
//!
//! ```text
//! discover ─▶ yaml ─▶ interpolate ─▶ normalize ─▶ merge ─▶ resolve ─▶ support, typed, output
//!             └─────── assemble, for each document ───┘
//! ```
//!
//! Every step up to `resolve` works on one tree of located nodes. The behaviour is that of Docker
//! Compose 5, which the tests use as an oracle.
//!
//! Pure: no I/O, clock or randomness.

mod assemble;
mod build;
mod context;
mod discover;
mod dotenv;
mod expand;
mod files;
#[doc(hidden)]
pub mod fuzz;
mod inputs;
mod interpolate;
mod mask;
mod merge;
mod mounts;
pub(crate) mod node;
mod normalize;
pub(crate) mod number;
mod output;
mod ports;
mod render;
mod resolve;
mod runtime;
mod schema;
mod selection;
mod source;
mod support;
#[cfg(test)]
mod tests;
mod typed;
mod words;
mod yaml;

use std::collections::BTreeMap;
use std::path::PathBuf;

use context::Context;
pub use discover::STANDARD_FILES;
pub use dotenv::dotenv_values;
pub use files::{Files, MAX_FILE_BYTES, MemoryFiles};
pub(crate) use inputs::{Inputs, StoredValues, load_traced};
pub use mask::mask;
pub(crate) use output::yaml as to_raw_yaml;
pub use render::{Rendered, Step, VariableUse, render};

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
#[derive(Clone)]
pub struct Loaded {
    /// The project.
    pub project: Project,
    /// Warnings, and errors for what stead cannot run. With an error, the project
    /// can be shown and stopped, but must not be converted.
    pub diagnostics: Vec<Diagnostic>,
    /// The long form, which contains secret values.
    document: serde_json::Value,
}

stead_sys::redacted_debug!(Loaded, project, diagnostics);

impl Loaded {
    pub(crate) fn build_contexts(&self) -> impl Iterator<Item = PathBuf> {
        let services = self.document["services"].as_object().into_iter().flatten();
        services.filter_map(|(_, it)| it["build"]["context"].as_str()).map(Into::into)
    }

    /// Whether a diagnostic is an error.
    pub fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(Diagnostic::is_error)
    }

    /// Formats the project as `docker compose config` does, including secret values.
    pub fn to_yaml(&self) -> String {
        output::yaml(&self.document)
    }

    /// Formats the project as `docker compose config --format json` does.
    pub fn to_json(&self) -> String {
        format!("{:#}\n", self.document)
    }
}

/// Formats a document as a Compose file in which every value is literal.
pub fn to_yaml(mut document: serde_json::Value) -> String {
    output::escape_dollars(&mut document);
    output::yaml(&document)
}

/// Loads a project. Fails with all diagnostics if the files are not valid Compose files.
pub fn load(files: &dyn Files, options: &LoadOptions) -> Result<Loaded, Vec<Diagnostic>> {
    load_in(Context::new(files, options))
}

/// Like [`load`], for a command that starts only `services` and their dependencies. Their profiles
/// are enabled. Another service may lack its env files and secrets, and must not be deployed.
pub fn load_for(
    files: &dyn Files,
    options: &LoadOptions,
    services: &[String],
) -> Result<Loaded, Vec<Diagnostic>> {
    let mut cx = Context::new(files, options);
    cx.selected = Some(services.iter().cloned().collect());
    load_in(cx)
}

/// Returns a project's name and its values for interpolation, even if a required one is missing.
pub fn identify(
    files: &dyn Files,
    options: &LoadOptions,
) -> Option<(String, BTreeMap<String, String>)> {
    let cx = &mut Context::new(files, options);
    let paths = discover::discover(cx).ok()?;
    let documents = assemble::parse(cx, &paths, &Location::default()).ok()?;
    let name = discover::name(cx, &documents).ok()?;
    let values = cx.scope.variables.iter();
    Some((name, values.map(|(name, text)| (name.clone(), text.as_str().to_owned())).collect()))
}

fn load_in(mut cx: Context<'_>) -> Result<Loaded, Vec<Diagnostic>> {
    let loaded = read(&mut cx).unwrap_or_else(|error| {
        cx.fail(error);
        None
    });
    let loaded = loaded.filter(|_| !cx.is_invalid);
    if let Some(inputs) = cx.inputs {
        inputs.borrow_mut().unset.clone_from(&cx.unset);
    }
    let diagnostics = cx.into_diagnostics();
    match loaded {
        Some(loaded) => Ok(Loaded { diagnostics, ..loaded }),
        None => Err(diagnostics),
    }
}

/// Marks a project with an ignored key that may be a restriction. No file can have this extension.
pub(crate) const UNREAD_RESTRICTION: &str = "unread restriction";

/// Returns `None` if invalid values were dropped, because later checks would report their absence.
fn read(cx: &mut Context<'_>) -> Result<Option<Loaded>, Diagnostic> {
    let mut paths = discover::discover(cx)?;
    let files: Vec<_> = paths.iter().map(|path| cx.file(path)).collect();
    let documents = assemble::parse(cx, &paths, &Location::default())?;
    let name = discover::name(cx, &documents)?;
    let mut root = assemble::assemble(cx, documents, &mut paths)?;
    if cx.is_invalid {
        return Ok(None);
    }
    let disabled_services = resolve::resolve(cx, &mut root, &name)?;
    support::report(cx, &root);
    let mut project = Project {
        files: files.iter().map(Location::to_string).collect(),
        disabled_services,
        ..typed::project(cx, &root)
    };
    if let Some(location) = cx.unread_restriction.take() {
        project.extensions.entry(UNREAD_RESTRICTION.to_owned()).or_default().location = location;
    }
    if let Err(error) = crate::catalog::apply(&mut project) {
        cx.report(error);
    }
    if let Some(file) = files.first().filter(|_| project.services.is_empty()) {
        let has_profiles = !project.disabled_services.is_empty();
        let hint = if has_profiles { "enable a profile" } else { "add one under `services`" };
        cx.report(Diagnostic::error(file, "the project has no service to run").with_hint(hint));
    }
    Ok(Some(Loaded { project, diagnostics: Vec::new(), document: output::document(root) }))
}
