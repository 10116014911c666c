//! Collects the policies of jobs and files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use stead_jobspec::{NoFiles, Source};
use stead_model::group::ScalingPolicy;
use stead_model::{Job, JobKey};
use stead_state::{RowTable, State};
use stead_sys::tasks::blocking;
use stead_sys::text::{excerpt, has_extension};
use stead_view::AutoscalerPolicy;

use super::Nodes;
use crate::policy::{self, Policy};
use crate::settings::Settings;
use crate::target::{GroupTarget, Target};

const MAX_FILES: usize = 256;
const MAX_FILE_BYTES: u64 = 256 << 10;
const MAX_FILE_POLICIES: usize = 256;
const MAX_ERRORS: usize = 50;

/// The identity of a policy, which survives edits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub name: String,
    /// The namespace and the group of a job's policy. Empty for a file's.
    pub namespace: String,
    pub group: String,
}

impl Key {
    fn of(policy: &Policy) -> Self {
        let (namespace, group) = match &policy.target {
            Target::Group(own) if policy.file.is_empty() => (&*own.job.namespace, &*own.group),
            Target::Group(_) | Target::Nodes(_) => ("", ""),
        };
        Self { name: policy.name.clone(), namespace: namespace.into(), group: group.into() }
    }
}

/// A set of policies.
#[derive(Debug, Clone, Default)]
pub(super) struct Policies {
    pub valid: BTreeMap<Key, Arc<Policy>>,
    /// The policies of jobs that cannot be read.
    pub invalid: Vec<AutoscalerPolicy>,
    /// The errors of files.
    pub errors: Vec<String>,
}

impl Policies {
    /// Returns the policies of the running jobs and of `files`.
    pub(super) fn collect(state: &State, files: &Self, settings: &Settings) -> Self {
        let mut all = Self { errors: files.errors.clone(), ..Self::default() };
        let rows = state.rows(RowTable::ScalingPolicies);
        let blocks =
            rows.filter_map(|(_, row)| stead_sys::json::from_ref::<ScalingPolicy>(&row.value).ok());
        for scaling in
            blocks.filter(|it| policy::is_for_autoscaler(it) && !it.target.contains_key("Task"))
        {
            let part = |key: &str| scaling.target.get(key).cloned().unwrap_or_default();
            let job = JobKey::new(part("Namespace"), part("Job"));
            let owner = GroupTarget { job, group: part("Group") };
            match policy::from_job(&owner, &scaling, settings) {
                Ok(policy) => drop(all.valid.insert(Key::of(&policy), Arc::new(policy))),
                Err(explanation) => all.invalid.push(AutoscalerPolicy {
                    name: format!("{}/{}", owner.job.id, owner.group),
                    namespace: part("Namespace"),
                    job_id: part("Job"),
                    group: owner.group,
                    min: scaling.min,
                    max: scaling.max,
                    status: AutoscalerPolicy::INVALID.to_owned(),
                    explanation,
                    ..AutoscalerPolicy::default()
                }),
            }
        }
        let acts = |policy: &Policy| policy.enabled && !policy.is_dry_run;
        for (key, policy) in &files.valid {
            let is_rival =
                |other: &&Arc<Policy>| acts(policy) && acts(other) && other.target == policy.target;
            let rival = all.valid.values().find(is_rival).map(|rival| excerpt(&rival.name));
            let mut policy = Arc::clone(policy);
            if let Some(rival) = rival {
                Arc::make_mut(&mut policy).warnings.push(format!(
                    "the policy \"{rival}\" has the same target, so they may undo each other's \
                     changes; hint: merge their checks"
                ));
            }
            all.valid.insert(key.clone(), policy);
        }
        all
    }

    fn add_from_file(&mut self, policy: Policy) -> Result<(), String> {
        let at = location(&policy);
        if let Target::Nodes(target) = &policy.target {
            Nodes::validate(target).map_err(|error| format!("{at}: target: {error}"))?;
        }
        let key = Key::of(&policy);
        if let Some(first) = self.valid.get(&key) {
            return Err(format!("{at}: the name is already used in {}", first.file));
        }
        if self.valid.len() >= MAX_FILE_POLICIES {
            return Err(format!("{at}: the files have more than {MAX_FILE_POLICIES} policies"));
        }
        self.valid.insert(key, Arc::new(policy));
        Ok(())
    }
}

