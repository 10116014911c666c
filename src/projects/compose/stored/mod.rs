//! Loads a project from its record, and captures a directory as a record. The CLI and the servers
//! both use this module, so they derive the same job.
//!
//! Pure: no I/O, clock or randomness.

mod mounts;
pub mod retag;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use stead_model::{Items, Job};
use stead_sys::sort::CollectMap as _;

use crate::catalog::{DOMAIN_VALUE, GIT_LOGINS_VALUE, Header, LOGIN_VALUE};
use crate::convert::Options;
use crate::deploy::{Choices, Exposure, Orphans, decode_job};
use crate::load::{Inputs, StoredValues, load_traced};
use crate::record::{Definition, Settings, Source};
use crate::{Diagnostic, Files, LoadOptions, Loaded, MemoryFiles};

/// Stands for the directory of a project that has none. The names of volumes can depend on it.
const NO_DIRECTORY: &str = "/pasted-project";

/// Loads the project `name`.
pub fn load(name: &str, definition: &Definition) -> Result<Loaded, Vec<Diagnostic>> {
    let (mut loaded, _) = replay(name, definition)?;
    crate::catalog::keep_login(&mut loaded.project, definition);
    if definition.settings.directory.is_none() {
        mounts::embed(&mut loaded, &definition.files);
    }
    Ok(loaded)
}

/// Returns the project as it is written, and the names that it uses without a value or a default.
pub fn inspect(name: &str, definition: &Definition) -> Option<(crate::Project, Vec<String>)> {
    let (loaded, inputs) = replay(name, definition).ok()?;
    Some((loaded.project, inputs.unset.into_iter().collect()))
}

/// Returns the sources of the bind mounts and the build contexts of a project from a directory, in all
/// its profiles.
#[doc(hidden)]
pub fn host_paths(name: &str, definition: &Definition) -> Vec<PathBuf> {
    let mut all = definition.clone();
    (all.settings.profiles, all.settings.services) = (vec!["*".to_owned()], Vec::new());
    let loaded = replay(name, &all).or_else(|_| replay(name, definition)).ok();
    let Some((loaded, _)) = loaded.filter(|_| definition.settings.directory.is_some()) else {
        return Vec::new();
    };
    let mounts = loaded.project.services.iter().flat_map(|it| &it.volumes);
    let binds = mounts.filter_map(|it| match &it.kind {
        crate::project::MountKind::Bind { source, .. } => Some(source.clone()),
        _ => None,
    });
    binds.chain(loaded.build_contexts()).filter(|it| it.is_absolute()).collect()
}

/// Returns the job of a definition, as far as it does not depend on the cluster or on images.
#[doc(hidden)]
pub fn draft(name: &str, definition: &Definition) -> Option<Job> {
    let project = load(name, definition).ok()?.project;
    let mut options = Options {
        directory: definition.settings.directory.as_ref().map(PathBuf::from),
        domains: definition.domains.iter().filter_map(|it| it.parse().ok()).collect(),
        public: definition.public.iter().filter_map(|it| it.parse().ok()).collect(),
        ..Options::default()
    };
    Exposure::default().apply(&project, &mut options).ok()?;
    let text = crate::convert(&project, &options).ok()?.text;
    let (source, inputs) =
        (stead_jobspec::Source::new("job.hcl", text.as_str()), stead_jobspec::Inputs::default());
    decode_job(&stead_jobspec::parse(&source, &inputs, &stead_jobspec::NoFiles).ok()?).ok()
}

/// Returns the names of the values that `new` adds or changes, and that have no effect.
#[doc(hidden)]
pub fn unused_values<'a>(name: &str, old: &Definition, new: &'a Definition) -> Vec<&'a String> {
    let is_in = |all: &Items, key: &String| all.0.get(key) == new.values.0.get(key);
    let mut found: Vec<_> = new.values.0.keys().collect();
    found.retain(|key| {
        !is_in(&old.values, key) && !is_in(&new.source_values, key) && !key.starts_with("COMPOSE_")
    });
    let Some(Ok((loaded, inputs))) = (!found.is_empty()).then(|| replay(name, new)) else {
        return Vec::new();
    };
    if let Source::Catalog { .. } = new.source {
        let shown = Header::of_project(new).unwrap_or_default().show;
        found.retain(|key| {
            !shown.contains(key) && ![DOMAIN_VALUE, LOGIN_VALUE].contains(&key.as_str())
        });
    }
    let is_used = |key: &String| {
        let mut passed = loaded.project.services.iter().filter_map(|it| it.environment.get(key));
        let mut mounts = loaded.project.services.iter().flat_map(|it| &it.volumes);
        inputs.values.contains_key(key) || (key == GIT_LOGINS_VALUE && matches!(new.source, Source::Git { .. }) && new.values.0[key].split_terminator(',').all(|it| loaded.project.service(it.trim()).is_some())) || passed.any(|it| it.as_str() == new.values.0[key])
            || mounts.any(|it| it.target.ends_with("/.env"))
            // The default of a value that is set is not evaluated.
            || new.files.0.values().any(|text| text.contains(&format!("${{{key}}}")))
    };
    found.retain(|key| !is_used(key));
    found
}

