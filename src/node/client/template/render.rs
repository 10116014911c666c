//! One render pass over the templates of a task, using the cached dependency values.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use sha2::{Digest as _, Sha256};
use stead_driver::TaskDirs;
use stead_image::Digest;
use stead_model::reason::EventReason;
use stead_model::task::{Template, base_driver};
use stead_model::{Allocation, Timestamp};
use stead_sys::sort::CollectMap as _;
use stead_sys::text::{self, EncodingError};
use stead_sys::watchdog;
use stead_template::{
    DataResult, DataSource as _, Dependency, ExternalQuery, Rendering, Settings, SideFile,
    render_metered,
};

use super::data_cache::TaskDataSource;
use super::env_file;
use super::missing::{self, Missing};
use super::mounted::MountSources;
use super::paths::{self, ConfinedPath};
use super::secrets::Secrets;
use super::sink::{self, FilePermissions};
use crate::task::interpolate::Interpolator;
use crate::workload::TaskCredentials;

/// Maximum number of missing dependencies listed in a task event.
const MAX_LISTED_MISSING: usize = 3;
/// Maximum size of all files of one pass, which are held in memory until they are written.
const MAX_PASS_BYTES: usize = 64 << 20;
/// Maximum number of evaluation steps of all templates of one pass.
const MAX_PASS_STEPS: u64 = 25_000_000;

/// Inputs of a render pass.
#[derive(Debug, Clone, Copy)]
pub(super) struct RenderContext<'a> {
    pub source: TaskDataSource<'a>,
    pub alloc: &'a Allocation,
    pub task: &'a str,
    pub now: Timestamp,
    /// Digests of the files as last written, by destination.
    pub written: &'a BTreeMap<String, String>,
    /// Template functions that are disabled on this node.
    pub denied: &'a [String],
    pub credentials: &'a TaskCredentials,
    pub safe_defaults: bool,
}

/// A rendered file that is ready to be written.
#[derive(Debug)]
pub(super) struct RenderedFile {
    /// `destination` of its template, before interpolation.
    pub template_dest: String,
    /// Interpolated destination of this file.
    pub destination: String,
    pub location: ConfinedPath,
    pub permissions: FilePermissions,
    pub bytes: Vec<u8>,
    pub digest: String,
    /// Variables that it adds to the task's environment.
    pub environment: Vec<(String, String)>,
    /// Render time, if the output depends on the clock.
    pub rendered_at: Option<Timestamp>,
}

impl RenderedFile {
    /// Builds an additional file that a template requested with `writeToFile`.
    fn side_file(
        template: &Template,
        side: SideFile,
        context: &RenderContext<'_>,
    ) -> Result<Self, String> {
        let TaskDataSource { environment, dirs, region, node, .. } = context.source;
        let destination = Interpolator { node, region, env: environment }.fill(&side.path);
        let number = |name: &str, find: fn(&str) -> Option<u32>| {
            let known = || {
                find(name).ok_or_else(|| format!("{destination}: unknown user or group `{name}`"))
            };
            (!name.is_empty()).then(known).transpose()
        };
        let permissions = FilePermissions {
            mode: side.mode & 0o7777,
            uid: number(&side.owner.0, stead_driver::uid)?,
            gid: number(&side.owner.1, stead_driver::gid)?,
        };
        Ok(Self {
            template_dest: template.dest_path.clone(),
            location: paths::resolve(&destination, dirs),
            permissions,
            digest: Digest::of(&side.content).hex(),
            destination,
            bytes: side.content,
            environment: Vec::new(),
            rendered_at: None,
        })
    }

    pub(super) fn write(&self, mounts: &MountSources) -> io::Result<()> {
        mounts.write(&self.location, &self.bytes, self.permissions)?;
        // The next pass renders again at this time, to detect that only the clock has changed.
        self.rendered_at.map_or(Ok(()), |time| sink::set_modified(&self.location, time))
    }
}

