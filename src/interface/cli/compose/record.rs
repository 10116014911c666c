//! Keeps the record of a project in step with `up` and `down`.
//!
//! `up` converts the directory itself, because the leader cannot read it. It proposes the job with its
//! inputs, from which the servers derive the same job.

use std::collections::BTreeSet;
use std::path::Path;

use stead_compose::convert::{Domain, Options};
use stead_compose::deploy::{Choices, Derived, Exposure, Plan};
use stead_compose::reconstruct::is_reconstructed;
use stead_compose::record::{Definition, Edit, Settings, Source, View};
use stead_compose::{Loaded, Project, stored};
use stead_model::Items;
use stead_model::named_volume::named_mounts;

use super::api::failure;
use super::launch::Launch;
use super::project::{self, ProjectArgs};
use super::stack;
use crate::connection::Connection;
use crate::exit::Failure;
use crate::output;
use crate::project::{Record, describe_source};

/// The inputs of an `up`.
pub(super) struct Inputs {
    /// The files that were read.
    pub(super) paths: BTreeSet<String>,
    /// The flags, with the stored values that the files need.
    pub(super) files: ProjectArgs,
    definition: Definition,
    /// The stored project.
    pub(super) last: Option<View>,
    /// The rules of access that differ from the files. `None` if the agent has sent no record.
    pub(super) access_notes: Option<Vec<String>>,
    /// The changes of the flags, with the domains and public ports that follow a renamed service.
    pub(super) changes: Exposure,
}

impl ProjectArgs {
    /// Adds the values that only the stored project has, if the files are invalid without them.
    pub(super) async fn with_stored_values(mut self, connection: &Connection) -> Self {
        let options = self.options().ok().filter(|_| self.load_quietly().is_none());
        let found = options.and_then(|it| stead_compose::identify(&project::Disk, &it));
        let Some((name, own)) = found else { return self };
        let (client, job) = (connection.client(), project::job_of(&name, connection));
        let view = Box::pin(Record { client: &client, job: &job }.find()).await.ok().flatten();
        let Some(view) = view.filter(|it| !it.is_redacted) else { return self };
        for (name, value) in stored::edits(&view.definition) {
            let written = own.get(&name);
            if let Some(value) = value.filter(|_| written.is_none_or(String::is_empty)) {
                self.stored_values.insert(name, (value, written.is_some()));
            }
        }
        self
    }
}

/// Loads the project with the values that were edited in its record.
pub(super) async fn load(
    launch: &Launch,
    files: &ProjectArgs,
    connection: &Connection,
) -> Result<(Loaded, Inputs), Failure> {
    let files = files.clone().with_stored_values(connection).await;
    let ((mut loaded, mut definition), paths) = launch.load(&files)?;
    definition.source_values.0.retain(|name, _| !files.stored_values.contains_key(name));
    let job = project::job_of(&loaded.project.name, connection);
    let last = Record { client: &connection.client(), job: &job }.find().await?;
    if let Some(last) = last.as_ref().filter(|it| !it.is_redacted) {
        let merged = stored::merge(&last.definition, &mut definition);
        if !merged.replaced.is_empty() {
            let names = merged.replaced.join(", ");
            output::note(format!("The directory's new values replace the project's: {names}"));
        }
        if !merged.kept.is_empty() {
            output::note(format!(
                "Keeping the values that were edited in the project: {}\n\
                 hint: each stays until it changes here, or through `stead project env {}`",
                merged.kept.join(", "),
                job.id
            ));
        }
    }
    let empty = files.stored_values.iter().filter(|(_, (_, is_empty))| *is_empty);
    definition.source_values.0.extend(empty.map(|(name, _)| (name.clone(), String::new())));
    if definition.values != definition.source_values {
        let names = std::mem::take(&mut loaded.project.files);
        loaded = stored::load(&job.id, &definition).map_err(|it| project::rejected(&it))?;
        loaded.project.files = names;
    }
    let mut inputs = Inputs {
        paths,
        files,
        definition,
        last,
        access_notes: None,
        changes: launch.exposure.clone(),
    };
    let record = Record { client: &connection.client(), job: &job };
    if let Some(last) = &inputs.last
        && let Some(mut today) = record.access().await?
    {
        if launch.services.is_empty() && !launch.choices.no_recreate {
            let mut followed = last.definition.clone();
            today.follow_renames(&loaded.project, &mut followed);
            add_followed(&last.definition, &followed, &mut inputs.changes);
        }
        let domains = &last.definition.domains;
        let domains = domains.iter().filter_map(|it| it.parse().ok()).collect();
        let mut options = Options { domains, ..Options::default() };
        // The plan reports an invalid flag.
        drop(inputs.changes.apply(&loaded.project, &mut options));
        let domains: Vec<_> = options.domains.iter().map(ToString::to_string).collect();
        today.resubmit(&loaded.project);
        let access = today.follow(&loaded.project, &domains);
        access.apply(&mut loaded.project);
        inputs.access_notes = Some(access.notes());
    }
    Ok((loaded, inputs))
}

/// Adds the domains and ports that only `new` has to `changes`, unless a flag concerns them.
fn add_followed(old: &Definition, new: &Definition, changes: &mut Exposure) {
    let flags = changes.clone();
    let domains = new.domains.iter().filter(|it| !old.domains.contains(it));
    changes.domains.extend(domains.filter_map(|it| it.parse().ok()).filter(|it: &Domain| {
        flags.removed_domains.is_empty()
            && flags.domains.iter().all(|own| own.service != it.service && own.host != it.host)
    }));
    let public =
        new.public.iter().filter(|it| flags.removed_public.is_empty() && !old.public.contains(it));
    changes.public.extend(public.filter_map(|it| it.parse().ok()));
}

