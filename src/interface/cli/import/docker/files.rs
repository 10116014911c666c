//! Finds or generates the Compose files of a project, and chooses the arguments of its `up`.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use stead_compose::project::Condition;
use stead_compose::{Diagnostic, Files, LoadOptions, Loaded, MemoryFiles};
use stead_sys::sort::Order as _;

use super::container::Container;
use super::survey::Inventory;
use super::{Args, Result, generate};
use crate::compose::Disk;
use crate::exit::Failure;

/// A project to import.
pub(super) struct Source {
    pub containers: Vec<Container>,
    pub loaded: Loaded,
    /// The project with all profiles, whose volumes are copied too.
    pub complete: Loaded,
    /// The files to write into the project's directory, by name.
    pub generated: BTreeMap<String, String>,
    /// Whether `-f` has selected the files, or they have the project's name by default.
    pub is_named_by_files: bool,
    /// The projects of one stage start together, after those of the earlier ones.
    pub stage: usize,
    options: LoadOptions,
}

/// Returns the errors among the diagnostics.
pub(super) fn rejected(diagnostics: &[Diagnostic]) -> String {
    let errors = diagnostics.iter().filter(|it| it.is_error()).map(ToString::to_string);
    errors.collect::<Vec<_>>().join("\n")
}

/// Returns the paths in a label of the newest container, which the last `up` has created.
pub(super) fn labelled(containers: &[Container], key: &str) -> Vec<PathBuf> {
    let services = containers.iter().filter(|it| it.is_service());
    let Some(newest) = services.max_by_key(|it| &it.created) else {
        return Vec::new();
    };
    let paths = newest.label(key).split(',').filter(|path| !path.is_empty());
    paths.map(|path| Path::new(newest.label("project.working_dir")).join(path)).collect()
}

/// Sorts the projects into stages. Those that need each other share the last one.
pub(super) fn staged(mut open: Vec<Source>) -> Vec<Source> {
    let mut sorted = Vec::new();
    while !open.is_empty() {
        let is_ready =
            |own: &&Source| open.iter().all(|it| it.name() == own.name() || !own.needs(it));
        let ready: Vec<String> =
            open.iter().filter(is_ready).map(|it| it.name().to_owned()).collect();
        let next = open
            .extract_if(.., |it| ready.is_empty() || ready.iter().any(|name| name == it.name()));
        let stage = sorted.len();
        sorted.extend(next.map(|source| Source { stage, ..source }));
    }
    sorted
}

impl Source {
    /// Whether `other` has a server, the proxy or the definition of a network for this project.
    fn needs(&self, other: &Self) -> bool {
        let defines = |name: &str| {
            other.loaded.project.networks.values().any(|it| !it.external && it.name == name)
        };
        let serves = |own: &Container| {
            other.containers.iter().any(|it| own.mentions(it) || it.routes_to(own))
        };
        self.containers.iter().any(serves)
            || self.loaded.project.networks.values().any(|it| it.external && defines(&it.name))
    }

    pub(super) fn find(
        args: &Args,
        docker: &Inventory,
        name: &str,
        containers: Vec<Container>,
    ) -> Result<Self> {
        let directory = std::env::current_dir().map_err(|error| {
            Failure::with_context("failed to get the current directory", &error)
        })?;
        let mut options = LoadOptions {
            files: args.file.iter().map(|path| directory.join(path)).collect(),
            env_files: args.env_file.iter().map(|path| directory.join(path)).collect(),
            name: Some(name.to_owned()),
            environment: crate::job::source::environment().into_iter().collect(),
            directory,
            ..LoadOptions::default()
        };
        let own = options.directory.join(format!("{name}-compose"));
        let (mut generated, mut memory) = (BTreeMap::new(), MemoryFiles::default());
        if options.files.is_empty() && !containers.is_empty() {
            let files = labelled(&containers, "project.config_files");
            if !args.from_containers && !files.is_empty() && files.iter().all(|it| it.is_file()) {
                options.files = files;
                options.project_directory = labelled(&containers, "project.working_dir").pop();
                if options.env_files.is_empty() {
                    options.env_files = labelled(&containers, "project.environment_file");
                }
            } else {
                options.files = vec![own.join(generate::FILE)];
                // The file of an earlier attempt may have been edited.
                if !own.join(generate::FILE).exists() {
                    generated = generate::files(name, &containers, docker);
                }
            }
        }
        for (file, content) in &generated {
            memory = memory.with(own.join(file), content.as_str());
        }
        let files: &dyn Files = if generated.is_empty() { &Disk } else { &memory };
        let invalid = |found: Vec<Diagnostic>| {
            let failure = if containers.is_empty() {
                Failure::new(format!(
                    "Docker has no container of a project \"{name}\"\n{}",
                    rejected(&found)
                ))
            } else {
                Failure::new(format!("The files of \"{name}\" are invalid\n{}", rejected(&found)))
            };
            failure.hint("-f and -env-file select other files, and -from-containers needs none")
        };
        let mut loaded = stead_compose::load(files, &options).map_err(invalid)?;
        let all = LoadOptions { profiles: vec!["*".to_owned()], ..options.clone() };
        let complete = stead_compose::load_for(files, &all, &[]).unwrap_or_else(|_| loaded.clone());
        let mut used: Vec<String> = containers.iter().map(|it| it.service().to_owned()).collect();
        used.retain(|name| complete.project.service(name).is_some());
        if used.iter().any(|name| loaded.project.service(name).is_none()) {
            loaded = stead_compose::load_for(files, &all, &used).map_err(invalid)?;
            options = all;
        }
        let unnamed = stead_compose::load(files, &LoadOptions { name: None, ..options.clone() });
        let is_named_by_files =
            !args.file.is_empty() || unnamed.is_ok_and(|it| it.project.name == name);
        Ok(Self { containers, loaded, complete, generated, is_named_by_files, stage: 0, options })
    }

