//! Stops and removes containers, for `down` and for an `up` that replaces them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stead_api_client::v1;
use stead_compose::Project;
use stead_compose::convert::anonymous_volumes;
use stead_compose::deploy::{self, Plan};
use stead_model::Nanos;
use stead_model::container::{Action, Container, Control, State};
use stead_model::host_volume::HostVolumeStub;
use stead_view::Allocation;
use stead_view::status::ClientStatus;

use super::api::{failure, optional};
use super::launch::Launch;
use super::project::ProjectArgs;
use super::stack::{self, Stack};
use super::{one_off, order};
use crate::client::Client;
use crate::exit::Failure;
use crate::resolve::JobRef;

/// Time for all services to stop, after which the command leaves the rest to a later one.
const STOP_TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Clone, Copy)]
pub(super) struct Remover<'a> {
    pub(super) client: &'a Client,
    pub(super) job: &'a JobRef,
    pub(super) files: &'a ProjectArgs,
    /// Seconds that replace `stop_grace_period`.
    pub(super) timeout: Option<i64>,
}

/// Whether the plan removes the container without a replacement.
fn is_surplus(plan: &Plan, container: &Container) -> bool {
    plan.targets().get(&container.service).is_none_or(|target| container.replica > target.replicas)
}

/// Returns the job's allocations once the matching ones have exited or are disconnected.
pub(super) async fn exited_allocs(
    client: &Client,
    job: &JobRef,
    is_awaited: impl Fn(&Allocation) -> bool,
    context: &str,
) -> Result<Vec<Allocation>, Failure> {
    let mut index = 0;
    loop {
        let allocs = client.watch(job.at(v1::job_allocs), &mut index, context).await?;
        let mut awaited = allocs.iter().filter(|it| is_awaited(it));
        if awaited.all(|it| it.has_exited() || it.client_status() == ClientStatus::Disconnected) {
            return Ok(allocs);
        }
    }
}