fn replay(name: &str, definition: &Definition) -> Result<(Loaded, Inputs), Vec<Diagnostic>> {
    let settings = &definition.settings;
    let directory = Path::new(settings.directory.as_deref().unwrap_or(NO_DIRECTORY));
    let mut files = MemoryFiles::default();
    for (path, text) in &definition.files.0 {
        files = files.with(directory.join(path), text.as_str());
    }
    let is_complete = matches!(definition.source, Source::Directory { .. });
    let mut options = LoadOptions {
        directory: directory.to_owned(),
        files: settings.compose_files.iter().map(PathBuf::from).collect(),
        env_files: Vec::new(),
        name: Some(name.to_owned()),
        project_directory: is_complete.then(|| directory.to_owned()),
        profiles: settings.profiles.clone(),
        environment: definition.values.0.clone(),
    };
    if matches!(definition.source, Source::Git { .. }) {
        options.environment.insert("PWD".to_owned(), ".".to_owned());
    }
    let first = options.files.first().and_then(|file| file.parent()).filter(|_| !is_complete);
    let file = directory.join(first.unwrap_or_else(|| Path::new(""))).join(".env");
    let stored = StoredValues { file, edits: edits(definition), is_complete };
    load_traced(&files, &options, &settings.services, stored)
}

/// Returns the choices that repeat the last `up`. The request must name [`Settings::services`].
pub fn choices(definition: &Definition) -> Choices {
    let settings = &definition.settings;
    // Only `compose up` changes the files of a directory, and it has decided about the orphans.
    let keeps = matches!(definition.source, Source::Directory { .. });
    Choices {
        no_deps: !settings.services.is_empty(),
        adopts_variables: crate::reconstruct::is_reconstructed(definition),
        scale: settings.scale.clone(),
        orphans: if keeps { Orphans::Keep } else { Orphans::Auto },
        meta: settings.meta.clone().into_iter().collect(),
        ..Choices::default()
    }
}

/// Loads `services`, or all, from a directory, and returns the files and values that it used.
pub fn capture(
    files: &dyn Files,
    options: &LoadOptions,
    services: &[String],
) -> Result<(Loaded, Definition), Vec<Diagnostic>> {
    let (loaded, inputs) = load_traced(files, options, services, StoredValues::default())?;
    let directory = &loaded.project.directory;
    let name = |path: &Path| path.strip_prefix(directory).unwrap_or(path).display().to_string();
    let mut definition = Definition {
        source: Source::Directory { path: directory.display().to_string() },
        files: Items(inputs.files.into_iter().map(|(path, text)| (name(&path), text)).collect()),
        source_values: Items(inputs.values.clone()),
        values: Items(inputs.values),
        settings: Settings {
            compose_files: inputs.compose_files.iter().map(|path| name(path)).collect(),
            profiles: options.profiles.clone(),
            directory: Some(directory.display().to_string()),
            services: services.to_vec(),
            ..Settings::default()
        },
        ..Definition::default()
    };
    // The values replace `.env`, unless a service reads it too.
    if let Ok((_, needed)) = replay(&loaded.project.name, &definition) {
        definition.files.0.retain(|path, _| needed.files.contains_key(&directory.join(path)));
    }
    Ok((loaded, definition))
}

/// Returns the values that differ from those of the source. `None` is a deleted one.
pub fn edits(definition: &Definition) -> BTreeMap<String, Option<String>> {
    let (own, source) = (&definition.values.0, &definition.source_values.0);
    let changed =
        own.keys().chain(source.keys()).filter(|name| own.get(*name) != source.get(*name));
    changed.map(|name| (name.clone(), own.get(name).cloned())).collect_map()
}

/// The names of the values that were edited in the record, and that differ in the directory.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Merged {
    /// The edit stays.
    pub kept: Vec<String>,
    /// The directory's value has changed too, and replaces the edit.
    pub replaced: Vec<String>,
}

/// Carries the edited values of the `last` record over to a `captured` directory.
pub fn merge(last: &Definition, captured: &mut Definition) -> Merged {
    let mut merged = Merged::default();
    for (name, edited) in edits(last) {
        let current = captured.source_values.0.get(&name);
        if current == edited.as_ref() {
            continue;
        }
        if current.is_some() && current != last.source_values.0.get(&name) {
            merged.replaced.push(name);
            continue;
        }
        match edited {
            Some(value) => captured.values.0.insert(name.clone(), value),
            None => captured.values.0.remove(&name),
        };
        merged.kept.push(name);
    }
    merged
}

/// Completes a `reconstructed` definition with the values of the `last` one that the job does not
/// show. An edit that the job still has remains an edit.
pub fn inherit(last: &Definition, reconstructed: &mut Definition) {
    for (name, value) in &last.values.0 {
        if reconstructed.values.0.entry(name.clone()).or_insert_with(|| value.clone()) == value {
            match last.source_values.0.get(name) {
                Some(source) => reconstructed.source_values.0.insert(name.clone(), source.clone()),
                None => reconstructed.source_values.0.remove(name),
            };
        }
    }
}