/// A file whose template could not be rendered in this pass.
#[derive(Debug)]
pub(super) struct RenderFailure {
    pub destination: String,
    location: ConfinedPath,
    /// Text of the template, if it has `env = true`. Empty for one that comes from a file.
    env_template: Option<String>,
    safe_defaults: bool,
}

impl RenderFailure {
    /// Returns the variables that the existing file adds to the environment. Returns `None` if the
    /// file does not match `digest`, for example after a power loss.
    fn environment(&self, digest: &str) -> Option<Vec<(String, String)>> {
        let bytes =
            sink::read(&self.location).ok().filter(|bytes| Digest::of(bytes).hex() == digest)?;
        let Some(source) = &self.env_template else { return Some(Vec::new()) };
        env_file::stored_variables(&bytes, source, self.safe_defaults)
    }
}

/// Result of a render pass.
#[derive(Debug, Default)]
pub(super) struct RenderPass {
    pub files: Vec<RenderedFile>,
    /// Templates with a missing dependency or an error.
    pub stale: Vec<RenderFailure>,
    /// Dependencies that do not exist yet.
    pub missing: BTreeSet<String>,
    /// The first of them whose cause is known, with that cause.
    pub cause: Option<(String, String)>,
    pub failures: Vec<String>,
    pub reads: BTreeSet<Dependency>,
    /// The dependencies of templates embedded in the job. Other templates come from files, which
    /// the task may have written.
    pub embedded_reads: BTreeSet<Dependency>,
    /// Queries of Consul and Vault, each with whether an embedded template makes it.
    pub external_reads: BTreeMap<ExternalQuery, bool>,
}

impl RenderPass {
    pub(super) fn render<'a>(
        templates: impl Iterator<Item = (usize, &'a Template)>,
        context: &RenderContext<'_>,
    ) -> Self {
        let mut pass = Self::default();
        let mut steps = 0;
        let _limits = watchdog::Guard::new(3 * watchdog::CPU_TIME, 2 * watchdog::MEMORY);
        for (number, template) in templates {
            let source =
                TaskDataSource { reloads: super::placed::reloads(template), ..context.source };
            pass.add(number, template, &RenderContext { source, ..*context }, &mut steps);
            let bytes: usize = pass.files.iter().map(|file| file.bytes.len()).sum();
            if bytes > MAX_PASS_BYTES || steps > MAX_PASS_STEPS {
                pass.failures.push(format!(
                    "the task's templates together exceed {} MiB or {MAX_PASS_STEPS} steps",
                    MAX_PASS_BYTES >> 20
                ));
                pass.files.clear();
                break;
            }
        }
        pass
    }

    fn add(
        &mut self,
        number: usize,
        template: &Template,
        context: &RenderContext<'_>,
        steps: &mut u64,
    ) {
        let TaskDataSource { environment, dirs, region, node, .. } = context.source;
        let interpolator = Interpolator { node, region, env: environment };
        let destination = interpolator.fill(&template.dest_path);
        let location = paths::resolve(&destination, dirs);
        let stale = || RenderFailure {
            destination: destination.clone(),
            location: location.clone(),
            env_template: template.envvars.then(|| template.embedded_tmpl.clone()),
            safe_defaults: context.safe_defaults,
        };
        let text = match source_text(template, &interpolator, context) {
            Ok(text) => text,
            Err(failure) => {
                self.failures.push(failure);
                self.stale.push(stale());
                return;
            }
        };
        let mut at = |now: Timestamp| {
            let settings = Settings { now, ..settings(number, template, context) };
            render_metered(&destination, &text, &settings, &context.source, steps)
        };
        let (mut rendering, mut now) = (at(context.now), context.now);
        if rendering.is_dated
            && let Some((written, then)) =
                context.written.get(&destination).zip(sink::modified(&location))
        {
            let same = at(then);
            if same.output.as_ref().is_ok_and(|bytes| Digest::of(bytes).hex() == *written) {
                // Only the clock has changed, so keep the previous output.
                (rendering, now) = (same, then);
            }
        }
        let rendered_at = rendering.is_dated.then_some(now);
        self.add_reads(template, &rendering);
        let awaited = awaited(&rendering, context);
        let secrets = Secrets::new(&rendering.reads, context);
        if !awaited.is_empty() {
            self.add_missing(awaited, |message| secrets.redact(message, &text));
            self.stale.push(stale());
            return;
        }
        let files =
            output_files(template, rendering, &destination, &location, rendered_at, context)
                .and_then(|files| with_variables(files, template, &text, &secrets, context));
        match files.and_then(|files| self.reject_duplicates(files)) {
            Ok(files) => self.files.extend(files),
            Err(failure) => {
                self.failures.push(secrets.redact(&failure, &text));
                self.stale.push(stale());
            }
        }
    }

