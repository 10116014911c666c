//! The flags with which `compose run` changes a service. They are loaded as a Compose file, so their
//! syntax is that of the keys.

use std::path::Path;

use serde_json::{Value, json};
use stead_compose::project::{MountKind, Service, Source, Text, Variable, Volume};
use stead_compose::{Files, LoadOptions, Location, Project};
use stead_sys::escape::ComposeText;

use super::exec::ProcessArgs;
use super::project::{Disk, ProjectArgs, rejected};
use crate::exit::Failure;

/// The name of the flags in diagnostics.
const FILE: &str = "<flags>";

#[derive(Debug, clap::Args)]
pub(super) struct Overrides {
    /// Capability to add; repeatable
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Capability to drop; repeatable
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Entrypoint, which also replaces the service's command
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// File of environment variables; repeatable
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<String>,
    /// Label; repeatable
    #[arg(long, short, alias = "labels", value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Port to publish, as in `ports`; repeatable
    #[arg(long, short, value_name = "PORT")]
    publish: Vec<String>,
    /// Publish the service's ports
    #[arg(long, short = 'P', conflicts_with = "publish")]
    service_ports: bool,
    /// Volume or host path to mount, as in `volumes`; repeatable
    #[arg(long, short, alias = "volumes", value_name = "SOURCE:TARGET")]
    volume: Vec<String>,
    #[command(flatten)]
    pub(super) process: ProcessArgs,
}

/// The files of this host, and the flags as [`FILE`].
struct WithFlags(String);

impl Files for WithFlags {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        if path.ends_with(FILE) { Ok(Some(self.0.clone().into())) } else { Disk.read(path) }
    }
}

impl Overrides {
    pub(super) fn has_entrypoint(&self) -> bool {
        self.entrypoint.is_some()
    }

    fn load(&self, files: &ProjectArgs) -> Result<Service, Failure> {
        let sources = self.volume.iter().filter_map(|text| Some(text.split_once(':')?.0));
        let named = sources.filter(|source| !source.starts_with(['/', '.', '~']));
        let service = json!({
            "image": "unused", "cap_add": self.cap_add, "cap_drop": self.cap_drop,
            "entrypoint": self.entrypoint, "env_file": self.env_from_file, "labels": self.label,
            "ports": self.publish, "volumes": self.volume,
        });
        let volumes: Value = named.map(|name| (name, json!({}))).collect();
        let text = format!("{:#}", json!({ "services": { "run": service }, "volumes": volumes }));
        let options = LoadOptions {
            files: vec![FILE.into()],
            name: Some("run".into()),
            project_directory: None,
            ..files.options()?
        };
        let loaded = stead_compose::load(&WithFlags(ComposeText(&text).to_string()), &options);
        let mut loaded = loaded.map_err(|diagnostics| rejected(&diagnostics))?;
        let service = loaded.project.services.pop().filter(|_| !loaded.has_errors());
        service.ok_or_else(|| rejected(&loaded.diagnostics))
    }

    /// Changes `service`, and adds the volumes that `project` lacks.
    pub(super) fn apply(
        &self,
        files: &ProjectArgs,
        project: &mut Project,
        service: &mut Service,
        command: &[String],
    ) -> Result<(), Failure> {
        let (flags, process, nowhere) = (self.load(files)?, &self.process, Location::default());
        let literal = |text: &String| Text::literal(text, &nowhere);
        // The values may be secret, and so stay out of the job.
        let secret = |name: &str, value: &str| {
            Text::from_variable(
                &Variable { name: name.into(), source: Source::Process },
                value,
                &nowhere,
            )
        };
        if !command.is_empty() || self.entrypoint.is_some() {
            service.command = Some(command.iter().map(literal).collect());
        }
        if self.entrypoint.is_some() {
            service.entrypoint = flags.entrypoint;
        }
        service.user = process.user.as_ref().map(literal).or_else(|| service.user.take());
        service.working_dir =
            process.workdir.as_ref().map(literal).or_else(|| service.working_dir.take());
        service.environment.extend(flags.environment);
        service.environment.extend(
            process.environment().iter().map(|(name, it)| (name.clone(), secret(name, it))),
        );
        service.labels.extend(flags.labels);
        service.cap_add.retain(|name| self.cap_drop.iter().all(|it| it != name.as_str()));
        service.cap_drop.retain(|name| self.cap_add.iter().all(|it| it != name.as_str()));
        service.cap_add.extend(flags.cap_add);
        service.cap_drop.extend(flags.cap_drop);
        if !self.service_ports {
            service.ports = flags.ports;
        }
        for mount in flags.volumes {
            if let MountKind::Volume { source: Some(name), .. } = &mount.kind {
                let volume = Volume { name: name.clone(), ..Volume::default() };
                project.volumes.entry(name.clone()).or_insert(volume);
            }
            service.volumes.retain(|other| other.target != mount.target);
            service.volumes.push(mount);
        }
        (service.tty, service.stdin_open) = (process.session().tty, true);
        Ok(())
    }
}