impl Inputs {
    /// Returns the domains and public ports of a project whose job was deleted.
    pub(super) fn exposure(&self, launch: &Launch, project: &Project) -> Result<Exposure, Failure> {
        let is_own =
            |it: &Source| !matches!(it, Source::Directory { .. }) || *it == self.definition.source;
        let last = self.last.as_ref().filter(|it| is_own(&it.definition.source));
        let Some(View { definition, .. }) = last else { return Ok(launch.exposure.clone()) };
        let mut options = Options {
            domains: definition.domains.iter().filter_map(|it| it.parse().ok()).collect(),
            public: definition.public.iter().filter_map(|it| it.parse().ok()).collect(),
            ..Options::default()
        };
        let selected = launch.choices.selected(project, &launch.services);
        let applies = |name: &String| selected.contains(name) && !launch.choices.no_recreate;
        options.domains.retain(|it| applies(&it.service));
        options.public.retain(|it| it.service.as_ref().map_or(launch.services.is_empty(), applies));
        self.changes.apply(project, &mut options).map_err(failure)?;
        Ok(Exposure { domains: options.domains, public: options.public, ..Exposure::default() })
    }

    /// Prompts before a directory replaces the files or the data of a project from another source.
    pub(super) async fn confirm_source(
        &self,
        launch: &Launch,
        record: Record<'_>,
        plan: &Plan,
    ) -> Result<(), Failure> {
        let last = self
            .last
            .as_ref()
            .filter(|it| !matches!(it.definition.source, Source::Directory { .. }));
        let Some(View { summary, definition, .. }) = last else { return Ok(()) };
        let job = stack::read_job(record.client, record.job).await?;
        let configs =
            job.iter().flat_map(stack::tasks).filter_map(|(_, task)| task.config.as_ref());
        let mut left: BTreeSet<&str> = configs.flat_map(named_mounts).map(|it| it.name).collect();
        left.retain(|name| !name.contains('$') && !plan.conversion.volumes.contains_key(*name));
        if left.is_empty() && is_reconstructed(definition) {
            return Ok(());
        }
        output::note(format!(
            "App \"{}\" comes from {}, not from this directory. Its files stay as version {}.",
            summary.name,
            describe_source(&definition.source),
            summary.version.number
        ));
        for name in left {
            output::note(format!(
                "warning: the services would no longer see the data in volume {name}"
            ));
        }
        if launch.takes_over
            || output::confirm("Use this directory instead? [y/N]").unwrap_or(false)
        {
            return Ok(());
        }
        Err(Failure::new("Nothing was changed")
            .hint("pass `-p NAME` for a separate project, or -take-over to run this one from here"))
    }

    pub(super) fn derived(&self, plan: &Plan) -> Derived {
        let mut derived = plan.derived();
        derived.follows_access = self.access_notes.is_some();
        derived
    }

    /// Returns the edit that stores the inputs of `plan`.
    pub(super) fn edit(&self, project: &Project, plan: &Plan, choices: &Choices) -> Edit {
        let (old, new) =
            (self.last.clone().unwrap_or_default().definition, self.definition.clone());
        let dropped = |old: Items, new: &Items| -> BTreeSet<String> {
            old.0.into_keys().filter(|it| !new.0.contains_key(it)).collect()
        };
        Edit {
            source: Some(new.source),
            delete_files: dropped(old.files, &new.files),
            set_files: new.files,
            delete_values: dropped(old.values, &new.values),
            set_values: new.values,
            source_values: Some(new.source_values),
            domains: Some(plan.options.domains.iter().map(ToString::to_string).collect()),
            public: Some(plan.options.public.iter().map(ToString::to_string).collect()),
            settings: Some(settings(new.settings, project, plan, choices)),
            is_deployed: true,
            note: "compose up".to_owned(),
            ..Edit::default()
        }
    }
}

/// Adds the choices of this `up`, and those of earlier ones that the job still has.
fn settings(mut settings: Settings, project: &Project, plan: &Plan, choices: &Choices) -> Settings {
    let is_partial = !std::mem::take(&mut settings.services).is_empty();
    for service in &project.services {
        let Some(target) = plan.targets().get(&service.name) else { continue };
        settings.services.extend(is_partial.then(|| service.name.clone()));
        let count = u32::try_from(target.replicas).unwrap_or(u32::MAX);
        if target.group == service.name && count != service.deploy.replicas.unwrap_or(1) {
            settings.scale.insert(service.name.clone(), count);
        }
    }
    settings.meta.extend(choices.meta.iter().cloned());
    settings.meta.remove(stead_model::job_meta::PULLED_META);
    settings
}

/// Whether the domains and public ports outlast `down -volumes`, because the project is managed in
/// stead and not only through the flags of `up`.
pub(super) fn keeps_exposure(definition: &Definition) -> bool {
    match definition.source {
        Source::Directory { .. } => definition.values != definition.source_values,
        _ => !is_reconstructed(definition),
    }
}

pub(super) fn is_exposed(definition: &Definition) -> bool {
    !definition.domains.is_empty() || !definition.public.is_empty()
}

/// Whether `down` must keep the record, because it has the only copy of a file or a value.
pub(super) fn is_only_copy(view: &View) -> bool {
    let Definition { source, settings, values, source_values, .. } = &view.definition;
    let Source::Directory { path } = source else { return true };
    let is_lost = |file: &String| !Path::new(path).join(file).is_file();
    (view.is_redacted && !values.0.is_empty())
        || values != source_values
        || !Path::new(path).is_dir()
        || settings.compose_files.iter().any(is_lost)
}