    pub(super) fn name(&self) -> &str {
        &self.loaded.project.name
    }

    /// Writes the generated files. The Compose file is last, because a later run trusts it.
    pub(super) fn write(&self) -> io::Result<()> {
        let directory = &self.loaded.project.directory;
        let mut files: Vec<_> = self.generated.iter().collect();
        files.order_by_key(|(name, _)| *name == generate::FILE);
        for (name, content) in files {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
            stead_sys::fs::write_atomic(&directory.join(name), content.as_bytes(), 0o600)?;
        }
        Ok(())
    }

    /// Returns the flags of `stead compose` that select the project.
    pub(super) fn flags(&self) -> Vec<String> {
        let mut flags = vec![
            format!("--project-name={}", self.name()),
            format!("--project-directory={}", self.loaded.project.directory.display()),
        ];
        flags.extend(self.options.files.iter().map(|it| format!("--file={}", it.display())));
        flags
            .extend(self.options.env_files.iter().map(|it| format!("--env-file={}", it.display())));
        flags.extend(self.options.profiles.iter().map(|it| format!("--profile={it}")));
        flags
    }

    /// Returns the services with a container that passes `filter`.
    pub(super) fn services(&self, filter: fn(&Container) -> bool) -> BTreeSet<String> {
        let names = self.containers.iter().filter(|it| filter(it)).map(Container::service);
        names.filter(|it| self.loaded.project.service(it).is_some()).map(str::to_owned).collect()
    }

    /// Returns the services to start: those that run and their one-shots, or all of a stopped project.
    pub(super) fn started(&self) -> BTreeSet<String> {
        let project = &self.loaded.project;
        if self.containers.is_empty() {
            return project.services.iter().map(|it| it.name.clone()).collect();
        }
        let mut open = Vec::from_iter(self.services(Container::is_running));
        if open.is_empty() {
            return self.services(|_| true);
        }
        let mut started = BTreeSet::new();
        while let Some(name) = open.pop() {
            let needed = project.service(&name).into_iter().flat_map(|it| &it.depends_on);
            let one_shots = needed.filter(|it| it.condition == Condition::CompletedSuccessfully);
            if started.insert(name) {
                open.extend(one_shots.map(|it| it.service.clone()));
            }
        }
        started
    }

    /// Returns the flags for those of `services` that Docker has scaled.
    pub(super) fn scale_flags(&self, services: &BTreeSet<String>) -> Vec<String> {
        let flag = |name: &String| {
            let count = self.containers.iter().filter(|it| it.service() == name).count();
            let declared = self.loaded.project.service(name)?.deploy.replicas.unwrap_or(1);
            (count > 0 && usize::try_from(declared) != Ok(count))
                .then(|| format!("--scale={name}={count}"))
        };
        services.iter().filter_map(flag).collect()
    }

    /// Returns the containers, each after those that it depends on.
    pub(super) fn in_start_order(&self) -> Vec<&Container> {
        let (mut open, mut sorted) = (Vec::from_iter(&self.containers), Vec::new());
        while !open.is_empty() {
            let is_ready = |container: &&Container| {
                let service = self.loaded.project.service(container.service());
                let mut needed = service.into_iter().flat_map(|it| &it.depends_on);
                needed.all(|it| open.iter().all(|other| other.service() != it.service))
            };
            let next = open.iter().position(is_ready).unwrap_or(0);
            sorted.push(open.remove(next));
        }
        sorted
    }
}