    fn add_reads(&mut self, template: &Template, rendering: &Rendering) {
        let is_embedded = template.source_path.is_empty();
        let reads = || rendering.reads.iter().map(|(dependency, _)| dependency.clone());
        if is_embedded {
            self.embedded_reads.extend(reads());
        }
        self.reads.extend(reads());
        for (dependency, _) in rendering.reads.external() {
            *self.external_reads.entry(dependency.query.clone()).or_default() |= is_embedded;
        }
    }

    fn add_missing(&mut self, awaited: Vec<Missing>, redact: impl Fn(&str) -> String) {
        for Missing { name: plain, cause, is_write, is_final } in awaited {
            let name = redact(&plain);
            // Other causes quote no secret, and a value such as the job's name must stay in a hint.
            let cause =
                cause.map(|cause| if is_write || name != plain { redact(&cause) } else { cause });
            match cause {
                Some(cause) if is_final => {
                    self.failures.push(format!("{name}: {cause}"));
                    continue;
                }
                Some(cause) if self.cause.is_none() => {
                    self.cause = Some((name.clone(), cause));
                }
                Some(_) | None => {}
            }
            self.missing.insert(name);
        }
    }

    /// Rejects a destination that is written twice in one pass, because the writes would overwrite
    /// each other.
    fn reject_duplicates(&self, files: Vec<RenderedFile>) -> Result<Vec<RenderedFile>, String> {
        let mut known: BTreeSet<&str> =
            self.files.iter().map(|file| file.destination.as_str()).collect();
        match files.iter().find(|file| !known.insert(&file.destination)) {
            Some(twice) => Err(format!("`{}` is written twice", twice.destination)),
            None => Ok(files),
        }
    }

    /// Returns the variables from the existing files of the stale templates, or `None` unless all
    /// those files still match the digests in `written`. Reads the files.
    pub(super) fn fallback(
        &self,
        written: &BTreeMap<String, String>,
        dirs: &TaskDirs,
    ) -> Option<BTreeMap<String, String>> {
        if self.has_lost_side_file(written, dirs) {
            return None;
        }
        let mut environment = BTreeMap::new();
        for stale in &self.stale {
            environment.extend(stale.environment(written.get(&stale.destination)?)?);
        }
        Some(environment)
    }

    /// Returns whether a template is stale and a `writeToFile` output from an earlier pass is
    /// missing or modified. Reads those files.
    fn has_lost_side_file(&self, written: &BTreeMap<String, String>, dirs: &TaskDirs) -> bool {
        let is_own = |path: &str| {
            self.files.iter().any(|file| file.destination == path)
                || self.stale.iter().any(|stale| stale.destination == path)
        };
        let mut side_files = written.iter().filter(|(path, _)| !is_own(path));
        let is_lost = |(path, digest): (&String, &String)| {
            let read = sink::read(&paths::resolve(path, dirs));
            !read.is_ok_and(|bytes| Digest::of(&bytes).hex() == *digest)
        };
        !self.stale.is_empty() && side_files.any(is_lost)
    }