fn location(policy: &Policy) -> String {
    format!("{}: scaling \"{}\"", policy.file, excerpt(&policy.name))
}

/// The path and content of each file, or the error of reading it.
type Contents = Vec<Result<(String, Vec<u8>), String>>;

/// The files in `policy_dir`.
#[derive(Debug)]
pub(super) struct PolicyFiles {
    settings: Settings,
    /// The latest contents, and the result of parsing them. Locked only on the blocking pool.
    cache: Mutex<(Contents, Arc<Policies>)>,
}

impl PolicyFiles {
    pub(super) fn new(settings: &Settings) -> Arc<Self> {
        Arc::new(Self { settings: settings.clone(), cache: Mutex::default() })
    }

    /// Reads the files. Returns the same `Arc` while they are unchanged.
    pub(super) async fn load(self: &Arc<Self>) -> Arc<Policies> {
        let Some(dir) = self.settings.policy_dir.clone() else { return Arc::default() };
        let files = Arc::clone(self);
        let loaded = blocking(move || {
            let mut cache = files.cache.lock().unwrap_or_else(PoisonError::into_inner);
            let contents = read_dir(&dir).unwrap_or_else(|error| {
                vec![Err(format!("failed to read `policy_dir` {}: {error}", dir.display()))]
            });
            if cache.0 != contents {
                let parsed = Arc::new(parse(&contents, &files.settings));
                *cache = (contents, parsed);
            }
            Ok(Arc::clone(&cache.1))
        });
        loaded.await.unwrap_or_else(|error| {
            let errors = vec![format!("failed to read the policy files: {error}")];
            Arc::new(Policies { errors, ..Policies::default() })
        })
    }
}

/// Reads the regular files named `*.hcl` and `*.json`, except for those of editors.
fn read_dir(dir: &Path) -> io::Result<Contents> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let is_hidden = entry.file_name().to_string_lossy().starts_with(['.', '#']);
        if !is_hidden && has_extension(entry.file_name(), &["hcl", "json"]) {
            paths.push(entry.path());
        }
        if paths.len() > MAX_FILES {
            return Err(io::Error::other(format!("it has more than {MAX_FILES} policy files")));
        }
    }
    paths.sort();
    let read = |path: &Path| {
        let name = path.display().to_string();
        match read_file(path) {
            Ok(bytes) => Ok((name, bytes)),
            Err(error) => Err(format!("failed to read {name}: {error}")),
        }
    };
    Ok(paths.iter().map(|path| read(path)).collect())
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other("the file is larger than 256 KiB"));
    }
    Ok(bytes)
}

fn parse(contents: &Contents, settings: &Settings) -> Policies {
    let mut found = Policies::default();
    for content in contents {
        let parsed = content.clone().and_then(|(name, bytes)| {
            let source = Source { name, bytes };
            let json =
                stead_jobspec::parse_plain(&source, &NoFiles).map_err(|error| {
                    match error.diagnostics.first() {
                        Some(first) if first.place.is_some() => first.to_string(),
                        _ => format!("{}: {error}", source.name),
                    }
                })?;
            Ok(policy::from_file(&source.name, &json, settings))
        });
        for result in parsed.unwrap_or_else(|error| vec![Err(error)]) {
            let added = result.and_then(|policy| found.add_from_file(policy));
            found.errors.extend(added.err());
        }
    }
    found.errors.truncate(MAX_ERRORS);
    found
}

/// Returns the warnings about the policies of a submitted job.
pub(crate) fn warnings(job: &Job, settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();
    for group in &job.task_groups {
        let scaling =
            group.scaling.as_ref().filter(|it| it.enabled && policy::is_for_autoscaler(it));
        let Some(scaling) = scaling else { continue };
        let owner = GroupTarget { job: job.key(), group: group.name.clone() };
        let found = if settings.enabled {
            let read = policy::from_job(&owner, scaling, settings);
            read.map_or_else(|error| vec![format!("not evaluated: {error}")], |it| it.warnings)
        } else {
            let text = "not evaluated by stead; hint: unless nomad-autoscaler runs, add \
                `autoscaler { enabled = true }` to the servers";
            vec![text.to_owned()]
        };
        let name = &group.name;
        warnings.extend(found.iter().map(|it| format!("group \"{name}\": scaling policy: {it}")));
    }
    warnings
}
