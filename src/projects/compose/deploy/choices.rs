//! The choices of an `up` that concern its containers.
//!
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use stead_model::Job;

use super::{Error, Request, groups};
use crate::Project;

/// The treatment of deployed services that are not in the files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Orphans {
    /// They are removed, unless the request names services.
    #[default]
    Auto,
    /// They stay as they are.
    Keep,
    /// They are removed.
    Remove,
}

/// Additions to a [`super::Request`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub struct Choices {
    /// Neither brings up the dependencies of the named services, nor waits for them.
    pub no_deps: bool,
    /// Keeps the definition of every service that has containers.
    pub no_recreate: bool,
    /// Creates the containers without starting them.
    pub no_start: bool,
    /// Leaves the start of one-shots to the caller if nothing else changes, so that the job keeps its
    /// version.
    pub caller_reruns: bool,
    /// Treats the variables of `compose convert`, which have no salt, as the project's own.
    pub adopts_variables: bool,
    /// Omits the warning about a missing external network, which the caller creates later.
    #[doc(hidden)]
    pub assumes_networks: bool,
    /// Has no effect. Release 0.4.0 has this field.
    #[doc(hidden)]
    pub has_record: bool,
    /// Numbers of replicas that override the files, by service.
    pub scale: BTreeMap<String, u32>,
    /// The treatment of services that are not in the files.
    pub orphans: Orphans,
    /// Additional `meta` keys of the job.
    pub meta: Vec<(String, String)>,
}

impl Choices {
    /// Returns the services to bring up if the request has these `names`.
    pub fn selected(&self, project: &Project, names: &[String]) -> BTreeSet<String> {
        if names.is_empty() {
            project.services.iter().map(|service| service.name.clone()).collect()
        } else if self.no_deps {
            names.iter().cloned().collect()
        } else {
            groups::with_dependencies(project, names)
        }
    }

    /// Fails unless the request replaces every service, as a change of the top-level `key` does.
    pub(super) fn require_all(
        &self,
        request: &Request,
        old: Option<&Job>,
        key: &str,
    ) -> Result<(), Error> {
        // The record of an `up SERVICE` names every deployed service.
        let mut tasks = old.iter().flat_map(|job| &job.task_groups).flat_map(|it| &it.tasks);
        let names_all = tasks.all(|it| request.services.contains(&it.name));
        if !self.no_recreate && (request.services.is_empty() || names_all) {
            return Ok(());
        }
        let hint = "run `stead compose up` without a service name or `-no-recreate`";
        Err(Error::refused(format!("`{key}` has changed, which replaces every service"), hint))
    }

    /// Returns the project with the chosen numbers of replicas.
    pub(super) fn scaled<'a>(&self, project: &'a Project) -> Result<Cow<'a, Project>, Error> {
        let mut scaled = Cow::Borrowed(project);
        for (name, count) in &self.scale {
            let service = scaled.to_mut().services.iter_mut().find(|it| it.name == *name);
            let service = service.ok_or_else(|| unknown_service(project, name))?;
            if *count > 1 && service.container_name.is_some() {
                let message =
                    format!("`{name}` has a `container_name`, so it cannot have replicas");
                return Err(Error::refused(message, "remove that key"));
            }
            service.deploy.replicas = Some(*count);
        }
        Ok(scaled)
    }
}

pub(super) fn unknown_service(project: &Project, name: &str) -> Error {
    let names: Vec<&str> = project.services.iter().map(|it| it.name.as_str()).collect();
    let hint =
        format!("the project has no service `{name}`; its services are {}", names.join(", "));
    Error::refused(format!("no such service: {name}"), hint)
}
