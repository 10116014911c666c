//! Reads the Compose project or the job files of a commit. No path leaves the repository. Blocks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;
use stead_compose::{Diagnostic, Files, LoadOptions, Loaded, MAX_FILE_BYTES};
use stead_jobspec::{Entry, Host, Inputs, LocalHost, MAX_SOURCE, ReadError};
use stead_sys::text::has_extension;

use crate::dockerfile;
use crate::fetch::Checkout;

const MAX_JOBS: usize = 100;
const VARS_SUFFIX: &str = ".vars.hcl";
/// The variable file of all jobs in a folder.
const SHARED_VARS: &str = "stead.vars.hcl";

/// The files that a repository deploys, by their path from its top.
pub(crate) enum Source {
    Compose(PathBuf),
    /// A build context, and the path of the Dockerfile from there.
    Dockerfile {
        context: PathBuf,
        file: PathBuf,
    },
    Jobs(Vec<PathBuf>),
}

/// Returns the files at `path`. A directory with a Compose file is a project. A Dockerfile counts
/// only without job files. If `path` names the Dockerfile itself, its context is the top.
pub(crate) fn find(checkout: &Checkout, path: &str) -> Result<Source, String> {
    let found =
        checkout.resolve(path)?.ok_or_else(|| format!("the commit has no path `{path}`"))?;
    let path = PathBuf::from(path);
    if found.is_file() {
        let is_job = has_extension(&path, &["hcl", "nomad"]);
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let is_dockerfile =
            |part: &str| dockerfile::NAMES.iter().any(|it| it.eq_ignore_ascii_case(part));
        if !is_job
            && !has_extension(&path, &["yaml", "yml", "json"])
            && name.split('.').any(is_dockerfile)
        {
            return Ok(Source::Dockerfile { context: PathBuf::new(), file: path });
        }
        return Ok(if is_job { Source::Jobs(vec![path]) } else { Source::Compose(path) });
    }
    if stead_compose::STANDARD_FILES.iter().any(|name| found.join(name).is_file()) {
        return Ok(Source::Compose(path));
    }
    let is_job = |file: &PathBuf| {
        let has_block = |text: Vec<u8>| {
            String::from_utf8_lossy(&text).lines().any(|it| it.trim_start().starts_with("job "))
        };
        // Variable files, volumes and policies also end in `.hcl`.
        has_extension(file, &["hcl", "nomad"])
            && (file.to_string_lossy().contains(".nomad")
                || checkout.read(file, MAX_SOURCE).ok().flatten().is_none_or(has_block))
    };
    let all = LocalHost.walk(&found.to_string_lossy())?;
    let jobs: Vec<PathBuf> = all.iter().map(|name| path.join(name)).filter(is_job).collect();
    match jobs.len() {
        0 => match dockerfile::NAMES.into_iter().find(|name| found.join(name).is_file()) {
            Some(name) => Ok(Source::Dockerfile { context: path, file: name.into() }),
            None => {
                Err("found no Compose file, Dockerfile or job file; hint: add one, or set its \
                         path in the repository's settings"
                    .to_owned())
            }
        },
        1..=MAX_JOBS => Ok(Source::Jobs(jobs)),
        _ => Err(format!("found more than {MAX_JOBS} job files; hint: add each folder separately")),
    }
}

/// Records the files that the loader reads.
struct Recorder<'a> {
    checkout: &'a Checkout,
    env_file: PathBuf,
    /// The text of [`dockerfile::COMPOSE_FILE`], which stays out of the build context.
    generated: Option<&'a str>,
    read: RefCell<BTreeMap<String, String>>,
}

impl Files for Recorder<'_> {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        let inside = path.strip_prefix(&self.checkout.root);
        let inside = inside.map_err(|_| "the path leads out of the repository".to_owned())?;
        let bytes = match self.generated.filter(|_| path.ends_with(dockerfile::COMPOSE_FILE)) {
            Some(text) => Some(text.as_bytes().to_vec()),
            None => self.checkout.read(inside, MAX_FILE_BYTES)?,
        };
        if let Some(text) = bytes.clone().and_then(|bytes| String::from_utf8(bytes).ok()) {
            self.read.borrow_mut().insert(inside.to_string_lossy().into_owned(), text);
        }
        // The project's record provides this file, with the values.
        Ok(bytes.or_else(|| (path == self.env_file).then(Vec::new)))
    }
}

