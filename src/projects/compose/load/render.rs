//! The views of `compose config`, which can skip steps of the loader. They are never converted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use stead_sys::sort::Order as _;

use super::context::Context;
use super::node::{Node, Value};
use super::{Files, LoadOptions, assemble, discover, output, resolve, selection, typed};
use crate::{Diagnostic, Location};

/// A step of the loader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Substitutes variables. Profiles, env files, the checks and pruning depend on it.
    Interpolation,
    /// Adds the default network, implied dependencies and the names of resources.
    Normalization,
    /// Checks the rules that span several keys.
    Consistency,
    /// Reads `env_file` and `label_file`.
    EnvFiles,
    /// Makes paths absolute.
    Paths,
    /// Removes unused networks, volumes, secrets and configs.
    Pruning,
}

/// The operators with which the files use a variable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VariableUse {
    /// The text after `-`.
    pub default: String,
    /// The text after `+`.
    pub alternate: String,
    /// Whether a use has `?`.
    pub is_required: bool,
}

/// A project in its long form. It contains secret values.
#[non_exhaustive]
pub struct Rendered {
    /// The merged files.
    pub document: serde_json::Value,
    /// Names of the services, in the order of the files.
    pub services: Vec<String>,
    /// All profiles, enabled or not.
    pub profiles: BTreeSet<String>,
    /// The values for interpolation.
    pub environment: BTreeMap<String, String>,
    /// The variables in the files. Empty unless [`Step::Interpolation`] was skipped.
    pub variables: BTreeMap<String, VariableUse>,
}

stead_sys::redacted_debug!(Rendered, services);

impl Rendered {
    /// Formats the document as YAML.
    pub fn to_yaml(&self) -> String {
        output::yaml(&self.document)
    }

    /// Returns a hash of the keys that define the containers of a service.
    pub fn hash(&self, service: &str) -> String {
        let mut keys = self.document["services"][service].as_object().cloned().unwrap_or_default();
        let other = ["build", "depends_on", "profiles", "pull_policy", "scale"];
        keys.retain(|key, _| !other.contains(&key.as_str()));
        if let Some(deploy) = keys.get_mut("deploy").and_then(|it| it.as_object_mut()) {
            deploy.retain(|key, _| key != "replicas");
        }
        format!("{:x}", Sha256::digest(serde_json::Value::Object(keys).to_string()))
    }
}

/// Returns the named `services` with their dependencies, or else all, without the `skipped` steps.
pub fn render(
    files: &dyn Files,
    options: &LoadOptions,
    services: &[String],
    skipped: &[Step],
) -> Result<Rendered, Vec<Diagnostic>> {
    let mut skipped = skipped.to_vec();
    if skipped.contains(&Step::Interpolation) {
        skipped.extend([Step::Consistency, Step::EnvFiles, Step::Pruning]);
    }
    let mut cx = Context::new(files, options);
    cx.skipped = &skipped;
    cx.selected = (!services.is_empty()).then(|| services.iter().cloned().collect());
    let rendered = read(&mut cx, services).map_err(|error| cx.fail(error));
    rendered.ok().flatten().filter(|_| !cx.is_invalid).ok_or_else(|| cx.into_diagnostics())
}

fn read(cx: &mut Context<'_>, named: &[String]) -> Result<Option<Rendered>, Diagnostic> {
    let mut paths = discover::discover(cx)?;
    let documents = assemble::parse(cx, &paths, &Location::default())?;
    let name = discover::name(cx, &documents)?;
    let mut root = assemble::assemble(cx, documents, &mut paths)?;
    if cx.is_invalid {
        return Ok(None);
    }
    let is_unknown = |name: &&String| root.entries_of("services").all(|(own, _)| own != *name);
    if let Some(name) = named.iter().find(is_unknown) {
        return Err(Diagnostic::error(&Location::default(), format!("no such service: {name}")));
    }
    let profiles = root.entries_of("services").flat_map(|(_, service)| service.list("profiles"));
    let profiles = profiles.filter_map(Node::as_str).map(str::to_owned).collect();
    resolve::resolve(cx, &mut root, &name)?;
    if !cx.skips(Step::Consistency) {
        typed::project(cx, &root);
    }
    if !named.is_empty() {
        selection::keep_services(&mut root, named);
    }
    if !cx.skips(Step::Pruning) {
        selection::prune(&mut root);
    }
    if cx.skips(Step::Paths) {
        make_relative(&mut root, &cx.scope.directory);
    }
    let mut services: Vec<_> = root.entries_of("services").collect();
    services.order_by_key(|(_, node)| node.order);
    let services = services.into_iter().map(|(name, _)| name.clone()).collect();
    let values = cx.scope.variables.iter();
    let environment = values.map(|(name, it)| (name.clone(), it.as_str().to_owned())).collect();
    let is_raw = cx.skips(Step::Interpolation);
    let document = if is_raw { output::unescaped(root) } else { output::document(root) };
    let variables = std::mem::take(&mut cx.references);
    Ok(Some(Rendered { document, services, profiles, environment, variables }))
}

/// Rewrites the paths that were relative in their files as relative to `base`.
fn make_relative(node: &mut Node, base: &Path) {
    match &mut node.value {
        Value::Path { path, is_relative: true } => {
            let pairs = base.components().zip(path.components());
            let shared = pairs.take_while(|(one, other)| one == other).count();
            let above = base.components().count() - shared;
            let mut relative =
                PathBuf::from(if above == 0 { ".".into() } else { vec![".."; above].join("/") });
            relative.extend(path.components().skip(shared));
            *path = relative;
        }
        Value::List(items) => items.iter_mut().for_each(|item| make_relative(item, base)),
        Value::Map(map) => map.values_mut().for_each(|item| make_relative(item, base)),
        _ => {}
    }
}
