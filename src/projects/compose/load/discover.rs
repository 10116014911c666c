//! Finds the Compose files, the variables and the name of a project.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::context::{Context, Scope, Variables, absolute, parent};
use super::dotenv::EnvFile;
use super::interpolate;
use super::node::Node;
use crate::project::{Source, Variable};
use crate::{Diagnostic, Location, Text};

/// The standard names of a Compose file, in order of preference.
pub const STANDARD_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Returns the Compose files in merge order, and sets the scope to the project's.
pub(super) fn discover(cx: &mut Context<'_>) -> Result<Vec<PathBuf>, Diagnostic> {
    let options = cx.options;
    let resolve = |path: &Path| absolute(&options.directory, path);
    let mut variables = Variables::new();
    for (name, value) in &options.environment {
        let variable = Variable { name: name.as_str().into(), source: Source::Process };
        variables.insert(name.clone(), Text::from_variable(&variable, value, &Location::default()));
    }
    let mut files: Vec<_> = options.files.iter().map(|path| resolve(path)).collect();
    let chosen = options.project_directory.as_deref().map(resolve);
    let directory_of = |files: &[PathBuf]| match (&chosen, files.first()) {
        (Some(directory), _) => directory.clone(),
        (None, Some(file)) => parent(file),
        (None, None) => options.directory.clone(),
    };
    let mut env_files: Vec<_> = options.env_files.iter().map(|path| resolve(path)).collect();
    if env_files.is_empty() && !cx.stored.is_complete {
        env_files =
            list(&variables, "COMPOSE_ENV_FILES", ",").map(|f| resolve(Path::new(f))).collect();
    }
    let is_disabled = cx.stored.is_complete
        || setting(&variables, "COMPOSE_DISABLE_ENV_FILE")
            .is_some_and(|value| value == "1" || value.eq_ignore_ascii_case("true"));
    let uses_default = env_files.is_empty() && !is_disabled;
    let start = directory_of(&files);
    if uses_default || !env_files.is_empty() {
        add_variables(cx, &mut variables, &env_files, &start, &Location::default())?;
    }
    if files.is_empty() {
        let separator = setting(&variables, "COMPOSE_PATH_SEPARATOR").unwrap_or(":");
        files =
            list(&variables, "COMPOSE_FILE", separator).map(|f| resolve(Path::new(f))).collect();
    }
    if files.is_empty() {
        files = search(cx, &start)?;
    }
    let directory = directory_of(&files);
    if uses_default && directory != start {
        add_variables(cx, &mut variables, &[], &directory, &Location::default())?;
    }
    if let Some(inputs) = cx.inputs {
        let written = variables.iter().filter(|(name, _)| !options.environment.contains_key(*name));
        let mut inputs = inputs.borrow_mut();
        inputs.values.extend(written.map(|(name, text)| (name.clone(), text.as_str().to_owned())));
        inputs.compose_files.clone_from(&files);
    }
    cx.scope = Scope { directory, variables: Rc::new(variables) };
    Ok(files)
}

fn setting<'a>(variables: &'a Variables, name: &str) -> Option<&'a str> {
    variables.get(name).map(Text::as_str).filter(|value| !value.is_empty())
}

/// Returns the items of a variable such as `COMPOSE_PROFILES`.
pub(super) fn list<'a>(
    variables: &'a Variables,
    name: &str,
    separator: &'a str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let items = setting(variables, name).unwrap_or_default().split(separator);
    items.map(str::trim).filter(|item| !item.is_empty())
}

/// Adds the variables of `files`, or else of the optional `.env` in `directory`. Variables that
/// are already set keep their values.
pub(super) fn add_variables(
    cx: &mut Context<'_>,
    variables: &mut Variables,
    files: &[PathBuf],
    directory: &Path,
    at: &Location,
) -> Result<(), Diagnostic> {
    let default = [directory.join(".env")];
    let mut added = Variables::new();
    for path in if files.is_empty() { &default[..] } else { files } {
        match cx.read_text(path, at)? {
            Some(text) => {
                let lookup = |name: &str| variables.get(name).cloned();
                let (file, source) = (cx.file(path), Some(Source::DotEnv));
                EnvFile { text: &text, file, source, is_raw: false, lookup: &lookup }
                    .read(cx, &mut added)?;
            }
            None if files.is_empty() => {}
            None => return Err(cx.missing(path, at)),
        }
    }
    for (name, value) in added {
        variables.entry(name).or_insert(value);
    }
    Ok(())
}

/// Looks for a file with a standard name, and its override file, in `start` and its parents.
fn search(cx: &mut Context<'_>, start: &Path) -> Result<Vec<PathBuf>, Diagnostic> {
    for directory in start.ancestors() {
        if let Some(file) = first_of(cx, directory, STANDARD_FILES)? {
            return Ok([file].into_iter().chain(first_of(cx, directory, OVERRIDES)?).collect());
        }
    }
    let message = format!("found no Compose file in {} or its parents", start.display());
    Err(Diagnostic::error(&Location::default(), message)
        .with_hint("create `compose.yaml`, or name the file with `-f`"))
}

fn first_of(
    cx: &mut Context<'_>,
    directory: &Path,
    names: [&str; 4],
) -> Result<Option<PathBuf>, Diagnostic> {
    let mut first: Option<PathBuf> = None;
    for path in names.map(|name| directory.join(name)) {
        if cx.read(&path, &Location::default())?.is_none() {
            continue;
        }
        if let Some(first) = &first {
            let message = format!("the file is not read, because {} exists", cx.file(first));
            let warning = Diagnostic::warning(&cx.file(&path), message);
            cx.report(warning.with_hint("remove one of the two, or name the file with `-f`"));
        } else {
            first = Some(path);
        }
    }
    Ok(first)
}

/// Returns the project's name, and provides it as `COMPOSE_PROJECT_NAME`.
pub(super) fn name(cx: &mut Context<'_>, documents: &[Node]) -> Result<String, Diagnostic> {
    let given = cx.options.name.as_deref().filter(|name| !name.is_empty());
    let given =
        given.or_else(|| setting(&cx.scope.variables, "COMPOSE_PROJECT_NAME")).map(str::to_owned);
    let mut written = documents.iter().rev().find_map(|document| document.get("name")).cloned();
    if let Some(node) = written.as_mut().filter(|_| given.is_none()) {
        interpolate::document(cx, node);
    }
    let written =
        written.as_ref().and_then(Node::as_str).map(sanitize).filter(|name| !name.is_empty());
    let directory =
        || sanitize(&cx.scope.directory.file_name().unwrap_or_default().to_string_lossy());
    let name = given.or(written).unwrap_or_else(directory);
    if name.is_empty() || name != sanitize(&name) {
        let message = format!(
            "invalid project name `{}`: expected lower-case letters, digits, `-` and `_`, starting \
             with a letter or digit",
            stead_sys::text::excerpt(&name)
        );
        return Err(Diagnostic::error(&Location::default(), message)
            .with_hint("set `name` in the Compose file, or pass a valid project name"));
    }
    let value = Text::literal(&name, &Location::default());
    Rc::make_mut(&mut cx.scope.variables).insert("COMPOSE_PROJECT_NAME".to_owned(), value);
    Ok(name)
}

fn sanitize(name: &str) -> String {
    let mut name = name.to_ascii_lowercase();
    name.retain(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    name.trim_start_matches(['-', '_']).to_owned()
}
