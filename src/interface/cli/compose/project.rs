//! The flags that select a project, and its files on this host.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};

use stead_compose::convert::Options;
use stead_compose::{Diagnostic, Files, LoadOptions, Loaded, MAX_FILE_BYTES};

use super::global::GlobalArgs;
use crate::connection::Connection;
use crate::exit::Failure;
use crate::resolve::JobRef;
use crate::{output, trash};

// Accepted before and after the subcommand. They are not global flags, because `-f` means "follow"
// after `logs`.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct ProjectArgs {
    /// Compose file, or `-` for stdin; repeatable, and later files override earlier ones [default:
    /// compose.yaml or docker-compose.yml, with its override file]
    #[arg(long, short, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Name of the project and of its job [default: `name` in the file, or the directory's name]
    #[arg(long, short, value_name = "NAME")]
    project_name: Option<String>,
    /// Base of relative paths [default: the directory of the first file]
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// Profile to enable; repeatable
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// File of values for interpolation; repeatable [default: .env]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    #[command(flatten)]
    pub(super) global: GlobalArgs,
    /// The stored project's values that the directory lacks, each with whether it is empty there.
    #[arg(skip)]
    pub(super) stored_values: BTreeMap<String, (String, bool)>,
}

/// The files of this host.
pub(crate) struct Disk;

impl Files for Disk {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        // A command may load the project twice.
        static STDIN: OnceLock<Result<Vec<u8>, String>> = OnceLock::new();
        static PIPES: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());
        if path.file_name().is_some_and(|name| name == "-") {
            let read = || read_bounded(io::stdin()).map_err(|error| error.to_string());
            return STDIN.get_or_init(read).clone().map(Some);
        }
        let pipes = || PIPES.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(bytes) = pipes().get(path) {
            return Ok(Some(bytes.clone()));
        }
        match std::fs::File::open(path).and_then(read_bounded) {
            Ok(bytes) => {
                if !path.is_file() {
                    pipes().insert(path.to_owned(), bytes.clone());
                }
                Ok(Some(bytes))
            }
            // A Python environment is often a directory named `.env`.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => {
                Ok(None)
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Records the paths of the regular files that it reads from [`Disk`].
#[derive(Default)]
struct Recorder(RefCell<BTreeSet<String>>);

impl Files for Recorder {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        if path.is_file() {
            self.0.borrow_mut().insert(path.display().to_string());
        }
        Disk.read(path)
    }
}

fn read_bounded(reader: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes).map(|_| bytes)
}

impl ProjectArgs {
    /// Returns the flags `-p NAME`.
    pub(super) fn named(name: &str) -> Self {
        Self { project_name: Some(name.to_owned()), ..Self::default() }
    }

    /// Combines these flags with those before the subcommand.
    pub(super) fn after(self, outer: Self) -> Self {
        Self {
            file: [outer.file, self.file].concat(),
            project_name: self.project_name.or(outer.project_name),
            project_directory: self.project_directory.or(outer.project_directory),
            profile: [outer.profile, self.profile].concat(),
            env_file: [outer.env_file, self.env_file].concat(),
            global: self.global.after(outer.global),
            stored_values: self.stored_values,
        }
    }

    /// Returns these flags with the services of all profiles.
    pub(super) fn with_all_profiles(self) -> Self {
        Self { profile: vec!["*".to_owned()], ..self }
    }

    /// Loads the project. Prints the diagnostics only if the files are invalid. If `services` are
    /// named, the others may be incomplete.
    pub(super) fn load_for(&self, services: &[String]) -> Result<Loaded, Failure> {
        if services.is_empty() {
            return Ok(self.read(stead_compose::load)?.0);
        }
        Ok(self.read(|files, options| stead_compose::load_for(files, options, services))?.0)
    }

    /// Loads the project for a command that creates no container, and so needs no env files.
    pub(super) fn load_outline(&self) -> Result<Loaded, Failure> {
        Ok(self.read(|files, options| stead_compose::load_for(files, options, &[]))?.0)
    }