/// Loads a project with its `values`. Also returns the text of each file that it consists of.
pub(crate) fn project(
    checkout: &Checkout,
    path: &Path,
    generated: Option<&str>,
    name: &str,
    mut values: BTreeMap<String, String>,
) -> Result<(Loaded, BTreeMap<String, String>), String> {
    let path = checkout.root.join(path);
    let parent = path.parent().filter(|_| generated.is_some() || path.is_file());
    let directory = parent.unwrap_or(&path).to_owned();
    let files = Recorder {
        checkout,
        env_file: directory.join(".env"),
        generated,
        read: RefCell::default(),
    };
    // Only the repository selects its files.
    values.retain(|name, _| !name.starts_with("COMPOSE_") || name == "COMPOSE_PROFILES");
    values.insert("PWD".to_owned(), ".".to_owned());
    let options = LoadOptions {
        directory: checkout.root.clone(),
        files: parent.map(|_| path.clone()).into_iter().collect(),
        project_directory: Some(directory),
        name: Some(name.to_owned()),
        environment: values,
        ..LoadOptions::default()
    };
    let loaded = stead_compose::load(&files, &options).map_err(|found| errors(&found))?;
    if loaded.has_errors() {
        return Err(errors(&loaded.diagnostics));
    }
    Ok((loaded, files.read.into_inner()))
}

/// Formats the errors among `found`.
pub(crate) fn errors(found: &[Diagnostic]) -> String {
    found.iter().filter(|it| it.is_error()).map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// The file functions of one job file.
struct JobFiles<'a> {
    checkout: &'a Checkout,
    directory: &'a Path,
}

impl JobFiles<'_> {
    /// A relative path starts beside the job file, or else at the top. An absolute one starts at the
    /// top.
    fn resolve(&self, path: &str) -> Result<Option<String>, String> {
        let beside =
            (!path.starts_with('/')).then(|| self.checkout.resolve(self.directory.join(path)));
        let found = match beside.transpose()?.flatten() {
            None => self.checkout.resolve(path.trim_start_matches('/'))?,
            found => found,
        };
        Ok(found.and_then(|path| path.into_os_string().into_string().ok()))
    }
}

impl Host for JobFiles<'_> {
    fn allows_files(&self) -> bool {
        true
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        LocalHost.read(&self.resolve(path).map_err(ReadError::Other)?.ok_or(ReadError::Missing)?)
    }

    fn entry(&self, path: &str) -> Entry {
        self.resolve(path).ok().flatten().map_or(Entry::Missing, |path| LocalHost.entry(&path))
    }

    fn walk(&self, folder: &str) -> Result<Vec<String>, String> {
        self.resolve(folder)?.map_or_else(|| Ok(Vec::new()), |path| LocalHost.walk(&path))
    }

    fn working_directory(&self) -> Option<String> {
        Some(format!("/{}", self.directory.display()))
    }

    fn home(&self) -> Option<String> {
        None
    }

    fn random(&self) -> [u8; 16] {
        LocalHost.random()
    }
}

/// Returns the inputs of a job file: the [`SHARED_VARS`] beside it, then its own `NAME.vars.hcl`,
/// then the repository's `values`. Each may set variables that only other jobs declare.
fn inputs(
    checkout: &Checkout,
    path: &Path,
    values: &BTreeMap<String, String>,
) -> Result<Inputs, String> {
    let own = path.file_name().unwrap_or_default().to_string_lossy();
    let own = format!("{}{VARS_SUFFIX}", own.trim_end_matches(".hcl").trim_end_matches(".nomad"));
    let mut inputs = Inputs { strict: false, ..Inputs::default() };
    for path in [SHARED_VARS, &own].map(|it| path.with_file_name(it)) {
        let name = path.display().to_string();
        let bytes = checkout.read(&path, MAX_SOURCE).map_err(|cause| format!("{name}: {cause}"))?;
        inputs.var_files.extend(bytes.map(|bytes| stead_jobspec::Source { name, bytes }));
    }
    inputs.vars.extend(
        values
            .iter()
            .map(|(name, value)| format!("{}={value}", name.trim_start_matches("NOMAD_VAR_"))),
    );
    Ok(inputs)
}

/// Parses a job file, and returns the job with its text.
pub(crate) fn job(
    checkout: &Checkout,
    path: &Path,
    values: &BTreeMap<String, String>,
) -> Result<(Value, String), String> {
    let name = path.display().to_string();
    let bytes = checkout.read(path, MAX_SOURCE).map_err(|cause| format!("{name}: {cause}"))?;
    let file = stead_jobspec::Source { name, bytes: bytes.unwrap_or_default() };
    let host = JobFiles { checkout, directory: path.parent().unwrap_or(path) };
    let job = stead_jobspec::parse(&file, &inputs(checkout, path, values)?, &host);
    let job = job.map_err(|mut error| {
        // The source line of a value is the value, which may be a secret.
        let places = error.diagnostics.iter_mut().filter_map(|it| it.place.as_mut());
        places
            .filter(|it| it.to_string().starts_with("<value for "))
            .for_each(|it| it.line.clear());
        stead_jobspec::format_error(&error)
    })?;
    Ok((job, String::from_utf8_lossy(&file.bytes).into_owned()))
}
