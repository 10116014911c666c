//! One render pass over the templates of a task, using the cached dependency values.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use sha2::{Digest as _, Sha256};
use stead_driver::TaskDirs;
use stead_image::Digest;
use stead_model::task::Template;
use stead_model::{Allocation, Timestamp};
use stead_template::{
    Answer, Dependency, Known as _, Rendering, Settings, SideFile, environment, render,
};

use super::data_cache::World;
use super::paths::{self, Place};
use super::sink::{self, Access};
use crate::task::interpolate::Names;

/// Maximum number of missing dependencies listed in a task event.
const NAMED: usize = 3;

/// Inputs of a render pass.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scene<'a> {
    pub world: World<'a>,
    pub alloc: &'a Allocation,
    pub task: &'a str,
    pub now: Timestamp,
    /// Digests of the files as last written, by destination.
    pub told: &'a BTreeMap<String, String>,
    /// Template functions that are disabled on this node.
    pub denied: &'a [String],
}

/// A rendered file that is ready to be written.
#[derive(Debug)]
pub(super) struct File {
    /// `destination` of its template, before interpolation.
    pub named: String,
    /// Interpolated destination of this file.
    pub destination: String,
    pub place: Place,
    pub access: Access,
    pub bytes: Vec<u8>,
    pub digest: String,
    /// Variables that it adds to the task's environment.
    pub environment: Vec<(String, String)>,
    /// Render time, if the output depends on the clock.
    dated: Option<Timestamp>,
}

impl File {
    /// Builds an additional file that a template requested with `writeToFile`.
    fn beside(template: &Template, side: SideFile, scene: &Scene<'_>) -> Result<Self, String> {
        let World { environment, dirs, region, node, .. } = scene.world;
        let destination = Names { node, region, env: environment }.fill(&side.path);
        let number = |name: &str, find: fn(&str) -> Option<u32>| {
            let known =
                || find(name).ok_or_else(|| format!("{destination}: unknown user or group `{name}`"));
            (!name.is_empty()).then(known).transpose()
        };
        let access = Access {
            mode: side.mode & 0o7777,
            uid: number(&side.owner.0, stead_driver::uid)?,
            gid: number(&side.owner.1, stead_driver::gid)?,
        };
        Ok(Self {
            named: template.dest_path.clone(),
            place: paths::of(&destination, dirs),
            access,
            digest: Digest::of(&side.content).hex(),
            destination,
            bytes: side.content,
            environment: Vec::new(),
            dated: None,
        })
    }

    pub(super) fn write(&self) -> io::Result<()> {
        sink::write(&self.place, &self.bytes, self.access)?;
        // The next pass renders again at this time, to detect that only the clock has changed.
        self.dated.map_or(Ok(()), |time| sink::date(&self.place, time))
    }
}

/// A file whose template could not be rendered in this pass.
#[derive(Debug)]
pub(super) struct Stale {
    pub destination: String,
    place: Place,
    is_environment: bool,
}

impl Stale {
    /// Returns the variables that the existing file adds to the environment. Returns `None` if the
    /// file does not match `digest`, for example after a power loss.
    pub(super) fn environment(&self, digest: &str) -> Option<Vec<(String, String)>> {
        let bytes =
            sink::read(&self.place).ok().filter(|bytes| Digest::of(bytes).hex() == digest)?;
        if !self.is_environment {
            return Some(Vec::new());
        }
        environment::parse(&String::from_utf8_lossy(&bytes)).ok()
    }
}

/// Result of a render pass.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub files: Vec<File>,
    /// Templates with a missing dependency or an error.
    pub stale: Vec<Stale>,
    /// Dependencies that do not exist yet.
    pub missing: BTreeSet<String>,
    pub failures: Vec<String>,
    pub reads: BTreeSet<Dependency>,
    /// The dependencies of templates embedded in the job. Other templates come from files, which
    /// the task may have written.
    pub of_job: BTreeSet<Dependency>,
}