    /// Runs a loader on the project's files, and also returns their paths.
    pub(super) fn read<T>(
        &self,
        load: impl FnOnce(&dyn Files, &LoadOptions) -> Result<T, Vec<Diagnostic>>,
    ) -> Result<(T, BTreeSet<String>), Failure> {
        let files = Recorder::default();
        let options = self.options()?;
        let loaded = load(&files, &options);
        if loaded.is_err() {
            trash::check_outside(&options.directory)?;
        }
        files.0.borrow().iter().try_for_each(|path| trash::check_outside(Path::new(path)))?;
        Ok((loaded.map_err(|diagnostics| rejected(&diagnostics))?, files.0.into_inner()))
    }

    /// Loads the project if it has valid files.
    pub(super) fn load_quietly(&self) -> Option<Loaded> {
        stead_compose::load_for(&Disk, &self.options().ok()?, &[]).ok()
    }

    pub(super) fn options(&self) -> Result<LoadOptions, Failure> {
        let directory = std::env::current_dir().map_err(|error| {
            Failure::with_context("failed to get the current directory", &error)
        })?;
        let stored =
            self.stored_values.iter().map(|(name, (value, _))| (name.clone(), value.clone()));
        Ok(LoadOptions {
            directory,
            files: self.file.clone(),
            env_files: self.env_file.clone(),
            name: self.project_name.clone(),
            project_directory: self.project_directory.clone(),
            profiles: self.profile.clone(),
            environment: crate::job::source::environment().into_iter().chain(stored).collect(),
        })
    }

    /// Whether the project is selected by its name alone.
    pub(super) fn is_named_only(&self) -> bool {
        self.project_name.is_some() && self.file.is_empty()
    }

    /// Prompts before a command changes the project of another directory, which has the same name by
    /// default if the last components of the paths are equal. `-p` confirms the name.
    pub(super) fn confirm_directory(
        &self,
        job: &JobRef,
        own: &Path,
        remembered: Option<&Options>,
    ) -> Result<(), Failure> {
        let other = remembered.and_then(|options| options.directory.as_ref());
        let other = other.filter(|it| it.to_string_lossy() != own.to_string_lossy());
        let Some(other) = other.filter(|_| self.project_name.is_none()) else { return Ok(()) };
        let name = &job.id;
        let problem = format!("Project \"{name}\" was started in {}", other.display());
        if output::confirm(&format!("{problem}. Is this the same project? [y/N]")).unwrap_or(false)
        {
            return Ok(());
        }
        Err(Failure::new(format!("{problem}\nNothing was changed")).hint(format!(
            "pass `-p NAME` with a new name for a separate project, or `-p {name}` if it is the same"
        )))
    }

    /// Returns the project's job. With `-p`, no file is read.
    pub(super) fn job(&self, connection: &Connection) -> Result<JobRef, Failure> {
        let name = match &self.project_name {
            Some(name) => name.clone(),
            None => self.identify()?.0,
        };
        Ok(job_of(&name, connection))
    }

    /// Returns the project's name, and the project unless only its name is given.
    pub(super) fn identify(&self) -> Result<(String, Option<stead_compose::Project>), Failure> {
        let inherited = || {
            let name = crate::connection::variable("COMPOSE_PROJECT_NAME");
            name.filter(|_| self.load_quietly().is_none())
        };
        if self.file.is_empty()
            && let Some(name) = self.project_name.clone().or_else(inherited)
        {
            return Ok((name, None));
        }
        let hint = "`-p NAME` selects a project without reading its files";
        let project = self.load_outline().map_err(|failure| failure.hint(hint))?.project;
        Ok((project.name.clone(), Some(project)))
    }
}

/// Returns the job of the project `name`.
pub(crate) fn job_of(name: &str, connection: &Connection) -> JobRef {
    let namespace = connection.namespace().filter(|name| !matches!(name.as_str(), "*" | ""));
    JobRef { namespace: namespace.unwrap_or_else(|| "default".to_owned()), id: name.to_owned() }
}

/// Prints diagnostics to stderr.
pub(super) fn report(diagnostics: &[Diagnostic]) {
    for diagnostic in diagnostics {
        output::note(diagnostic.to_string());
    }
}

/// Prints diagnostics that include an error, and returns the command's failure.
pub(super) fn rejected(diagnostics: &[Diagnostic]) -> Failure {
    report(diagnostics);
    match diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).count() {
        1 => Failure::new("The project has 1 error"),
        count => Failure::new(format!("The project has {count} errors")),
    }
}