impl Remover<'_> {
    /// Returns none without a job, and from an agent of release 0.2.0.
    pub(super) async fn containers(&self) -> Result<Vec<Container>, Failure> {
        let call = self.job.at(v1::job_containers);
        Ok(optional(self.client, call, 404, "Error listing containers").await?.unwrap_or_default())
    }

    /// Prints status lines for each container.
    pub(super) fn announce(&self, containers: &[Container], lines: &[&str]) {
        for container in containers {
            for text in lines {
                self.files.status("Container", &container.name, text);
            }
        }
    }

    /// Reads the containers. Their dependencies are those of `project`, or else the deployed ones.
    pub(super) async fn stack(&self, project: Option<Project>) -> Result<Stack, Failure> {
        Ok(Stack {
            client: self.client.clone(),
            job: one_off::beside(self.job, &self.job.id),
            files: self.files.clone(),
            project,
            stored: stack::read_job(self.client, self.job).await?,
            wanted: Vec::new(),
            containers: self.containers().await?,
            one_offs: BTreeMap::new(),
        })
    }

    pub(super) async fn control(
        &self,
        container: &Container,
        action: Action,
    ) -> Result<(), Failure> {
        let call = v1::control_container(&container.alloc_id).namespace(&self.job.namespace);
        let timeout = self.timeout.map(|seconds| Nanos(seconds.saturating_mul(1_000_000_000)));
        let call = call.body(&Control { timeout, ..Control::new(&container.service, action) });
        self.client.call(call, &format!("Error in {}", container.name)).await.map(drop)
    }

    /// Stops the containers, each before those that it depends on.
    pub(super) async fn stop(&self, mut containers: Vec<Container>) -> Result<(), Failure> {
        containers
            .retain(|it| it.is_controllable && !matches!(it.state, State::Exited | State::Lost));
        let stack = self.stack(None).await?;
        let waves = order::waves(&stack, &Vec::from_iter(&containers));
        for batch in waves.iter().rev().flat_map(|wave| wave.chunks(self.files.parallel())) {
            futures::future::try_join_all(batch.iter().map(|it| self.control(it, Action::Stop)))
                .await?;
        }
        Ok(())
    }

    /// Removes stopped containers, and keeps their allocations.
    pub(super) async fn remove(&self, containers: &[&Container]) -> Result<(), Failure> {
        for container in containers.iter().filter(|it| it.is_controllable) {
            self.control(container, Action::Remove).await?;
        }
        Ok(())
    }

    /// Removes the containers from `run` that have exited, which Compose counts as orphans.
    pub(super) async fn remove_exited_runs(&self) -> Result<(), Failure> {
        for (job, container) in one_off::list(self.client, self.job).await? {
            if container.state == State::Exited {
                one_off::remove(self.client, &one_off::beside(self.job, &job.id)).await?;
                self.files.status("Container", &container.name, "Removed");
            }
        }
        Ok(())
    }

    /// Creates the selected containers that `rm` has removed.
    pub(super) async fn recreate_removed(&self, plan: &Plan) -> Result<(), Failure> {
        for it in self.containers().await? {
            let is_selected =
                plan.targets().get(&it.service).is_some_and(|target| target.is_selected);
            if is_selected && it.state == State::Removed && it.is_controllable {
                self.control(&it, Action::Create).await?;
                self.files.status("Container", &it.name, "Created");
            }
        }
        Ok(())
    }

    /// Waits until the matching allocations have exited, and so have released their volumes.
    pub(super) async fn await_exit(
        &self,
        is_awaited: impl Fn(&Allocation) -> bool,
    ) -> Result<(), Failure> {
        let context = "Error stopping the services";
        let exited = exited_allocs(self.client, self.job, is_awaited, context);
        tokio::time::timeout(STOP_TIMEOUT, exited).await.map_err(|_| {
            Failure::new("The services are still stopping")
                .hint("`stead compose ps` shows them; run this command again to finish")
        })??;
        Ok(())
    }

    /// Runs [`deploy::withdraw`], and waits for its end.
    pub(super) async fn withdraw(
        &self,
        groups: &BTreeSet<String>,
        deletes: bool,
    ) -> Result<(), Failure> {
        let Self { client, job, .. } = *self;
        deploy::withdraw(client, &job.namespace, &job.id, groups, deletes)
            .await
            .map_err(failure)?;
        self.await_exit(|alloc| groups.contains(&alloc.task_group)).await
    }

    /// Moves an anonymous volume of a withdrawn service to the trash, although the job still names it.
    pub(super) async fn trash(&self, stub: &HostVolumeStub) -> Result<(), Failure> {
        let call = v1::delete_host_volume(&stub.id).namespace(&self.job.namespace);
        let call = call.with("if_unused", "false");
        let context = format!("Error deleting volume {}", stub.name);
        crate::trash::print_notice(&self.client.call(call, &context).await?);
        Ok(())
    }

    /// Waits for the containers that the applied `plan` removes.
    pub(super) async fn await_surplus(
        &self,
        plan: &Plan,
        before: &[Container],
    ) -> Result<(), Failure> {
        let surplus = before.iter().filter(|it| !it.is_leaving && is_surplus(plan, it));
        let surplus: Vec<Container> = surplus.cloned().collect();
        self.announce(&surplus, &["Stopping"]);
        // An allocation that another service shares stays if its replacement has failed.
        self.await_exit(|alloc| {
            !alloc.is_active() && surplus.iter().any(|it| it.alloc_id == alloc.id)
        })
        .await?;
        self.announce(&surplus, &["Stopped", "Removing", "Removed"]);
        Ok(())
    }

    /// Performs `-timeout` and `-renew-anon-volumes`. Returns whether that has outdated the plan.
    pub(super) async fn make_way(
        &self,
        launch: &Launch,
        project: &Project,
        plan: &Plan,
        before: &[Container],
    ) -> Result<bool, Failure> {
        let (groups, volumes) = self.renewed_volumes(launch, project, plan).await?;
        let stops_first = |it: &&Container| {
            let target = plan.targets().get(&it.service).filter(|target| target.is_selected);
            is_surplus(plan, it) || target.is_some_and(|it| it.is_replaced && !it.may_overlap)
        };
        let stopped: Vec<Container> = before.iter().filter(stops_first).cloned().collect();
        let stops = self.timeout.is_some() && !stopped.is_empty();
        if stops {
            self.stop(stopped).await?;
        }
        if !groups.is_empty() {
            self.withdraw(&groups, false).await?;
        }
        for stub in &volumes {
            self.trash(stub).await?;
        }
        Ok(stops || !groups.is_empty())
    }

    /// Returns the existing volumes that `-renew-anon-volumes` selects, and their task groups.
    async fn renewed_volumes(
        &self,
        launch: &Launch,
        project: &Project,
        plan: &Plan,
    ) -> Result<(BTreeSet<String>, Vec<HostVolumeStub>), Failure> {
        let (mut groups, mut renewed) = (BTreeSet::new(), Vec::new());
        if !launch.renews_volumes {
            return Ok((groups, renewed));
        }
        let unknown = || {
            Failure::new("-renew-anon-volumes needs the project's node")
                .hint("pass its ID with -node")
        };
        let node = plan.options.node.as_ref().ok_or_else(unknown)?;
        let mut listed = super::volumes::local(self.client, self.job).await?;
        listed.retain(|stub| stub.node_id.as_str() == node);
        for service in project.services.iter().filter(|it| launch.is_named(&it.name)) {
            let Some(target) = plan.targets().get(&service.name) else { continue };
            let names = (0..target.replicas)
                .flat_map(|index| anonymous_volumes(&project.name, service, index));
            let (names, count): (BTreeSet<String>, _) = (names.collect(), renewed.len());
            renewed.extend(listed.extract_if(.., |stub| names.contains(&stub.name)));
            if renewed.len() > count || !service.volumes_from.is_empty() {
                groups.insert(target.group.clone());
            }
        }
        Ok((groups, renewed))
    }
}