    /// Returns the digest of each file, by destination.
    pub(super) fn digests(&self) -> BTreeMap<String, String> {
        self.files.iter().map(|file| (file.destination.clone(), file.digest.clone())).collect_map()
    }

    /// Returns the files that the templates read.
    pub(super) fn files_read<'a>(
        &'a self,
        source: TaskDataSource<'a>,
    ) -> impl Iterator<Item = ConfinedPath> + 'a {
        self.reads.iter().filter_map(move |dependency| match dependency {
            Dependency::File(path) => Some(source.locate(path)),
            Dependency::Environment
            | Dependency::Addresses
            | Dependency::Service(..)
            | Dependency::Services(_)
            | Dependency::Variable(_)
            | Dependency::Variables(_) => None,
        })
    }

    /// Returns the message for a task event, if a template failed or dependencies are missing.
    pub(super) fn error_message(&self) -> Option<String> {
        if let Some(failure) = self.failures.first() {
            return Some(format!("Template failed: {failure}"));
        }
        let listed: Vec<&str> =
            self.missing.iter().take(MAX_LISTED_MISSING).map(String::as_str).collect();
        let names = match self.missing.len().checked_sub(MAX_LISTED_MISSING) {
            _ if listed.is_empty() => return None,
            None | Some(0) => listed.join(", "),
            Some(more) => format!("{}, and {more} more", listed.join(", ")),
        };
        let missing = match &self.cause {
            Some((name, cause)) if *name == names => format!("{name}: {cause}"),
            Some((name, cause)) => format!("{names}; {name}: {cause}"),
            None => names,
        };
        Some(EventReason::Missing(&missing).to_string())
    }
}

/// Returns the template's text: embedded in the job, or read from its `source` file.
fn source_text(
    template: &Template,
    interpolator: &Interpolator<'_>,
    context: &RenderContext<'_>,
) -> Result<String, String> {
    if template.source_path.is_empty() {
        return Ok(template.embedded_tmpl.clone());
    }
    let path = interpolator.fill(&template.source_path);
    let bytes = sink::read(&context.source.locate(&path)).map_err(|error| {
        let hint = if error.kind() == io::ErrorKind::NotFound
            && path.starts_with('/')
            && !context.source.settings.reads_host_files
        {
            " (absolute paths are resolved within the task directory); hint: to read files of the \
             host, set `client.template.disable_file_sandbox`"
        } else {
            ""
        };
        format!("source `{path}`: {error}{hint}")
    })?;
    // UTF-8 is kept byte for byte, because the task may need its line endings or byte order mark.
    String::from_utf8(bytes).or_else(|error| match text::decode(error.as_bytes()) {
        Ok(text) => Ok(text.into_owned()),
        Err(EncodingError::Utf8 { line }) if !context.safe_defaults => {
            tracing::warn!(path, line, "replaced invalid UTF-8 in a template's source");
            Ok(String::from_utf8_lossy(error.as_bytes()).into_owned())
        }
        Err(error) => Err(format!("source `{path}`: {error}")),
    })
}

/// Parses the template's own file, the last of `files`, if it is an environment file.
fn with_variables(
    mut files: Vec<RenderedFile>,
    template: &Template,
    source: &str,
    secrets: &Secrets,
    context: &RenderContext<'_>,
) -> Result<Vec<RenderedFile>, String> {
    if let Some(file) = files.last_mut().filter(|_| template.envvars) {
        let RenderedFile { destination, bytes, .. } = &*file;
        let secrets = secrets.inserted_in(&String::from_utf8_lossy(bytes), source);
        file.environment = env_file::variables(destination, bytes, &secrets, context.safe_defaults)
            .map_err(|cause| format!("{destination}: {cause}"))?;
    }
    Ok(files)
}