impl Round {
    pub(super) fn render<'a>(
        templates: impl Iterator<Item = (usize, &'a Template)>,
        scene: &Scene<'_>,
    ) -> Self {
        let mut round = Self::default();
        for (number, template) in templates {
            round.add(number, template, scene);
        }
        round
    }

    fn add(&mut self, number: usize, template: &Template, scene: &Scene<'_>) {
        let World { environment, dirs, region, node, .. } = scene.world;
        let names = Names { node, region, env: environment };
        let destination = names.fill(&template.dest_path);
        let place = paths::of(&destination, dirs);
        let stale = || Stale {
            destination: destination.clone(),
            place: place.clone(),
            is_environment: template.envvars,
        };
        let text = if template.source_path.is_empty() {
            Ok(template.embedded_tmpl.clone())
        } else {
            let path = names.fill(&template.source_path);
            let read = sink::read(&paths::of(&path, dirs));
            read.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).map_err(|error| {
                let is_elsewhere = error.kind() == io::ErrorKind::NotFound && path.starts_with('/');
                let where_to =
                    if is_elsewhere { " (absolute paths are resolved within the task directory)" } else { "" };
                format!("source `{path}`: {error}{where_to}")
            })
        };
        let text = match text {
            Ok(text) => text,
            Err(failure) => {
                self.failures.push(failure);
                self.stale.push(stale());
                return;
            }
        };
        let at = |now: Timestamp| {
            let settings = Settings { now, ..settings(number, template, scene) };
            render(&destination, &text, &settings, &scene.world)
        };
        let (mut rendering, mut now) = (at(scene.now), scene.now);
        if rendering.is_dated
            && let Some((told, then)) = scene.told.get(&destination).zip(sink::dated(&place))
        {
            let same = at(then);
            if same.output.as_ref().is_ok_and(|bytes| Digest::of(bytes).hex() == *told) {
                // Only the clock has changed, so keep the previous output.
                (rendering, now) = (same, then);
            }
        }
        let dated = rendering.is_dated.then_some(now);
        let reads = || rendering.reads.iter().map(|(of, _)| of.clone());
        if template.source_path.is_empty() {
            self.of_job.extend(reads());
        }
        self.reads.extend(reads());
        let mut awaited: Vec<String> = rendering.reads.awaited().map(ToString::to_string).collect();
        if rendering.output.is_err() {
            // An empty service may have caused the error, as in indexing its first instance. Wait
            // for it, where Nomad fails the task.
            awaited.extend(rendering.reads.iter().filter_map(|(of, _)| empty(of, scene)));
        }
        if !awaited.is_empty() {
            self.missing.extend(awaited);
            self.stale.push(stale());
            return;
        }
        let files = finished(template, rendering, (&destination, &place, dated), scene);
        match files.and_then(|files| self.once(files)) {
            Ok(files) => self.files.extend(files),
            Err(failure) => {
                self.failures.push(failure);
                self.stale.push(stale());
            }
        }
    }

    /// Rejects a destination that is written twice in one pass, because the writes would overwrite
    /// each other.
    fn once(&self, files: Vec<File>) -> Result<Vec<File>, String> {
        let mut known: BTreeSet<&str> =
            self.files.iter().map(|file| file.destination.as_str()).collect();
        match files.iter().find(|file| !known.insert(&file.destination)) {
            Some(twice) => Err(format!("`{}` is written twice", twice.destination)),
            None => Ok(files),
        }
    }

    /// Returns whether a template is stale and a `writeToFile` output from an earlier pass is
    /// missing or modified. Reads those files.
    pub(super) fn lacks_beside(&self, told: &BTreeMap<String, String>, dirs: &TaskDirs) -> bool {
        let is_own = |path: &str| {
            self.files.iter().any(|file| file.destination == path)
                || self.stale.iter().any(|stale| stale.destination == path)
        };
        let mut beside = told.iter().filter(|(path, _)| !is_own(path));
        let is_lost = |(path, digest): (&String, &String)| {
            let read = sink::read(&paths::of(path, dirs));
            !read.is_ok_and(|bytes| Digest::of(&bytes).hex() == *digest)
        };
        !self.stale.is_empty() && beside.any(is_lost)
    }

    /// Returns the digest of each file, by destination.
    pub(super) fn digests(&self) -> BTreeMap<String, String> {
        self.files.iter().map(|file| (file.destination.clone(), file.digest.clone())).collect()
    }

    /// Returns the files that the templates read.
    pub(super) fn files_read<'a>(&'a self, dirs: &'a TaskDirs) -> impl Iterator<Item = Place> + 'a {
        self.reads.iter().filter_map(|of| match of {
            Dependency::File(path) => Some(paths::of(path, dirs)),
            Dependency::Environment
            | Dependency::Addresses
            | Dependency::Service(..)
            | Dependency::Services(_)
            | Dependency::Variable(_)
            | Dependency::Variables(_) => None,
        })
    }

    /// Returns the message for a task event, if a template failed or dependencies are missing.
    pub(super) fn trouble(&self) -> Option<String> {
        if let Some(failure) = self.failures.first() {
            return Some(format!("Template failed: {failure}"));
        }
        let named: Vec<&str> = self.missing.iter().take(NAMED).map(String::as_str).collect();
        match self.missing.len().checked_sub(NAMED) {
            _ if named.is_empty() => None,
            None | Some(0) => Some(format!("Missing: {}", named.join(", "))),
            Some(more) => Some(format!("Missing: {}, and {more} more", named.join(", "))),
        }
    }
}

