//! The containers of a project, for the commands that list or control them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use stead_api_client::v1;
use stead_compose::Project;
use stead_compose::project::{Condition, Dependency};
use stead_model::container::{Container, State};
use stead_model::{Job, Task, TaskGroup, project};
use stead_sys::sort::Order as _;

use super::api::optional;
use super::project::{ProjectArgs, job_of};
use super::{older_agent, one_off};
use crate::client::{Client, ClientError};
use crate::connection::Connection;
use crate::exit::Failure;
use crate::request::{decode, failed};
use crate::resolve::JobRef;

/// A project as it was when a command started.
pub(super) struct Stack {
    pub(super) client: Client,
    pub(super) job: JobRef,
    pub(super) files: ProjectArgs,
    /// The project of the files, unless only its name is known.
    pub(super) project: Option<Project>,
    pub(super) stored: Option<Job>,
    /// The services on the command line.
    pub(super) wanted: Vec<String>,
    /// Sorted by name.
    pub(super) containers: Vec<Container>,
    /// The job of each container from `run`, by container ID.
    pub(super) one_offs: BTreeMap<String, Job>,
}

/// Whether the container has processes, or is about to have them again.
pub(super) fn is_up(container: &Container) -> bool {
    !matches!(container.state, State::Created | State::Exited | State::Removed)
}

/// Reads a job's containers once they are newer than `index`.
pub(super) async fn containers(
    client: &Client,
    job: &JobRef,
    index: &mut u64,
) -> Result<Vec<Container>, Failure> {
    let found = find_containers(client, job, index).await?;
    found.ok_or_else(|| Failure::new(format!("App \"{}\" no longer exists", job.id)))
}

/// Like [`containers`], but returns `None` without the job.
pub(crate) async fn find_containers(
    client: &Client,
    job: &JobRef,
    index: &mut u64,
) -> Result<Option<Vec<Container>>, Failure> {
    // It takes the route for the ID of a job, and so would block until that job exists.
    static IS_OLDER_AGENT: AtomicBool = AtomicBool::new(false);
    if IS_OLDER_AGENT.load(Ordering::Relaxed) {
        return Box::pin(older_agent::containers(client, job, index)).await;
    }
    let (after, failed) = (index.to_string(), failed("Error listing containers"));
    let response = match client.respond(&job.at(v1::job_containers).with("index", &after)).await {
        Err(ClientError::Status { status: 404, .. }) => {
            let found = Box::pin(older_agent::containers(client, job, index)).await?;
            IS_OLDER_AGENT.store(found.is_some(), Ordering::Relaxed);
            return Ok(found);
        }
        response => response.map_err(&failed)?,
    };
    *index = response.index;
    decode(response.json().map_err(failed)?).map(Some)
}

/// Reads a job. Fails if it is not a project.
pub(super) async fn read_job(client: &Client, job: &JobRef) -> Result<Option<Job>, Failure> {
    let context = "Error reading the app";
    let found = optional(client, job.at(v1::job).json(), 404, context).await?;
    let Some(json) = found else { return Ok(None) };
    let decoded = stead_api::job::Job::decode(json);
    // The priority is not used.
    let stored = decoded.map_err(|it| Failure::new(format!("{context}: {it}")))?.0.canonical(50);
    if !project::is_project(&stored) {
        return Err(Failure::new(format!("Job \"{}\" is not a Compose project", job.id))
            .hint("manage it with `stead job`, or select another project with -p"));
    }
    Ok(Some(stored))
}

impl Stack {
    /// Fails if a `wanted` service is neither in the files nor deployed.
    pub(super) async fn open(
        files: ProjectArgs,
        wanted: &[String],
        connection: &Connection,
    ) -> Result<Self, Failure> {
        let files = files.with_stored_values(connection).await;
        let (name, project) = files.identify()?;
        let (client, job) = (connection.client(), job_of(&name, connection));
        let stored = read_job(&client, &job).await?;
        let mut containers = match stored {
            Some(_) => containers(&client, &job, &mut 0).await?,
            None => Vec::new(),
        };
        // A replaced container drains for a while, but its name has passed to its successor.
        let current: BTreeSet<String> =
            containers.iter().filter(|it| !it.is_leaving).map(|it| it.name.clone()).collect();
        containers.retain(|it| {
            it.state != State::Removed && !(it.is_leaving && current.contains(&it.name))
        });
        containers.order_by(|a, b| a.name.cmp(&b.name));
        let (wanted, one_offs) = (wanted.to_vec(), BTreeMap::new());
        let stack = Self { client, job, files, project, stored, wanted, containers, one_offs };
        stack.check_wanted().map(|()| stack)
    }