/// Builds the files of one rendered template. Its own file comes last, so that a watcher of that
/// file finds the others in place.
fn output_files(
    template: &Template,
    rendering: Rendering,
    destination: &str,
    location: &ConfinedPath,
    rendered_at: Option<Timestamp>,
    context: &RenderContext<'_>,
) -> Result<Vec<RenderedFile>, String> {
    let bytes = rendering.output.map_err(|error| error.to_string())?;
    let sides =
        rendering.files.into_iter().map(|side| RenderedFile::side_file(template, side, context));
    let mut files = sides.collect::<Result<Vec<RenderedFile>, String>>()?;
    files.push(RenderedFile {
        template_dest: template.dest_path.clone(),
        location: location.clone(),
        permissions: permissions(template),
        digest: Digest::of(&bytes).hex(),
        destination: destination.to_owned(),
        bytes,
        environment: Vec::new(),
        rendered_at,
    });
    for file in files.iter_mut().filter(|file| file.location.base == context.source.dirs.shared) {
        if let Some((uid, gid)) = shared_file_owner(file.permissions, context) {
            file.permissions.uid = Some(uid);
            file.permissions.gid = file.permissions.gid.or(Some(gid));
        }
    }
    Ok(files)
}

/// Returns the user of an `exec` or `java` task that could not read or run the file if root owned
/// it. The driver changes owners only in the task directory, because the shared directory also has
/// the files of other tasks.
fn shared_file_owner(
    permissions: FilePermissions,
    context: &RenderContext<'_>,
) -> Option<(u32, u32)> {
    let FilePermissions { mode, uid, .. } = permissions;
    let is_restricted = (mode >> 6) & !mode & 0o5 != 0;
    if !is_restricted || uid.is_some() || mode & sink::SET_ID_BITS != 0 {
        return None;
    }
    let task = context.alloc.group()?.task(context.task)?;
    if base_driver(&task.driver) != "exec" {
        return None;
    }
    let TaskDataSource { environment, region, node, .. } = context.source;
    let user = Interpolator { node, region, env: environment }.fill(&task.user);
    stead_driver::owner(if user.is_empty() { "nobody" } else { &user })
}

/// Returns the dependencies that a template has to wait for.
fn awaited(rendering: &Rendering, context: &RenderContext<'_>) -> Vec<Missing> {
    let mut awaited: Vec<String> = rendering.reads.awaited().map(ToString::to_string).collect();
    if rendering.output.is_err() {
        // An empty service may have caused the error, as in indexing its first instance. Wait for
        // it, where Nomad fails the task.
        let reads = rendering.reads.iter();
        awaited.extend(reads.filter_map(|(dependency, _)| empty_service(dependency, context)));
    }
    let native = awaited.into_iter().map(|name| Missing { name, ..Missing::default() });
    native.chain(missing::external(&rendering.reads, &context.source.cache.external)).collect()
}

/// Returns the name of a service dependency that has no instances.
fn empty_service(dependency: &Dependency, context: &RenderContext<'_>) -> Option<String> {
    let Dependency::Service(name, region) = dependency else { return None };
    let known = context.source.service(name, region.as_deref());
    matches!(known, DataResult::Known(instances) if instances.is_empty())
        .then(|| dependency.to_string())
}

fn permissions(template: &Template) -> FilePermissions {
    let id = |id: Option<i64>| id.and_then(|id| u32::try_from(id).ok());
    FilePermissions {
        mode: u32::from_str_radix(template.perms.trim(), 8).unwrap_or(0o644) & 0o7777,
        uid: id(template.uid),
        gid: id(template.gid),
    }
}

fn settings(number: usize, template: &Template, context: &RenderContext<'_>) -> Settings {
    // The seed is constant for a task, so that random values do not change between passes.
    let seed =
        format!("{}/{}/{}/{number}", context.source.node.secret_id, context.alloc.id, context.task);
    Settings {
        delimiters: (template.left_delim.clone(), template.right_delim.clone()),
        error_on_missing_key: template.err_missing_key,
        namespace: context.alloc.namespace.clone(),
        region: context.source.region.to_owned(),
        denied: context.denied.to_vec(),
        ..Settings::new(context.now, Sha256::digest(seed).into())
    }
}