/// Builds the files of one rendered template. Its own file comes last, so that a watcher of that
/// file finds the others in place.
fn finished(
    template: &Template,
    rendering: Rendering,
    (destination, place, dated): (&str, &Place, Option<Timestamp>),
    scene: &Scene<'_>,
) -> Result<Vec<File>, String> {
    let bytes = rendering.output.map_err(|error| error.to_string())?;
    let environment = variables(template, &bytes).map_err(|why| format!("{destination}: {why}"))?;
    let sides = rendering.files.into_iter().map(|side| File::beside(template, side, scene));
    let mut files = sides.collect::<Result<Vec<File>, String>>()?;
    files.push(File {
        named: template.dest_path.clone(),
        place: place.clone(),
        access: access(template),
        digest: Digest::of(&bytes).hex(),
        destination: destination.to_owned(),
        bytes,
        environment,
        dated,
    });
    Ok(files)
}

/// Returns the name of a service dependency that has no instances.
fn empty(of: &Dependency, scene: &Scene<'_>) -> Option<String> {
    let Dependency::Service(name, region) = of else { return None };
    let known = scene.world.service(name, region.as_deref());
    matches!(known, Answer::Known(instances) if instances.is_empty()).then(|| of.to_string())
}

fn variables(template: &Template, bytes: &[u8]) -> Result<Vec<(String, String)>, String> {
    if !template.envvars {
        return Ok(Vec::new());
    }
    environment::parse(&String::from_utf8_lossy(bytes))
}

fn access(template: &Template) -> Access {
    let id = |id: Option<i64>| id.and_then(|id| u32::try_from(id).ok());
    Access {
        mode: u32::from_str_radix(template.perms.trim(), 8).unwrap_or(0o644) & 0o7777,
        uid: id(template.uid),
        gid: id(template.gid),
    }
}

fn settings(number: usize, template: &Template, scene: &Scene<'_>) -> Settings {
    // The seed is constant for a task, so that random values do not change between passes.
    let seed = format!("{}/{}/{}/{number}", scene.world.node.secret_id, scene.alloc.id, scene.task);
    Settings {
        delimiters: (template.left_delim.clone(), template.right_delim.clone()),
        error_on_missing_key: template.err_missing_key,
        namespace: scene.alloc.namespace.clone(),
        region: scene.world.region.to_owned(),
        denied: scene.denied.to_vec(),
        ..Settings::new(scene.now, Sha256::digest(seed).into())
    }
}
