//! The work that older agents leave to the CLI: 0.3.0 runs no change, and 0.2.0 reports only
//! allocations and checks.

use std::time::Duration;

use stead_api_client::v1;
use stead_compose::deploy::Plan;
use stead_compose::record::Edit;
use stead_model::container::{self, Container, Health, State};
use stead_model::reason::Symptom;
use stead_model::{Allocation, Job};
use stead_plan::compare::{self, Facts};
use stead_view::status::CheckStatus;

use crate::alloc::checks;
use crate::client::Client;
use crate::exit::Failure;
use crate::project::Record;
use crate::resolve::JobRef;

const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Adds the fix to an error that a missing route or node attribute has caused.
pub(super) fn hint_at_upgrade(failure: Failure) -> Failure {
    let signs = [stead_model::isolation::ATTRIBUTE, Symptom::UnknownRoute.text()];
    if signs.into_iter().any(|sign| failure.text.contains(sign)) {
        return failure
            .hint("the agent or the node may be older than this CLI; upgrade stead there");
    }
    failure
}

/// Returns the containers once the allocations are newer than `index`, or `None` without the job.
pub(super) async fn containers(
    client: &Client,
    job: &JobRef,
    index: &mut u64,
) -> Result<Option<Vec<Container>>, Failure> {
    if super::stack::read_job(client, job).await?.is_none() {
        return Ok(None);
    }
    let (context, mut allocs) = ("Error reading allocations", Vec::<Allocation>::new());
    let stubs = client.watch(job.at(v1::job_allocs), index, context).await?;
    for stub in stubs.iter().filter(|it| !it.has_exited() || it.next_allocation.is_empty()) {
        // Only the full allocation has the version of the job that it runs.
        let call = v1::alloc(&stub.id).namespace(&job.namespace);
        allocs.push(client.call(call.read_as(), context).await?);
    }
    let stored: Job = client.call(job.at(v1::job).read_as(), context).await?;
    Ok(Some(container::list(&stored, allocs.iter())))
}

/// Derives the health from the checks, for the running containers whose node reports no image ID.
pub(super) async fn add_health(client: &Client, job: &JobRef, containers: &mut [Container]) {
    let is_unreported = |it: &Container| {
        it.state == State::Running && it.image_id.is_empty() && it.health.is_none()
    };
    if !containers.iter().any(is_unreported) {
        return;
    }
    let stubs = client.find(job.at(v1::job_allocs)).await.unwrap_or_default();
    for it in containers.iter_mut().filter(|it| is_unreported(it)) {
        let checks = checks::fetch_within(client, &it.alloc_id, CHECK_TIMEOUT).await;
        let own = checks.values().filter(|check| check.task.is_empty() || check.task == it.service);
        let stub = stubs.iter().find(|stub| stub.id == it.alloc_id);
        let is_decided = stub.is_some_and(|stub| stub.deployment_status.healthy.is_some());
        it.health = match own.map(|check| check.status() == CheckStatus::Success).min() {
            None => None,
            Some(true) => Some(Health::Healthy),
            Some(false) if is_decided => Some(Health::Unhealthy),
            Some(false) => Some(Health::Starting),
        };
    }
}

/// Warns before an `up` on a node of that release, whose jobs were converted differently.
pub(super) async fn warn_about_node(client: &Client, id: &str) {
    let attributes = client.find(v1::node(id)).await.unwrap_or_default().attributes;
    if !attributes.is_empty() && !attributes.contains_key(stead_model::isolation::ATTRIBUTE) {
        crate::output::note(
            "warning: the node is older than this CLI, so unchanged containers may be replaced; \
             upgrade stead there",
        );
    }
}

/// Submits the job, and stores its inputs. Returns the ID of the evaluation.
pub(super) async fn deploy(
    record: Record<'_>,
    plan: &Plan,
    edit: &Edit,
) -> Result<String, Failure> {
    if let Some((old, new)) =
        super::stack::read_job(record.client, record.job).await?.zip(plan.job())
    {
        compare::risks(&old, &new, &Facts::default()).iter().for_each(crate::change::print_risk);
    }
    let result = plan.apply(record.client).await.map_err(super::api::failure)?;
    let error = record.save(edit).await.err();
    if let Some(error) = error.filter(|it| !matches!(it.status, Some(404 | 405))) {
        crate::output::note(format!(
            "warning: failed to store the project's files: {}",
            error.message
        ));
    }
    Ok(result.eval_id)
}