    fn check_wanted(&self) -> Result<(), Failure> {
        let mut known: Vec<&str> =
            self.stored.iter().flat_map(tasks).map(|it| &*it.1.name).collect();
        if let Some(project) = &self.project {
            known.extend(project.services.iter().map(|it| it.name.as_str()));
            known.extend(project.disabled_services.iter().map(String::as_str));
        }
        known.sort_unstable();
        known.dedup();
        match self.wanted.iter().find(|name| !known.is_empty() && !known.contains(&name.as_str())) {
            Some(name) => Err(Failure::new(format!("no such service: {name}"))
                .hint(format!("the services are {}", known.join(", ")))),
            None => Ok(()),
        }
    }

    /// Adds the containers from `run`.
    pub(super) async fn add_one_offs(&mut self) -> Result<(), Failure> {
        for (job, container) in one_off::list(&self.client, &self.job).await? {
            self.one_offs.insert(container.id.clone(), job);
            self.containers.push(container);
        }
        self.containers.order_by(|a, b| a.name.cmp(&b.name));
        Ok(())
    }

    /// Whether the command line names the service, or names none.
    pub(super) fn is_wanted(&self, service: &str) -> bool {
        self.wanted.is_empty() || self.wanted.iter().any(|name| name == service)
    }

    /// Returns the containers of the wanted services.
    pub(super) fn listed(&self) -> impl Iterator<Item = &Container> {
        self.containers.iter().filter(|it| self.is_wanted(&it.service))
    }

    /// Whether the service is named, or is neither an orphan nor in a disabled profile.
    pub(super) fn is_enabled(&self, service: &str) -> bool {
        self.wanted.iter().any(|name| name == service)
            || self.project.as_ref().is_none_or(|project| project.service(service).is_some())
    }

    /// Returns the containers that a command changes.
    pub(super) fn selected(&self) -> impl Iterator<Item = &Container> {
        self.listed().filter(|it| self.is_enabled(&it.service))
    }

    /// Returns the running replica `index` of the wanted service, or for 0 its first one.
    pub(super) async fn running(&mut self, index: u64) -> Result<Container, Failure> {
        if index == 0 && !self.listed().any(is_up) {
            self.add_one_offs().await?;
        }
        let found = self.listed().filter(|it| is_up(it) && (index == 0 || it.replica == index));
        found.min_by_key(|it| (it.is_leaving, it.replica)).cloned().ok_or_else(|| {
            let replica = if index == 0 { String::new() } else { format!(" container #{index}") };
            Failure::new(format!("service \"{}\" is not running{replica}", self.wanted.concat()))
        })
    }

    /// Returns the current definition of a container.
    pub(super) fn definition(&self, container: &Container) -> Option<(&Job, &TaskGroup, &Task)> {
        let job = self.one_offs.get(&container.id).or(self.stored.as_ref())?;
        let group = job.group(&container.group)?;
        Some((job, group, group.task(&container.service)?))
    }

    /// Returns `depends_on` of a service: that of the files, or else the deployed one.
    pub(super) fn dependencies(&self, service: &str) -> Vec<Dependency> {
        if let Some(service) = self.project.as_ref().and_then(|it| it.service(service)) {
            return service.depends_on.clone();
        }
        let own = self.stored.iter().flat_map(tasks).filter(|(_, task)| task.name == service);
        let convert = |one: project::Dependency<'_>| Dependency {
            service: one.task.to_owned(),
            condition: match one.condition {
                project::Condition::Started => Condition::Started,
                project::Condition::Healthy => Condition::Healthy,
                project::Condition::Completed => Condition::CompletedSuccessfully,
            },
            required: true,
            ..Dependency::default()
        };
        own.flat_map(|(group, task)| project::dependencies(group, task)).map(convert).collect()
    }

    /// Prints a container's status line.
    pub(super) fn status(&self, container: &Container, text: &str) {
        self.files.status("Container", &container.name, text);
    }
}

/// Returns the tasks of a job, each with its group.
pub(super) fn tasks(job: &Job) -> impl Iterator<Item = (&TaskGroup, &Task)> {
    job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)))
}
